package disk

import (
	"context"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Service keeps the records of the disks. Its methods work on every master.
type Service struct {
	// Inherited returns the anonymous volumes whose files some new data gets. Package volume sets it.
	Inherited func(workload.App, workload.Data) []anonymous.Volume

	h       *feature.Host
	places  *place.Service
	records *records.Set[Record]
	// seen holds the time at which stepDisks first saw each disk's current Version. Only stepDisks accesses it.
	seen map[string]versionSeen
	// leaving holds the results of the conversions to plain volumes that run in the background, by Volume.Dir. Only
	// provision accesses it.
	leaving map[string]chan error
	// troubledSince holds when each problem that watchFill sees began. Only provision accesses it.
	troubledSince map[attempt]time.Time

	mu sync.Mutex
	// setbacks holds the failures of provision, by task.
	setbacks map[string]setback

	steady steadyLosses
}

type versionSeen struct {
	version uint64
	at      time.Time
}

// New adds the disks to a node's control plane. places must have been created first, so that a disk's Home wins.
func New(h *feature.Host, places *place.Service) *Service {
	s := &Service{h: h, places: places, leaving: map[string]chan error{}, records: feature.Open[Record](h, records.Kind{
		Prefix: "disks", Tag: "disk", Noun: "protected volume", List: "piccolo volume ls", Limit: maxDisks,
	})}
	places.Writer = func(key string) string {
		r, _ := s.Of(key) // zero for a plain volume
		return r.Writer
	}
	h.Homes(s.homes)
	h.Homes(s.failureHomes)
	h.PlanWith(name, func(instances map[string][]workload.Instance) func(string) any {
		return func(node string) any { return s.plan(node, instances[node]) }
	})
	h.UnsyncedVolumes = s.unsynced
	h.Admit(s.admit)
	h.Quota(s.checkQuota)
	const cluster = master.NodesChanged | master.ReportsChanged | master.PlansChanged |
		master.AppsChanged | master.EpochChanged
	h.Reconcile(s.stepDisks, cluster, s.records)
	h.Reconcile(s.provision, cluster, s.records, places)
	h.Alerts(s.repairAlerts)
	h.AlertsAfter(blockedDelay, s.blockedAlerts)
	h.Alerts(s.damageAlerts)
	h.AlertsAfter(workload.TroublePatience, s.troubleAlerts)
	return s
}

// Watch makes the disks the input of a controller.
func (s *Service) Watch(changed func()) { s.records.Watch(changed) }

// All returns the disks, except those that are being deleted.
func (s *Service) All() []Record { return slices.DeleteFunc(s.records.Values(), Record.Deleted) }

// Of returns the disk that has the data with the given key.
func (s *Service) Of(key string) (Record, bool) {
	for _, r := range s.records.Values() {
		if _, ok := r.Volume(key); ok {
			return r, true
		}
	}
	return Record{}, false
}

// Supersedes reports whether a disk has the data with the given key, so that its plain files are outdated.
func (s *Service) Supersedes(key string) bool {
	r, _ := s.Of(key)
	v, ok := r.Volume(key)
	return ok && v.Stage == Settled
}

// Status returns what a node last reported about a disk. Its ID is empty if the node does not have the disk.
func (s *Service) Status(node, id string) state.Status {
	r, _ := feature.Reported[report](s.h, node, name)
	if i := slices.IndexFunc(r.Disks, func(s state.Status) bool { return s.ID == id }); i >= 0 {
		return r.Disks[i]
	}
	if r.Starting {
		return state.Status{ID: id}
	}
	return state.Status{}
}

// inUse reports whether a container may be using a volume on its disk. Containers on former writers cannot.
func (s *Service) inUse(r Record, v Volume) bool {
	return slices.Contains(s.h.Users(v.Key), r.Writer) || s.runsContestedPlan(r.Writer)
}

// runsContestedPlan reports whether a node runs the containers of a plan that the masters have lost.
func (s *Service) runsContestedPlan(node string) bool {
	n, _ := s.h.Cluster.Node(node) // zero if it was removed
	return n.Contested
}

// clusterEpoch returns the number of the cluster's epoch, which a recovery or a restore of the masters increases.
func (s *Service) clusterEpoch() uint64 { return s.h.Epoch().Known().Number }

// Replaces reports whether an app's services get a directory of a disk in place of a host path.
func (s *Service) Replaces(app, path string) bool {
	converted := func(v Volume) bool { return v.Path == path && v.Stage == Settled && v.Origin == "" }
	return slices.ContainsFunc(s.All(), func(r Record) bool {
		return r.App == app && slices.ContainsFunc(r.Volumes, converted)
	})
}

// facts returns the facts about a disk, except Unchanged, Spare and InUse.
func (s *Service) facts(r Record) state.Facts {
	f := state.Facts{
		Cluster: s.clusterEpoch(), Now: s.h.Now(), Nodes: map[string]state.Node{},
		Copies: r.Settings.Copies, MoveAfter: time.Duration(r.Settings.MoveAfter),
	}
	suspended := s.h.Suspension().Active()
	for _, n := range s.h.Cluster.Nodes() {
		node := state.Node{Lost: n.Lost(), Status: s.Status(n.ID, r.ID)}
		if !suspended {
			node.LostFor = s.lostFor(n)
		}
		if n.ID == r.Writer && s.h.Outlives(n, r.App) {
			node.LostFor = -retryDelay // the disk needs no daemon, so keep the failover ahead and look again
		}
		f.Nodes[n.ID] = node
	}
	dirs := f.Nodes[r.Writer].Status.Dirs
	f.Filled = !slices.ContainsFunc(r.Volumes, func(v Volume) bool { return !slices.Contains(dirs, v.Dir) })
	return f
}

// stepDisks applies state.Step to every disk and stores the results. This is the loop that carries out a failover, so
// it must never call a node.
func (s *Service) stepDisks(ctx context.Context, w records.Writer) (again time.Duration) {
	seen := map[string]versionSeen{}
	for _, row := range s.records.All() {
		r := row.Value
		before := s.h.Suspension() // the facts may date from a suspension that has just ended
		f := s.facts(r)
		lost := f.Nodes[r.Writer].Lost
		seen[r.ID] = s.seen[r.ID]
		if seen[r.ID].version != r.Version {
			seen[r.ID] = versionSeen{version: r.Version, at: time.Now()}
		}
		f.Unchanged = time.Since(seen[r.ID].at)
		f.InUse = r.Stopping && slices.ContainsFunc(r.Volumes, func(v Volume) bool { return s.inUse(r, v) })

		var err error
		switch {
		case rests(before, r.Writer, lost), rests(s.h.Suspension(), r.Writer, lost):
		case !r.Deleted():
			next, wait := s.step(r, f)
			again = loop.Earlier(again, wait)
			// A container cannot stop while it waits for a copy that must be released.
			err = s.commit(ctx, w, row, next, store.ForRemoval())
		case mayDeleteRecord(r, f.Nodes):
			err = w.Commit(ctx, s.records.Delete(row.Key, row.Revision))
		}
		if err != nil {
			again = loop.Earlier(again, retryDelay)
		}
	}
	s.seen = seen
	if s.adoptUnknownDisks(ctx, w) != nil {
		again = loop.Earlier(again, retryDelay)
	}
	return again
}

// step is state.Step, extended to the disk's contents.
func (s *Service) step(r Record, f state.Facts) (_ Record, wait time.Duration) {
	writer := f.Nodes[r.Writer].Status
	r = s.withNewestContents(r)
	r = s.withRejoined(r, f)
	r.Record, wait = state.Step(r.Record, f)
	if r.Phase == state.Creating || !r.Verified(f.Cluster) {
		return r, wait
	}
	return r.edit(func(r *Record) { // in the write that ends Creating, because the writer may move right afterwards
		for i, v := range r.Volumes {
			if v.Stage == Filling && slices.Contains(writer.Dirs, v.Dir) {
				r.Volumes[i].Stage = Settled
			}
		}
	}), wait
}

// withNewestContents gives an unverified record the newest contents that a node reports.
func (s *Service) withNewestContents(r Record) Record {
	if r.Verified(s.clusterEpoch()) {
		return r
	}
	newest := r.Version
	for _, n := range s.h.Cluster.Nodes() {
		rep, _ := feature.Reported[report](s.h, n.ID, name)
		if c := rep.Contents[r.ID]; c.Version > newest && len(c.Volumes) > 0 {
			newest = c.Version
			r.Contents = c.Contents
		}
	}
	return r
}

// adoptUnknownDisks makes a record for each disk that a node has from before a restore of the masters, and that they do
// not know. Otherwise deploying its app again would start with an empty disk. The record is unverified, so the nodes
// complete it.
func (s *Service) adoptUnknownDisks(ctx context.Context, w records.Writer) error {
	known := func(v Volume) bool {
		_, ok := s.Of(v.Key)
		return ok
	}
	for _, n := range s.h.Cluster.Nodes() {
		rep, _ := feature.Reported[report](s.h, n.ID, name)
		for _, status := range rep.Disks {
			c := rep.Contents[status.ID]
			r := Record{
				Record:   state.Record{ID: status.ID, App: c.App, Writer: n.ID, Version: status.Version},
				Contents: c.Contents,
			}
			if n.Lost() {
				continue
			}
			predatesRestore := status.Version != 0 && !r.Verified(s.clusterEpoch())
			if !predatesRestore || r.Deleted() {
				continue
			}
			recorded := s.records.Has(r.ID) || slices.ContainsFunc(r.Volumes, known)
			if recorded || len(s.records.All()) >= maxDisks {
				continue
			}
			r.Version = 0
			if err := s.commit(ctx, w, store.Record[Record]{}, r); err != nil {
				return err
			}
		}
	}
	return nil
}

// commit replaces a row with next, unless they are equal. It fails with store.ErrConflict if the row is outdated.
func (s *Service) commit(
	ctx context.Context, w records.Writer, row store.Record[Record], next Record, opts ...store.WriteOption,
) error {
	if reflect.DeepEqual(row.Value, next) {
		return nil
	}
	if err := w.Commit(ctx, s.records.Put(next.ID, row.Revision, next, opts...)); err != nil {
		return err
	}
	s.emitEvents(row.Value, next)
	return nil
}

// update replaces a disk's record with the result of next, and retries after a conflict.
func (s *Service) update(
	ctx context.Context, w records.Writer, id string, next func(Record) (Record, error), opts ...store.WriteOption,
) error {
	var before, after Record
	changed, err := s.records.Update(ctx, w, id, func(r *Record) (err error) {
		before = *r
		if r.Deleted() {
			return store.ErrNotFound
		}
		if err = s.h.Fresh(ctx); err == nil { // next also reads nodes and reports
			after, err = next(before)
		}
		after.addDeposedWriter(before)
		*r = after
		return err
	}, opts...)
	if changed {
		s.emitEvents(before, after)
	} else if errors.Is(err, store.ErrNotFound) && before.Deleted() { // true of the zero Record too
		return api.NotFoundf("the protected volume has been removed")
	}
	return err
}

// Edit changes a disk's record. It fails while restored masters wait for the nodes' records.
func (s *Service) Edit(ctx context.Context, w records.Writer, id string, change func(*Record) error) error {
	return s.update(ctx, w, id, func(r Record) (next Record, err error) {
		if !r.Verified(s.clusterEpoch()) {
			return r, api.Unavailablef("the masters were restored, and have not heard from all nodes of volume %s yet",
				r.label()).
				WithHint("run `piccolo volume show %s`", r.label())
		}
		next = r.edit(func(r *Record) { err = change(r) })
		return next, err
	})
}

// Replace makes node the writer, whatever its image has, and then calls change. The old writer's image is kept as a
// stale snapshot.
func (s *Service) Replace(ctx context.Context, w records.Writer, id, node string, change func(*Record)) error {
	return s.update(ctx, w, id, func(r Record) (Record, error) {
		if !slices.Contains(r.Nodes(), node) && s.Status(node, id).Usable {
			return r, api.Conflictf("node %s has data of volume %s from before it joined again, which would be lost",
				s.nameOf(node), r.label()).
				WithHint("run `piccolo volume takeover %s %s` first, or choose another node", r.label(), s.nameOf(node))
		}
		r = s.withNewestContents(r)
		r.Record = state.Takeover(r.Record, s.facts(r), node)
		r.Volumes = slices.Clone(r.Volumes)
		change(&r)
		return r, nil
	})
}

// homes gives the scheduler the node and directory of each protected volume, or the reason why its services must wait.
// After a failover, this makes the services follow the new writer.
func (s *Service) homes() map[string]workload.Home {
	homes := map[string]workload.Home{}
	for _, r := range s.All() {
		for _, v := range r.Volumes {
			h := workload.Home{Node: r.Writer, Dir: r.Path(v), Generation: r.Epoch, Standby: r.Nodes()[1:]}
			switch {
			case !v.onDisk():
				h = workload.Home{Wait: fmt.Sprintf("setting up protected volume %s/%s", r.App, v.Name)}
			case v.Stage == Leaving:
				h.Wait = fmt.Sprintf("converting %s/%s back to a plain volume", r.App, v.Name)
			case r.Stopping:
				h.Wait = "moving its data to " + s.nameOf(r.Target)
			}
			homes[v.Key] = h
		}
	}
	return homes
}

// plan returns the disks of a node that has the given instances.
func (s *Service) plan(node string, instances []workload.Instance) any {
	var disks []planned
	for _, r := range s.records.Values() {
		d := server.Disk{Record: r.Record, Addresses: map[string]string{}}
		named := slices.Contains(r.HistoryNodes(), node) || s.hasNeededFiles(r, node)
		switch {
		case !r.Deleted() && !r.Verified(s.clusterEpoch()):
			// No node may act on a record that could be outdated, not even before the leader's first step.
			d.Record.Asking = s.clusterEpoch()
			f := s.facts(r)
			reportsDisk := f.Nodes[node].Status.ID != ""
			if !named && !reportsDisk && !slices.Contains(state.Unheard(r.Record, f), node) {
				continue
			}
		case r.Deleting(node):
			disks = append(disks, planned{Disk: server.Disk{Record: state.Record{ID: r.ID}, Remove: true}})
			continue
		case !named:
			continue
		}

		for _, n := range s.h.Cluster.Nodes() {
			if n.ID == node {
				continue
			}
			if d.Record.Asking != 0 || slices.Contains(r.Nodes(), n.ID) {
				d.Addresses[n.ID] = server.Address(n)
			}
		}
		for _, v := range r.Volumes {
			if v.Stage == Filling && v.Origin == node && d.Record.Asking == 0 {
				d.Dirs = append(d.Dirs, server.Dir{Name: v.Dir, From: v.From})
			}
		}
		d.StopGrace = stopGrace(r.ID, instances)
		contents := versionedContents{App: r.App, Version: r.Version, Contents: r.Contents}
		disks = append(disks, planned{Disk: d, Contents: contents, IdleBoot: s.h.Suspension().Idle[node]})
	}
	return disks
}

// stopGrace returns the longest grace period of the instances that mount a directory of a disk.
func stopGrace(id string, instances []workload.Instance) (longest topology.Duration) {
	for _, i := range instances {
		for _, home := range i.Homes {
			if path.Dir(home.Dir) == server.MountDir(id) {
				longest = max(longest, i.Spec.StopGrace)
			}
		}
	}
	return longest
}

func (s *Service) nameOf(id string) string {
	if n, err := s.h.Cluster.Node(id); err == nil {
		return n.Name
	}
	return "a removed node"
}

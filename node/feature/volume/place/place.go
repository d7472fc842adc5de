package place

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// maxLocations and maxHolds limit the records.
	maxLocations, maxHolds = 1000, 32
)

// Volume is a named volume or writable bind mount of an app.
type Volume struct {
	workload.Data
	Place transfer.Place
}

// Ref returns the volume's name on the command line.
func (v Volume) Ref() string { return v.App + "/" + v.Name }

// TiedToNode reports whether the volume's services must run on the one node that has its files.
func (v Volume) TiedToNode() bool {
	return v.Protection.Copies == nil && !v.Remote && !v.Place.Definition.Floating
}

// Location records the node that has the current files of a volume.
type Location struct {
	// Key is that of workload.Data. Path is set for a bind mount.
	Key  string `json:"key"`
	Path string `json:"path,omitempty"`
	// Node is the ID of the node. Old lists the nodes that may have an older or incomplete copy.
	Node string   `json:"node"`
	Old  []string `json:"old,omitempty"`
	// Recalled is the store revision at which the location was first recorded, if the masters lost it
	// and a node knew it.
	Recalled int64 `json:"recalled,omitempty"`
}

// Service finds, locates and holds volumes. It works on every master.
type Service struct {
	// RestoreHint explains how to restore data from its backup, or returns "" if it has none. Package volumebackup sets it.
	RestoreHint func(workload.Data) string
	// Writer returns the ID of the writer of the protected data with a Data.Key, or "". Package disk sets it.
	Writer func(key string) string

	h         *feature.Host
	locations *records.Set[Location]
	holds     *records.Set[holdRecord]
	downloads downloads
}

// ServeNode adds the part that runs on every node.
func ServeNode(n *feature.Node) {
	servePrefetch(n)
	serveNotes(n)
}

// New adds the records and their effect on placement to a node.
func New(h *feature.Host) *Service {
	s := &Service{
		RestoreHint: func(workload.Data) string { return "" },
		Writer:      func(string) string { return "" },

		h: h, downloads: downloads{all: map[string]*download{}},
		locations: feature.Open[Location](h, records.Kind{
			Prefix: "volumelocations",
			Tag:    "volume-location",
			Noun:   "moved volume",
			List:   "piccolo volume ls",
			Limit:  maxLocations,
			Full:   "remove old copies with `piccolo volume rm`",
		}),
		holds: feature.Open[holdRecord](h, records.Kind{
			Prefix: "volumeholds",
			Tag:    "volume-hold",
			Noun:   "volume operation",
			List:   "piccolo volume ls",
			Limit:  maxHolds,
			Full:   "try again later",
		}),
	}
	h.Homes(s.homes)
	h.Homes(s.downloadHomes)
	h.Plan(notesName, s.plan)
	h.Reconcile(s.recoverLocations, master.ReportsChanged|master.NodesChanged|master.EpochChanged, s.locations)
	h.Reconcile(s.forgetArrived, master.ReportsChanged|master.PlansChanged|master.NodesChanged, s.locations, s.holds)
	h.Admit(s.admit)
	return s
}

// Watch makes the locations and holds the input of a controller.
func (s *Service) Watch(changed func()) {
	s.locations.Watch(changed)
	s.holds.Watch(changed)
}

// admit refuses a new pin that a Location would override, and more instances, which it would put on the same files.
func (s *Service) admit(app workload.App) error {
	before, _ := s.h.Cluster.App(app.Name) // zero for a new app
	for _, d := range app.Data() {
		l, located := s.Location(d.Key)
		if !located {
			continue
		}
		for _, name := range d.Services {
			scalesOut := becomesReplicated(before.Services, *app.Service(name))
			if scalesOut && !d.Remote && !transfer.PlaceOf(app, d).Definition.Floating {
				return api.Conflictf("cannot run more instances of service %s: "+
					"volume %s/%s was moved or restored, so they would all share its files", name, d.App, d.Name).
					WithHint("run one instance, or give the service a volume with another name")
			}
			pin := app.Service(name).Placement.Node
			samePin := func(o workload.Service) bool { return o.Name == name && o.Placement.Node == pin }
			newPin := pin != "" && !slices.ContainsFunc(before.Services, samePin)
			if !newPin || before.Name == "" || d.Protection.Copies != nil {
				continue
			}
			if n, err := s.h.Cluster.Node(pin); err == nil && n.ID != l.Node {
				return api.Conflictf("service %s is pinned to %s, but volume %s/%s was moved to another node",
					name, pin, d.App, d.Name).
					WithHint("run `piccolo volume move %s/%s %s` first", d.App, d.Name, pin)
			}
		}
	}
	return nil
}

// becomesReplicated reports whether next has several instances, and the service of that name in before has at most one.
func becomesReplicated(before []workload.Service, next workload.Service) bool {
	several := func(s workload.Service) bool {
		return s.Name == next.Name && (s.Replicas > 1 || s.Mode == workload.ModeGlobal)
	}
	return several(next) && !slices.ContainsFunc(before, several)
}

// homes gives the scheduler the node of each volume with a Location. Its services wait while a hold stops them, or if
// that node was removed, because they would start without their data anywhere else.
func (s *Service) homes() map[string]workload.Home {
	homes := map[string]workload.Home{}
	for _, l := range s.locations.Values() {
		homes[l.Key] = workload.Home{Node: l.Node}
	}
	if missing := len(s.h.MissingData()) > 0; missing || len(homes) > 0 {
		nodes := s.h.Cluster.Nodes()
		all := s.All()
		restoreHints := s.restoreHints(all)
		for _, v := range all {
			home, ok := homes[v.Key]
			if !v.TiedToNode() {
				delete(homes, v.Key)
			} else if ok && !slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == home.Node }) {
				home.Wait = removedReason(v, restoreHints[v.App])
				homes[v.Key] = home
			} else if missing && !ok {
				homes[v.Key] = workload.Home{Restore: restoreHints[v.App]}
			}
		}
	}

	for _, hold := range s.holds.Values() {
		for _, key := range hold.Keys {
			home := homes[key]
			if hold.Reason != "" {
				home.Wait = hold.Reason
				homes[key] = home
			} else if hold.Standby != "" {
				home.Standby = []string{hold.Standby}
				homes[key] = home
			}
		}
	}
	return homes
}

// All returns the volumes of all apps.
func (s *Service) All() (all []Volume) {
	for _, app := range s.h.Apps() {
		for _, d := range app.Data() {
			all = append(all, Volume{Data: d, Place: transfer.PlaceOf(app, d)})
		}
	}
	return all
}

// Find returns the volume named "APP/NAME", or an error for the user.
func (s *Service) Find(ref string) (Volume, error) {
	for _, v := range s.All() {
		if v.Ref() == ref {
			return v, nil
		}
	}
	return Volume{}, NotFound(ref)
}

// NotFound returns the error for an unknown volume.
func NotFound(ref string) error {
	return api.NotFoundf("volume %q not found", topology.Shorten(ref)).
		WithHint("use the form APP/VOLUME, as listed by `piccolo volume ls`")
}

// Allow returns an error unless p may change every app that uses the data. Operators may not if an app has host access.
func (s *Service) Allow(p auth.Principal, d workload.Data) error {
	for _, v := range s.All() {
		if v.Key == d.Key && !p.Sees(v.App) {
			return fmt.Errorf("%w: volume %s/%s is also used by another app", auth.ErrDenied, d.App, d.Name)
		} else if v.Key == d.Key {
			if err := s.h.Cluster.MayReach(p, v.App); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordKey returns the store's key for a Data.Key, which may contain any character.
func recordKey(key string) string {
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:16])
}

// Location returns the record for a Data.Key, if there is one.
func (s *Service) Location(key string) (Location, bool) {
	r, ok := s.locations.Get(recordKey(key))
	return r.Value, ok
}

// Locations returns all records, including those of removed apps.
func (s *Service) Locations() []Location { return s.locations.Values() }

// Nodes returns the IDs of the nodes that have current files of the data. Each replica of a service may have its own.
// Without a Location, it prefers the nodes whose services use the data to those that only store it.
func (s *Service) Nodes(d workload.Data) []string {
	if l, ok := s.Location(d.Key); ok {
		return []string{l.Node}
	}
	var storing, using []string
	for _, v := range s.h.Cluster.Volumes() {
		if v.Name == d.Volume {
			storing = append(storing, v.Node)
			if len(v.UsedBy) > 0 {
				using = append(using, v.Node)
			}
		}
	}
	if len(storing) == 0 { // a bind mount, or a volume that its first container has yet to create
		for _, i := range s.h.Status().Placed(d.App) {
			if slices.Contains(d.Services, i.Service) {
				using = append(using, i.Node)
			}
		}
	}
	for node, kept := range s.h.Status().Paths() {
		if slices.ContainsFunc(kept.Paths, func(k workload.KeptPath) bool { return k.Key() == d.Key }) {
			storing = append(storing, node)
		}
	}
	if len(using) == 0 {
		using = storing
	}
	return slices.Compact(slices.Sorted(slices.Values(using)))
}

// Where returns the only node that has the data. It fails if there is none or several, or if that node is lost.
func (s *Service) Where(d workload.Data) (topology.Node, error) {
	ref := strings.TrimPrefix(d.App+"/"+d.Name, "/") // a leftover has no app
	var nodes []topology.Node
	var names []string
	for _, id := range s.Nodes(d) {
		if n, err := s.h.Cluster.Node(id); err == nil {
			nodes = append(nodes, n)
			names = append(names, n.Name)
		}
	}
	switch {
	case len(nodes) == 0:
		return topology.Node{}, api.NotFoundf("no node has the current files of volume %s", ref)
	case len(nodes) > 1:
		return topology.Node{}, api.Conflictf("volume %s has separate files on several nodes: %s",
			ref, strings.Join(names, ", "))
	case nodes[0].Lost():
		lost := api.Unavailablef("volume %s is on node %s, which is lost", ref, names[0])
		return nodes[0], cmp.Or[error](s.Restarting(nodes[0].ID), lost)
	}
	return nodes[0], nil
}

// Restarting returns an op.ErrInterrupted if a node is lost but expected back, so that a restart is
// not taken for a failure.
func (s *Service) Restarting(node string) error {
	if n, _ := s.h.Cluster.Node(node); n.Lost() && master.Expected(n, s.h.Now()) {
		return api.Interruptedf("node %s was lost a moment ago, and may be restarting", n.Name).
			WithHint("try again in a minute")
	}
	return nil
}

// Set records in one write that node has the current files of the data. The nodes that had them keep old copies.
func (s *Service) Set(ctx context.Context, node string, data ...workload.Data) error {
	return s.set(ctx, nil, node, "", data)
}

// set commits writes together with the locations. Unless it is empty, also is a node that is about to get a copy.
func (s *Service) set(ctx context.Context, writes []records.Write, node, also string, data []workload.Data) error {
	seen := map[string]bool{}
	for _, d := range data {
		if seen[d.Key] { // shared by several apps
			continue
		}
		seen[d.Key] = true
		r, _ := s.locations.Get(recordKey(d.Key))
		old := slices.DeleteFunc(slices.Concat(r.Value.Old, s.Nodes(d), []string{also}), func(id string) bool {
			return id == node || !s.isMember(id)
		})
		l := Location{Key: d.Key, Path: d.Path, Node: node, Old: slices.Compact(slices.Sorted(slices.Values(old)))}
		writes = append(writes, s.locations.Put(recordKey(d.Key), r.Revision, l))
	}
	return records.Commit(ctx, writes...)
}

// isMember reports whether the node with the given ID belongs to the cluster.
func (s *Service) isMember(id string) bool {
	return slices.ContainsFunc(s.h.Cluster.Nodes(), func(n topology.Node) bool { return n.ID == id })
}

// Forget records that a node no longer has a copy. Remove the current copy last. The Location is deleted with the
// last copy on a member, or already with the last old copy of a named volume, which the nodes' reports then locate.
func (s *Service) Forget(ctx context.Context, key, node string) error {
	if err := s.h.Deployer().ForgetPath(ctx, key, node); err != nil {
		return err
	}
	r, ok := s.locations.Get(recordKey(key))
	if !ok {
		return nil
	}
	l := r.Value

	// Without the Location, a report from before the deletion would let the service start there, on an empty volume.
	otherCopies := func() []workload.KeptVolume {
		return slices.DeleteFunc(s.h.Cluster.Volumes(), func(v workload.KeptVolume) bool {
			return v.Name != key || v.Node == l.Node
		})
	}
	await(ctx, busyTimeout, "waiting for the node to confirm the deletion", func() bool {
		return !slices.ContainsFunc(otherCopies(), func(v workload.KeptVolume) bool { return v.Node == node })
	})

	l.Old = slices.DeleteFunc(slices.Clone(l.Old), func(id string) bool { return id == node })
	locatedByReports := func() bool { return l.Path == "" && len(otherCopies()) == 0 }
	wasLastCopy := l.Node == node && !slices.ContainsFunc(l.Old, s.isMember)
	if wasLastCopy || len(l.Old) == 0 && locatedByReports() {
		return records.Commit(ctx, s.locations.Delete(r.Key, r.Revision))
	}
	return records.Commit(ctx, s.locations.Put(r.Key, r.Revision, l, store.ForRemoval()))
}

package disk

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// setback is the last failure of a task.
type setback struct {
	app, volume string
	// revision is the app's revision. A new one is tried at once.
	revision int
	err      error
	at       time.Time
}

// pass is one run of provision.
type pass struct {
	*Service
	ctx    context.Context
	w      records.Writer
	before map[string]setback
	failed map[string]setback
	again  time.Duration
	// stillTroubled is the next value of troubledSince.
	stillTroubled map[attempt]time.Time
}

// provision makes the disks follow the apps. A disk whose volumes no app mounts only keeps its number of copies.
func (s *Service) provision(ctx context.Context, w records.Writer) time.Duration {
	p := &pass{Service: s, ctx: ctx, w: w, before: s.currentSetbacks(), failed: map[string]setback{}}
	p.stillTroubled = map[attempt]time.Time{}

	mounted := map[string]bool{}
	for _, app := range s.h.Apps() {
		disks := s.All()
		if len(disks) == 0 && len(app.Protections) == 0 {
			continue
		}
		for _, g := range groups(app, disks) {
			p.provisionGroup(g)
		}
		for _, d := range app.Data() {
			mounted[d.Key] = true
			if r, ok := s.Of(d.Key); ok && r.App == app.Name && r.Verified(s.clusterEpoch()) {
				p.try(app, r.App+"/"+d.Name, "convert", func() error { return p.convert(r, app, d) })
				p.watchFill(r, app, d)
			}
		}
		p.followNames(app)
	}

	for _, r := range s.All() {
		// A conversion that no app waits for would block its disk. Its original is untouched.
		needed := func(v Volume) bool { return v.onDisk() || mounted[v.Key] }
		abandoned := slices.DeleteFunc(slices.Clone(r.Volumes), needed)
		if len(abandoned) > 0 && r.Verified(s.clusterEpoch()) && p.abandon(r, abandoned...) != nil {
			p.again = loop.Earlier(p.again, retryDelay)
		}
		if len(abandoned) == 0 && !slices.ContainsFunc(r.Volumes, func(v Volume) bool { return mounted[v.Key] }) {
			p.replaceCopiesOfUnused(r)
		}
	}

	s.troubledSince = p.stillTroubled
	s.mu.Lock()
	s.setbacks = p.failed
	s.mu.Unlock()
	same := func(a, b setback) bool { return a.revision == b.revision && a.err.Error() == b.err.Error() }
	if !maps.EqualFunc(p.failed, p.before, same) {
		s.h.Changed()
	}
	return p.again
}

// currentSetbacks returns a map that must not be modified.
func (s *Service) currentSetbacks() map[string]setback {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.setbacks
}

// try runs a task, unless it failed recently. A conflict in the store or a temporary refusal is retried after
// retryDelay. Any other error becomes a setback, which is shown to the user and retried after probeDelay.
func (p *pass) try(app workload.App, volume, verb string, task func() error) {
	key := verb + " volume " + volume
	last := p.before[key]
	if last.revision != app.Revision || time.Since(last.at) >= probeDelay {
		err := task()
		if errors.Is(err, store.ErrConflict) || isTemporary(err) || p.ctx.Err() != nil {
			p.again = loop.Earlier(p.again, retryDelay)
			return
		} else if err == nil {
			return
		}
		if last.err == nil {
			message := fmt.Sprintf("app %s: cannot %s: %s", app.Name, key, err)
			p.h.Event(workload.Event{
				Kind: "VolumeProblem", App: app.Name, Severity: workload.SeverityWarning, Message: message,
			})
		}
		last = setback{app: app.Name, volume: volume, revision: app.Revision, err: err, at: time.Now()}
	}
	p.failed[key] = last
	p.again = loop.Earlier(p.again, max(probeDelay-time.Since(last.at), retryDelay))
}

func (p *pass) edit(id string, change func(*Record)) error {
	return p.Edit(p.ctx, p.w, id, func(r *Record) error {
		change(r)
		return nil
	})
}

// abandon drops volumes whose data is not on the disk yet. It fails if the record has changed since r.
func (p *pass) abandon(r Record, volumes ...Volume) error {
	row, _ := p.records.Get(r.ID)
	if row.Value.Version != r.Version {
		return store.ErrConflict
	}
	if r.Phase != state.Creating && !slices.ContainsFunc(r.Volumes, Volume.onDisk) {
		// Creating ends only when the volumes are filled, so these contents are from a backup of the masters.
		return p.commit(p.ctx, p.w, row, r.edit(func(r *Record) {
			for i := range r.Volumes {
				r.Volumes[i].Stage = Settled
			}
		}))
	}
	return p.commit(p.ctx, p.w, row, r.edit(func(r *Record) { r.drop(volumes...) }))
}

// provisionGroup creates the disk of a group. For an existing one, it applies the app's settings, adds missing copies,
// grows the disk, and moves its writer if the services cannot stay on that node.
func (p *pass) provisionGroup(g group) {
	if len(g.disks) == 0 {
		p.try(g.app, g.label(), "protect", func() error {
			if ok, err := p.prefetched(g.app, g.newData()...); !ok {
				return err
			}
			r, err := p.desiredRecord(p.ctx, g)
			if err != nil {
				return err
			}
			return p.commit(p.ctx, p.w, store.Record[Record]{}, r)
		})
		return
	}

	r := g.disks[0]
	if !r.Verified(p.clusterEpoch()) || r.Successor != "" { // a change would delay the failover
		return
	}
	f := p.facts(r)
	writer, err := p.h.Cluster.Node(r.Writer)
	if err != nil && r.Phase == state.Creating { // the originals are untouched, so start over
		p.try(g.app, g.label(), "protect", func() error { return p.abandon(r, r.Volumes...) })
	}
	if err != nil || writer.Lost() {
		return
	}

	p.try(g.app, g.label(), "change", func() error { return p.applyGroupChanges(g) })
	missing, wait := state.Missing(r.Record, f)
	p.again = loop.Earlier(p.again, wait)
	if missing > 0 {
		p.try(g.app, g.label(), "add a copy of", func() error { return p.addCopies(g, r, missing) })
	}
	status := f.Nodes[r.Writer].Status
	needsRoom := status.NearlyFull && status.Capacity == r.Size
	if needsRoom && r.Settings.Quota == 0 {
		p.try(g.app, g.label(), "grow", func() error { return p.grow(r) })
	}

	to := p.hostPathNode(g, r)
	if anchor, anchored := p.anonymousDataNode(g); anchored && anchor.ID == r.Writer {
		return // also during a drain
	} else if anchored && anchor.Status == topology.StatusReady {
		to = anchor.ID
	}
	if to != "" && r.Target == "" {
		p.try(g.app, g.label(), "move", func() error { return p.edit(r.ID, func(r *Record) { r.Target = to }) })
		return
	}
	draining := writer.Status == topology.StatusMaintenance || writer.Status == topology.StatusTerminating
	if draining && r.Target == "" {
		p.try(g.app, g.label(), "move", func() error {
			to, err := p.chooseMoveTarget(p.ctx, g, r)
			if err != nil {
				return err
			}
			if ok, err := p.places.Prefetched(p.ctx, to, r.Keys(), g.app); !ok {
				return err
			}
			if writer.Status == topology.StatusMaintenance && p.h.Status().AwaitsJob(r.App) {
				return nil // the report of the run's end starts another pass
			}
			return p.edit(r.ID, func(r *Record) { r.Target = to })
		})
	}
}

// prefetched reports whether the nodes whose services must stop for a conversion have their next images.
func (p *pass) prefetched(app workload.App, data ...workload.Data) (bool, error) {
	for _, d := range data {
		for _, id := range p.h.Users(d.Key) {
			if n, err := p.h.Cluster.Node(id); err != nil || n.Lost() {
				continue
			}
			if ok, err := p.places.Prefetched(p.ctx, id, []string{d.Key}, app); !ok {
				return false, err
			}
		}
	}
	return true, nil
}

// applyGroupChanges gives an existing disk the group's settings and new volumes.
func (p *pass) applyGroupChanges(g group) error {
	if ok, err := p.prefetched(g.app, g.newData()...); !ok {
		return err
	}
	r := g.disks[0]
	next, err := p.desiredRecord(p.ctx, g)
	unchanged := next.Settings == r.Settings && next.MaxLoss == r.MaxLoss && len(next.Volumes) == len(r.Volumes)
	if err != nil || unchanged {
		return err
	}
	added := next.Volumes[len(r.Volumes):]
	return p.edit(r.ID, func(r *Record) {
		r.Settings = next.Settings
		r.MaxLoss = next.MaxLoss
		r.Volumes = append(r.Volumes, added...)
		r.resize(max(r.Size, next.Size))
	})
}

// addCopies adds as many of the missing copies as there are suitable nodes. It fails if there is none.
func (p *pass) addCopies(g group, r Record, missing int) error {
	spare, few := p.nodesForCopies(p.ctx, g, r, missing)
	if len(spare) == 0 {
		return few
	}
	return p.addCopiesOn(r, spare...)
}

// replaceCopiesOfUnused replaces a lost copy of a disk that no app mounts. The app's constraints are unknown, so the
// new node must have all labels of the writer.
func (p *pass) replaceCopiesOfUnused(r Record) {
	writer, err := p.h.Cluster.Node(r.Writer)
	if err != nil || writer.Lost() {
		return
	}
	serving := !r.Deleted() && r.Phase == state.Serving && r.Successor == ""
	if !serving || !r.Verified(p.clusterEpoch()) {
		return
	}
	missing, wait := state.Missing(r.Record, p.facts(r))
	p.again = loop.Earlier(p.again, wait)
	if missing <= 0 {
		return
	}
	p.try(workload.App{Name: r.App}, r.label(), "add a copy of", func() error {
		var refusal error
		for _, n := range p.h.Cluster.Nodes() {
			hasDisk := slices.Contains(r.Nodes(), n.ID) || r.Deleting(n.ID)
			fits := n.Status == topology.StatusReady && n.Format >= writer.Format && !hasDisk
			for key, value := range writer.Labels {
				fits = fits && n.Labels[key] == value
			}
			if !fits {
				continue
			}
			refusal = p.checkRoom(p.ctx, n.ID, r.footprint())
			if refusal == nil {
				return p.addCopiesOn(r, n.ID)
			}
		}
		return refusal // without a node, VolumeUnprotected says enough
	})
}

// addCopiesOn offers nodes to state.Step, which adds as many of them as the disk needs.
func (p *pass) addCopiesOn(r Record, spare ...string) error {
	return p.update(p.ctx, p.w, r.ID, func(r Record) (Record, error) {
		f := p.facts(r)
		f.Spare = spare
		f.InUse = true // stepDisks decides the rest
		r.Record, _ = state.Step(r.Record, f)
		return r, nil
	})
}

// grow adds half of a disk's size.
func (p *pass) grow(r Record) error {
	next := r
	next.resize(r.Settings.size(r.Size, r.Size/4))
	if err := p.checkRoomToGrow(p.ctx, r, next); err != nil {
		return err
	}
	return p.edit(r.ID, func(r *Record) { r.resize(max(r.Size, next.Size)) })
}

// convert takes the next step of converting a volume, in either direction.
//
// A plain volume passes through Stopping and Filling to Settled, and its original is then set aside. On the way back,
// it is Leaving until a background copy has finished. Either source stays untouched until its copy is complete, so the
// app may change its mind at any stage.
func (p *pass) convert(r Record, app workload.App, d workload.Data) error {
	v, _ := r.Volume(d.Key)
	writer := p.Status(r.Writer, r.ID)
	wantsCopies := d.Protection.Copies != nil
	done := p.leaving[v.Dir]
	switch {
	case len(done) > 0: // the background copy has finished
		delete(p.leaving, v.Dir)
		return <-done
	case done != nil: // the volume must not change while it is copied
		return nil
	case !v.onDisk() && !wantsCopies, v.Stage == Filling && v.Origin != r.Writer:
		return p.abandon(r, v)
	case v.Stage == Stopping && len(p.h.Users(d.Key)) == 0:
		return p.startFilling(r, v, app, d)
	case v.Stage == Leaving && wantsCopies:
		v.Stage = Settled
	case v.Stage == Settled && !wantsCopies:
		node := transfer.On(p.h, r.Writer)
		if err := node.CheckOutsideProjects(p.ctx, transfer.PlaceOf(app, d), p.nameOf(r.Writer)); err != nil {
			return failIfRefused(err, d)
		}
		if ok, err := p.prefetched(app, d); !ok {
			return err
		}
		v.Stage = Leaving
		v.Origin = ""
		v.From = ""
	case v.Stage == Settled && v.Origin != "":
		if err := p.setAside(v, app, d); err != nil {
			return err
		}
		v.Origin = ""
		v.From = ""
	case v.Stage == Leaving && !p.inUse(r, v) && writer.Mounted && writer.Epoch == r.Epoch:
		done := make(chan error, 1)
		p.leaving[v.Dir] = done
		go func() { // ends with the term
			done <- p.convertToPlain(r, v, app, d)
			p.h.Changed()
		}()
		return nil
	default:
		return nil
	}
	return p.edit(r.ID, func(r *Record) { r.setVolume(v) })
}

// startFilling tells the writer to copy the plain data, which is no longer in use.
func (p *pass) startFilling(r Record, v Volume, app workload.App, d workload.Data) error {
	lock, err := p.places.TryLock(p.ctx, d.Key) // waits for a move or an import to end
	if err != nil {
		return err
	}
	defer lock.Release()
	node, err := p.plainDataNode(app, d)
	if err != nil {
		return err
	}
	u, err := p.measurePlainData(lock.Context(), app, d, cmp.Or(node, r.Writer))
	if err == nil && !u.Exists && app.FirstContents(d.Path) != "" {
		u, err = p.createFromProject(lock.Context(), app, d, cmp.Or(node, r.Writer))
	}
	elsewhere := node != "" && node != r.Writer
	switch {
	case err != nil:
		return failIfRefused(err, d)
	case elsewhere && u.Exists && !u.Empty: // it has moved meanwhile, so start over
		return p.abandon(r, v)
	case u.Exists && !elsewhere:
		v.From = u.Path
		v.Converted = !u.Empty
		v.Created = u.Created
	}
	v.Stage = Filling
	v.Origin = r.Writer
	return p.edit(r.ID, func(r *Record) { r.setVolume(v) })
}

// createFromProject creates the plain data of a new project directory, which is then converted like any other.
func (p *pass) createFromProject(
	ctx context.Context, app workload.App, d workload.Data, node string,
) (transfer.Usage, error) {
	secret, err := p.h.File(workload.KindSecret, app.FirstContents(d.Path))
	if err == nil {
		err = transfer.On(p.h, node).Fill(ctx, d.Path, bytes.NewReader(secret.Content), 0)
	}
	if err != nil {
		return transfer.Usage{}, err
	}
	return p.measurePlainData(ctx, app, d, node)
}

// setAside renames the original of a converted volume, so that nothing mistakes it for current data.
func (p *pass) setAside(v Volume, app workload.App, d workload.Data) error {
	_, err := p.h.Cluster.Node(v.Origin)
	if v.From == "" || err != nil {
		return nil
	}
	if err := p.places.Set(p.ctx, v.Origin, d); err != nil { // lists it
		return err
	}
	kept, err := transfer.On(p.h, v.Origin).SetAside(p.ctx, transfer.PlaceOf(app, d))
	if err != nil && api.Classify(err).Kind != api.KindInvalid { // a mount point or a project's directory stays
		return err
	}
	p.h.Event(workload.Event{
		Kind: "VolumeConverted", Node: p.nameOf(v.Origin), App: d.App,
		Message: fmt.Sprintf(
			"app %s: volume %[1]s/%s is now protected; its original is no longer used, and stays in %s "+
				"until you run `piccolo volume rm %[1]s/%[2]s --old`",
			d.App, d.Name, cmp.Or(kept, v.From)),
	})
	return nil
}

// convertToPlain copies a volume back to its plain place on the writer's node, and only then drops it from the disk.
func (p *pass) convertToPlain(r Record, v Volume, app workload.App, d workload.Data) error {
	lock, err := p.places.TryLock(p.ctx, d.Key)
	if err != nil {
		return err
	}
	defer lock.Release()
	ctx := lock.Context()

	node := transfer.On(p.h, r.Writer)
	usage, err := node.Stat(ctx, transfer.Place{Path: r.Path(v)})
	if err != nil {
		return err
	}
	archive, w := io.Pipe()
	defer archive.Close()
	go func() {
		_ = w.CloseWithError(node.Export(ctx, transfer.Place{Path: r.Path(v)}, w))
	}()
	options := transfer.Options{Created: cmp.Or(v.Created, usage.Created)}
	if _, err := node.Import(ctx, transfer.PlaceOf(app, d), archive, options); err != nil {
		return failIfRefused(err, d)
	}
	if workload.IsOwnPath(app.Name, d.Path) {
		if err := transfer.CopyRecord(ctx, node, r.Path(v), node, d.Path); err != nil {
			return err
		}
	}
	if err := lock.SetCopied(r.Writer, d); err != nil {
		return err
	}

	facts := leavingFacts{
		hasSnapshots: slices.ContainsFunc(r.Nodes(), func(id string) bool { return p.Status(id, r.ID).Keeps }),
		hasKeptFiles: len(usage.Kept) > 0,
	}
	err = p.Edit(ctx, p.w, r.ID, func(now *Record) error {
		if now.Epoch != r.Epoch {
			return api.Unavailablef("its writer changed during the copy")
		}
		if len(now.Volumes) == 1 {
			facts.lastVolume = true
		}
		if !facts.mayDelete() { // the directory stays, under a name that no service mounts
			now.Volumes = append(now.Volumes, Volume{Key: r.App + "/" + v.Dir, Name: v.Dir, Dir: v.Dir})
			now.Volumes = slices.DeleteFunc(now.Volumes, func(other Volume) bool { return other.Key == v.Key })
		} else {
			now.drop(v)
		}
		return nil
	})

	switch {
	case err != nil:
		return err
	case !facts.mayDelete():
		p.h.Event(workload.Event{
			Kind: "VolumeConverted", Node: p.nameOf(r.Writer), App: r.App,
			Message: fmt.Sprintf("app %s: volume %[1]s/%s is no longer a protected volume; "+
				"its disk and history stay until you run `piccolo volume rm %[1]s/%[3]s`", r.App, v.Name, v.Dir),
		})
		return nil
	}
	return node.Remove(ctx, transfer.Place{Path: r.Path(v)})
}

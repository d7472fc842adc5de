package disk

import (
	"cmp"
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// progressEvery is the longest interval between two progress reports of a move.
	progressEvery = time.Second
	// cancelTimeout limits the write that calls off a move.
	cancelTimeout = 10 * time.Second
)

// groupOf returns the group whose disk is r.
func (s *Service) groupOf(r Record) (group, error) {
	for _, app := range s.h.Apps() {
		for _, g := range groups(app, []Record{r}) {
			if g.hasDisk(r) {
				return g, nil
			}
		}
	}
	return group{}, api.Conflictf("no service uses volume %s as a protected volume", r.label())
}

// ChooseMoveTarget returns the ID of the best node to move a disk to.
func (s *Service) ChooseMoveTarget(ctx context.Context, r Record) (string, error) {
	g, err := s.groupOf(r)
	if err != nil {
		return "", err
	}
	return s.chooseMoveTarget(ctx, g, r)
}

// chooseMoveTarget returns the best node for a disk's writer, preferring its copies.
func (s *Service) chooseMoveTarget(ctx context.Context, g group, r Record) (string, error) {
	for _, id := range s.candidates(g) {
		if c, _ := r.Copy(id); c.Current {
			return id, nil
		}
	}
	nodes, err := s.nodesForCopies(ctx, g, r, 1)
	if err != nil {
		return "", api.Conflictf("no other node can run the services of volume %s and hold its data", r.label())
	}
	return nodes[0], nil
}

// Move makes another node the writer of a disk, and returns that node. The services keep running until it has a current
// copy. If ctx ends first, the move is called off, unless the next leader continues it. Once the node is prepared, Move
// calls around, which must call its argument to move the disk.
func (s *Service) Move(
	ctx context.Context, r Record, ref string, around func(topology.Node, func() error) error,
) (to topology.Node, err error) {
	g, err := s.groupOf(r)
	if err == nil {
		to, err = s.h.Cluster.Node(ref)
	}

	restarting := cmp.Or(s.places.Restarting(r.Writer), s.places.Restarting(to.ID))
	switch info := s.Info(r); {
	case err != nil:
	case to.ID == r.Writer: // an interrupted attempt may have moved it
		return to, nil
	case to.ID == r.Target: // or have begun to
		return to, around(to, func() error { return s.move(ctx, r, to) })
	case restarting != nil:
		err = restarting
	case info.State != stateProtected && info.State != stateUnprotected:
		err = api.Conflictf("volume %s cannot move while it is %s", r.label(), info.State).
			WithHint("run `piccolo volume show %s`", r.label())
	case !slices.Contains(s.candidates(g), to.ID):
		err = api.Conflictf("node %s cannot run the services of volume %s", to.Name, r.label()).
			WithHint("the node must be Ready and satisfy the services' pin, constraints, platform and reservations")
	case !slices.Contains(r.Nodes(), to.ID):
		err = s.checkRoom(ctx, to.ID, r.footprint())
	}
	if err == nil {
		err = s.places.Prefetch(ctx, to.ID, r.Keys(), g.app)
	}
	if err != nil {
		return to, err
	}
	return to, around(to, func() error { return s.move(ctx, r, to) })
}

// move records the target of a move, and waits for the leader to complete it. After a failure it calls off the move,
// unless the target is already the successor.
func (s *Service) move(ctx context.Context, r Record, to topology.Node) error {
	err := s.Edit(ctx, operation.Writer(ctx), r.ID, func(r *Record) error {
		if r.Writer != to.ID { // the leader may just have completed an earlier attempt
			r.Target = to.ID
		}
		return nil
	})
	if err == nil {
		err = s.followMove(ctx, r.ID, to)
	}
	if err != nil && !operation.HandedOver(ctx) {
		added := !slices.Contains(r.Nodes(), to.ID)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
		defer cancel()
		_ = s.Edit(ctx, operation.Writer(ctx), r.ID, func(r *Record) error { // otherwise the leader completes the move
			if r.Target == to.ID && r.Successor == "" {
				r.CancelMove(added)
			}
			return nil
		})
	}
	return err
}

// followMove reports the progress of a move until the disk is mounted on its target.
func (s *Service) followMove(ctx context.Context, id string, to topology.Node) error {
	for ctx.Err() == nil {
		seen := s.records.Seen()
		row, _ := s.records.Get(id)
		r := row.Value
		status := s.Status(to.ID, id)
		progress := op.Progress{Text: "switching to " + to.Name}
		switch i := slices.Index(r.Nodes()[1:], to.ID); {
		case r.Writer == to.ID && r.Target == "":
			return nil
		case r.Target != to.ID || r.Deleted():
			if err := s.places.Restarting(to.ID); err != nil {
				return api.Unavailablef("the move was called off: %w", err)
			}
			return api.Unavailablef("the move was called off, because node %s was lost or another change interfered",
				to.Name)
		case status.Problem != "":
			return api.Unavailablef("cannot move to %s: %s", to.Name, status.Problem)
		case !r.Stopping && i >= 0:
			done := s.Measure(ctx, r).Copies[i].Progress * float64(r.Size)
			progress = op.Progress{Text: "copying to " + to.Name, Done: int64(done), Total: r.Size}
		}
		op.Report(ctx, progress)
		tick, cancel := context.WithTimeout(ctx, progressEvery)
		_ = s.records.Wait(tick, seen+1) // the timeout is expected
		cancel()
	}
	return context.Cause(ctx)
}

// Takeover describes what a takeover keeps and loses.
type Takeover struct {
	// Node is the name of the new writer, and Writer that of the old one.
	Node   string `json:"node"`
	Writer string `json:"writer"`
	// Written is the time of the last write that the copy has, by the old writer's clock. It is absent
	// if it is unknown.
	Written time.Time `json:"written,omitzero"`
}

// TakeOver makes a node the writer although it may lack acknowledged writes. With dryRun, it only describes that.
func (s *Service) TakeOver(ctx context.Context, r Record, to topology.Node, dryRun bool) (Takeover, error) {
	out := Takeover{Node: to.Name, Writer: s.nameOf(r.Writer)}
	if err := s.checkTakeover(r, to); err != nil {
		return out, err
	}
	a, err := s.ask(ctx, to.ID, question{ID: r.ID})
	out.Written = a.Live.Written
	if err != nil || dryRun {
		return out, err
	}
	return out, s.update(ctx, records.Writer{}, r.ID, func(r Record) (Record, error) {
		if err := s.checkTakeover(r, to); err != nil {
			return r, err
		}
		r = s.withNewestContents(r)
		r.Record = state.Takeover(r.Record, s.facts(r), to.ID)
		return r, nil
	})
}

// checkTakeover refuses a takeover while the writer is available, and one by a node without a usable image.
func (s *Service) checkTakeover(r Record, to topology.Node) error {
	if info := s.Info(r); info.State != StateBlocked && info.State != stateFailingOver {
		return api.Conflictf("volume %s needs no takeover: its writer %s is available", r.label(), info.Writer).
			WithHint("use `piccolo volume move`, which loses nothing")
	}
	if !canTakeOver(r, s.facts(r), to.ID) {
		return api.Conflictf("node %s is lost or has no complete copy of volume %s", to.Name, r.label()).
			WithHint("run `piccolo volume show %s` to list the copies", r.label())
	}
	return nil
}

// Remove deletes a volume that no service mounts, and the disk with its last volume.
func (s *Service) Remove(ctx context.Context, r Record, key string) error {
	v, _ := r.Volume(key)
	if s.inUse(r, v) || slices.ContainsFunc(s.places.All(), func(o place.Volume) bool { return o.Key == key }) {
		return api.Conflictf("volume %s/%s belongs to a service", r.App, v.Name).
			WithHint("use --old to delete only old copies, or remove the app first")
	}
	err := s.update(ctx, records.Writer{}, r.ID, func(r Record) (Record, error) {
		if r.Verified(s.clusterEpoch()) {
			return r.edit(func(r *Record) { r.drop(v) }), nil
		}
		r.drop(v) // a new Version could hide the nodes' records
		return r, nil
	}, store.ForRemoval())
	if err != nil || len(r.Volumes) == 1 { // the nodes delete the whole disk
		return err
	}
	return transfer.On(s.h, r.Writer).Remove(ctx, transfer.Place{Path: r.Path(v)})
}

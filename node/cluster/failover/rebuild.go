package failover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// dropStaleOrder drops the order to begin an epoch if this process did not give it,
// as after a power cut, and a master leads meanwhile in an epoch that is not older:
// obeyed now it would part the cluster. So would a store that was recreated before
// the stop, and may be in its place by now.
func (c *Controller) dropStaleOrder(ctx context.Context) error {
	if c.m.Begin == nil || c.m.Begin.Process == c.opts.Dir.Process() {
		return nil
	}
	for _, s := range c.askMasters(ctx, masterconn.Known(c.opts.Dir, c.m), workload.Standing{Epoch: c.m.Epoch}) {
		if !s.Quorum || c.m.Epoch.Newer(s.Epoch) {
			continue
		}
		told := fmt.Sprintf("the order to begin a new epoch (%s) was not obeyed: this master was stopped before it could be, and the master at %s leads in epoch %s by now", c.m.Begin.Reason, s.address, s.Epoch)
		c.logger.Warn("an order from before this start is dropped", "order", c.m.Begin.Reason, "leads", s.address)
		var err error
		c.m, err = c.opts.Dir.Change(func(m *datadir.Membership) {
			if m.Begin.From > 0 {
				m.Damage, m.Joining = told, true
			}
			m.Begin, m.Notice, m.Loss = nil, told, false
		})
		return err
	}
	return nil
}

// rebuildStore makes a new store from the best copy on this board, and an epoch with
// it. If that fails the node stays as it was, and says so.
func (c *Controller) rebuildStore(ctx context.Context) error {
	o, reason := c.StoreOptions(), c.m.Begin.Reason
	o.Join = nil
	remedy, err := store.FindRemedy(ctx, o.Dir, c.opts.Snapshots)
	if err == nil && remedy.Way == store.WayNone {
		err = errors.New("no copy of the data is left on this board: " + remedy.Lost)
	}
	var restored store.Restored
	var aside store.Quarantined
	before := *c.m.Begin
	if err == nil && before.From == 0 {
		_, err = c.opts.Dir.Change(func(m *datadir.Membership) { m.Begin.From, m.Begin.Lost = remedy.Revision, remedy.Lost })
	}
	if err == nil {
		remedy.From.MinRevision = config.RevisionAbove(max(c.m.Epoch.Known().Number, c.m.Begin.After.Number))
		if err = os.MkdirAll(o.Dir, 0o700); err == nil { // it may have been set aside before
			restored, aside, err = store.Replace(ctx, remedy.From, o, c.opts.Clock.Now())
		}
	}
	if errors.Is(err, store.ErrInUse) || err != nil && ctx.Err() != nil {
		return err // the next start does it
	}
	edit := func(m *datadir.Membership) { m.Begin = nil }
	if err != nil {
		c.logger.Error("no new epoch was begun; this master stays as it was", "error", err)
		c.failed = err.Error()
	} else {
		remedy.Revision = restored.From
		if remedy.Complete && restored.Behind != "" {
			remedy.Lost = fmt.Sprintf("what was written after revision %d (%s)", restored.From, restored.Behind)
		}
		if before.From > 0 { // the power went in the middle of this
			restored.From = min(restored.From, before.From)
			remedy.Revision, remedy.Lost = restored.From, before.Lost+"; "+remedy.Lost
		}
		c.logger.Warn("this master's store was recreated", "from", remedy.Way, "lost", remedy.Lost, "replayed", restored.Replayed, "records", restored.Records, "revision", restored.From, "aside", aside.Path, "trouble", aside.Trouble)
		edit = func(m *datadir.Membership) {
			m.BeginEpoch(m.Begin.After, restored.From, restored.Revision, reason, c.opts.Clock.Now())
			m.Notice, m.Loss = describeRebuild(m.Epoch, remedy, aside), true
			m.Audit, m.Begin, m.Damage, m.Joining, m.Peers = m.Begin.Audit, nil, "", false, nil
		}
	}
	c.m, err = c.opts.Dir.Change(edit)
	return err
}

// describeRebuild tells of a new epoch what it is made of.
func describeRebuild(e workload.Epoch, r store.Remedy, aside store.Quarantined) string {
	from := "its own database"
	if r.Way == store.WaySnapshot {
		from = "the snapshot of " + r.Taken.UTC().Format(time.DateTime+" UTC") + " and its log"
	}
	return fmt.Sprintf("this master's store was recreated from %s, up to revision %d; lost: %s; epoch %s has begun with it (%s); the files from before are in %s",
		from, r.Revision, r.Lost, e, e.Reason, aside.Path)
}

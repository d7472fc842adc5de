package failover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// dropStaleRequest discards a rebuild request left by an earlier process (for example, after a power failure) if
// another master now has a quorum in an epoch at least as new. Running the request would split the cluster. So would
// using a store that the earlier process may already have rebuilt.
func (c *Controller) dropStaleRequest(ctx context.Context) error {
	if c.m.Begin == nil || c.m.Begin.Process == c.opts.Dir.Process() {
		return nil
	}
	for _, s := range c.askMasters(ctx, masterconn.Known(c.opts.Dir, c.m), workload.Standing{Epoch: c.m.Epoch}) {
		if !s.Quorum || c.m.Epoch.Newer(s.Epoch) {
			continue
		}
		notice := fmt.Sprintf("the request to start a new epoch (%s) was discarded: "+
			"this master stopped before completing it, and the master at %s now leads epoch %s",
			c.m.Begin.Reason, s.address, s.Epoch)
		c.logger.Warn("discarding a stale request to start a new epoch", "order", c.m.Begin.Reason, "leads", s.address)
		var err error
		c.m, err = c.opts.Dir.Change(func(m *datadir.Membership) {
			if m.Begin.From > 0 {
				m.Damage = notice
				m.Joining = true
			}
			m.Begin = nil
			m.Notice = notice
			m.Loss = false
		})
		return err
	}
	return nil
}

// rebuildStore rebuilds the store from the best local copy and starts a new epoch. On failure it leaves the node
// unchanged and sets c.failed.
func (c *Controller) rebuildStore(ctx context.Context) error {
	o := c.StoreOptions()
	reason := c.m.Begin.Reason
	o.Join = nil
	remedy, err := store.FindRemedy(ctx, o.Dir, c.opts.Snapshots)
	if err == nil && remedy.Way == store.WayNone {
		err = errors.New("no copy of the data remains on this node; lost: " + remedy.Lost)
	}
	var restored store.Restored
	var aside store.Quarantined
	before := *c.m.Begin
	if err == nil && before.From == 0 {
		_, err = c.opts.Dir.Change(func(m *datadir.Membership) {
			m.Begin.From = remedy.Revision
			m.Begin.Lost = remedy.Lost
		})
	}
	if err == nil {
		remedy.From.MinRevision = RevisionAbove(max(c.m.Epoch.Known().Number, c.m.Begin.After.Number))
		if err = os.MkdirAll(o.Dir, 0o700); err == nil { // the directory may have been quarantined
			restored, aside, err = store.Replace(ctx, remedy.From, o, c.opts.Clock.Now())
		}
	}
	if errors.Is(err, store.ErrInUse) || err != nil && ctx.Err() != nil {
		return err // retried at the next start
	}
	edit := func(m *datadir.Membership) { m.Begin = nil }
	if err != nil {
		c.logger.Error("cannot start a new epoch; this master is unchanged", "error", err)
		c.failed = err.Error()
	} else {
		remedy.Revision = restored.From
		if remedy.Complete && restored.Behind != "" {
			remedy.Lost = fmt.Sprintf("changes after revision %d (%s)", restored.From, restored.Behind)
		}
		if before.From > 0 { // an earlier attempt was interrupted
			restored.From = min(restored.From, before.From)
			remedy.Revision = restored.From
			remedy.Lost = before.Lost + "; " + remedy.Lost
		}
		c.logger.Warn("this master's store was recreated",
			"from", remedy.Way, "lost", remedy.Lost, "replayed", restored.Replayed,
			"records", restored.Records, "revision", restored.From, "aside", aside.Path, "trouble", aside.Trouble)
		edit = func(m *datadir.Membership) {
			m.BeginEpoch(m.Begin.After, restored.From, restored.Revision, reason, c.opts.Clock.Now())
			m.Notice = describeRebuild(m.Epoch, remedy, aside)
			m.Loss = true
			m.Audit = m.Begin.Audit
			m.Begin = nil
			m.Damage = ""
			m.Joining = false
			m.Peers = nil
		}
	}
	c.m, err = c.opts.Dir.Change(edit)
	return err
}

// describeRebuild describes the data that a new epoch was built from.
func describeRebuild(e workload.Epoch, r store.Remedy, aside store.Quarantined) string {
	from := "its own database"
	if r.Way == store.WaySnapshot {
		from = "the snapshot of " + r.Taken.UTC().Format(time.DateTime+" UTC") + " and its log"
	}
	return fmt.Sprintf("this master's store was recreated from %s, up to revision %d; lost: %s; "+
		"epoch %s has started (%s); the old files are in %s",
		from, r.Revision, r.Lost, e, e.Reason, aside.Path)
}

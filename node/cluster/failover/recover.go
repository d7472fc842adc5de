package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Outlook describes what Recover would do and which risks this node cannot assess. It returns a conflict error if
// recovery is refused.
func (c *Controller) Outlook(ctx context.Context) (api.RecoveryOutlook, error) {
	m, err := c.opts.Dir.Membership()
	if err != nil {
		return api.RecoveryOutlook{}, err
	}
	out := api.RecoveryOutlook{Node: m.Name, Epoch: m.Epoch.Known().Number + 1, Lost: c.lostMasters()}
	if m.Role != topology.RoleMaster {
		return out, api.Conflictf("recover: this node is a sub and has no copy of the store").
			WithHint("run it on a surviving master; if there is none, restore a backup on a new board")
	}
	if m.Begin != nil {
		return out, api.Conflictf("recover: this node is already starting a new epoch")
	}
	majority := make(chan bool, 1)
	// Concurrent, because both calls may time out.
	go func() { majority <- c.rejoin == nil && c.master.Quorum(ctx) == nil }()
	answers := c.askMasters(ctx, c.reachable(), workload.Standing{Epoch: m.Epoch})
	f := c.facts(answers)
	f.Epoch = m.Epoch
	f.Majority = <-majority
	if f.Away {
		err = c.outlookWithoutStore(ctx, &f, &out)
	} else {
		err = c.outlookOfStore(ctx, &f, &out)
	}
	if err != nil {
		return out, err
	}
	if no := f.RecoveryRefusal(); no.Reason != "" {
		return out, api.Conflictf("recover: %s", no.Reason).WithHint("%s", no.Hint)
	}
	out.Warnings = append(out.Warnings, newer(answers, out.Revision)...)
	out.Warnings = append(out.Warnings, unknown(out)...)
	return out, nil
}

// outlookOfStore adds the data that the running store would carry into a new epoch.
func (c *Controller) outlookOfStore(ctx context.Context, f *Facts, out *api.RecoveryOutlook) error {
	after, otherEpoch := c.newerEpochElsewhere()
	if after.Newer(f.Epoch) {
		out.Epoch = after.Number + 1
		warning := fmt.Sprintf("epoch %s began on another master (%s): all changes made in that epoch will be lost",
			after, after.Reason)
		out.Warnings = append(out.Warnings, warning)
	}
	f.Disputed = c.health.conflict() != "" || otherEpoch != ""
	if out.Revision, out.RevisionAt = c.health.newest(); out.Revision == 0 { // not sampled yet
		out.Revision, _ = c.member.Revision(ctx)
	}
	if out.Revision <= 1 && f.RecoveryRefusal().Reason == "" { // the store is empty
		if err := c.outlookOfSnapshot(ctx, out); err != nil {
			return err
		}
	}
	if c.partial() {
		warning := "this master was still replicating when it lost the other masters: some data may be missing, " +
			"and a backup may be more complete (run `piccolo backup ls` on the subs)"
		out.Warnings = append(out.Warnings, warning)
	}
	return nil
}

// outlookOfSnapshot adds the snapshot that recovery would use while the store is empty. A rejoining master starts with
// an empty store but keeps its snapshots.
func (c *Controller) outlookOfSnapshot(ctx context.Context, out *api.RecoveryOutlook) error {
	left, err := c.opts.Snapshots.Newest(ctx)
	if errors.Is(err, store.ErrNotFound) {
		return api.Conflictf("recover: this master has not received any data yet").
			WithHint("bring back a lost master, or run it on another surviving master; " +
				"if there is none, restore a backup on a new board")
	}
	if err != nil {
		return err
	}
	out.Revision = left.Revision
	out.RevisionAt = left.Time
	warning := fmt.Sprintf("this master's store has not received any data yet: recovery will use its snapshot of %s, "+
		"and everything after revision %d will be lost", left.Time.UTC().Format(time.DateTime+" UTC"), left.Revision)
	out.Warnings = append(out.Warnings, warning)
	return nil
}

// outlookWithoutStore adds the data that remains on the disk of a master that is not using its store.
func (c *Controller) outlookWithoutStore(ctx context.Context, f *Facts, out *api.RecoveryOutlook) error {
	remedy, err := store.FindRemedy(ctx, c.opts.Dir.Join(datadir.EtcdDir), c.opts.Snapshots)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil { // not fatal: local data is not needed if other masters have a quorum
		f.Left.Lost = err.Error()
		return nil
	}
	f.Left = c.leftOf(remedy)
	out.Revision = remedy.Revision
	out.RevisionAt = remedy.Taken
	warning := fmt.Sprintf("this node is not using its store: %s; recovery will use its %s; lost: %s",
		c.rejoin.reason, remedy.Way, remedy.Lost)
	out.Warnings = append(out.Warnings, warning)
	return nil
}

// newer returns a warning for each master that is ahead of revision.
func newer(answers []masterStatus, revision int64) []string {
	var out []string
	for _, s := range answers {
		if s.Revision > revision {
			warning := fmt.Sprintf("the master at %s is reachable and has a newer revision (%d): "+
				"recover there to lose less data", s.address, s.Revision)
			out = append(out, warning)
		}
	}
	return out
}

// unknown returns warnings about the lost masters, whose state this node cannot know.
func unknown(o api.RecoveryOutlook) []string {
	var out []string
	for _, m := range o.Lost {
		since := "since this node started"
		if !m.HeardAt.IsZero() {
			since = "since " + m.HeardAt.UTC().Format(time.DateTime+" UTC")
		}
		warning := fmt.Sprintf("%s (%s) has not responded %s: any changes it has accepted since then will be lost, "+
			"including future ones if it is still running but unreachable", m.Name, m.Address, since)
		out = append(out, warning)
	}
	if len(o.Lost) > 0 {
		out = append(out, "if a lost master returns, it steps down, moves its data aside, "+
			"and follows this node as a standby")
	}
	return out
}

// Recover requests a new epoch and restarts the node's components to start it. The audit entry is written to the new
// store, because the current one cannot save it.
func (c *Controller) Recover(ctx context.Context, asked auth.AuditEntry) (api.RecoveryOutlook, error) {
	out, err := c.Outlook(ctx)
	if err != nil {
		return out, err
	}
	return out, c.requestEpoch(fmt.Sprintf("recovered on %s by an administrator", out.Node), &asked)
}

// requestEpoch saves the request for a new epoch and restarts the components to carry it out.
func (c *Controller) requestEpoch(reason string, asked *auth.AuditEntry) error {
	after, _ := c.newerEpochElsewhere()
	if _, err := c.opts.Dir.Change(func(m *datadir.Membership) {
		m.Begin = &datadir.Begin{Reason: reason, Process: c.opts.Dir.Process(), After: after, Audit: asked}
	}); err != nil {
		return err
	}
	c.logger.Warn("starting a new epoch", "reason", reason)
	wake.Up(c.restart)
	return nil
}

// ReportStoreEvents reports once what happened to this master's store. It also raises an alert if data may have been
// lost.
func (c *Controller) ReportStoreEvents(ctx context.Context) {
	if c.m.Audit != nil {
		c.master.Record(*c.m.Audit)
		if _, err := c.opts.Dir.Change(func(m *datadir.Membership) { m.Audit = nil }); err != nil {
			c.logger.Warn("cannot clear the pending audit entry; it will be recorded again at the next start",
				"error", err)
		}
	}
	if c.m.Notice == "" {
		return
	}
	c.logger.Warn("this master's store is available again", "what", c.m.Notice)
	c.opts.Node.Log("StoreBack", workload.SeverityWarning, c.m.Notice)
	if c.m.Loss { // even if no data is missing: the SD card may be failing
		if err := c.master.StoreBack(ctx, c.m.Notice); err != nil {
			c.logger.Warn("cannot save the alert", "error", err)
			return // retried at the next start
		}
	}
	if _, err := c.opts.Dir.Change(func(m *datadir.Membership) { m.Notice, m.Loss = "", false }); err != nil {
		c.logger.Warn("cannot clear the store notice; it will be reported again at the next start", "error", err)
	}
}

// TakeOver makes this standby the active master, after the active master has reported losing data that the standby has.
func (c *Controller) TakeOver(from string) {
	why := fmt.Sprintf("%s lost its data, and %s had a newer copy", from, c.m.Name)
	if err := c.requestEpoch(why, nil); err != nil {
		c.logger.Error("cannot take over from the active master", "from", from, "error", err)
	}
}

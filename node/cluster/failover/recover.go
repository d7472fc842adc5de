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

// Outlook says what Recover would do and what nobody here can know. It is a
// Conflict if that is refused.
func (c *Controller) Outlook(ctx context.Context) (api.RecoveryOutlook, error) {
	m, err := c.opts.Dir.Membership()
	if err != nil {
		return api.RecoveryOutlook{}, err
	}
	out := api.RecoveryOutlook{Node: m.Name, Epoch: m.Epoch.Known().Number + 1, Lost: c.lostMasters()}
	if m.Role != topology.RoleMaster {
		return out, api.Conflictf("recover: this node is a sub, and has nothing of the store").
			WithHint("run it on a master that is left; if none is, restore a backup on a new board")
	}
	if m.Begin != nil {
		return out, api.Conflictf("recover: a new epoch is being begun here already")
	}
	majority := make(chan bool, 1)
	go func() { majority <- c.rejoin == nil && c.master.Quorum(ctx) == nil }() // each takes its time where nobody answers
	answers := c.askMasters(ctx, c.reachable(), workload.Standing{Epoch: m.Epoch})
	f := c.facts(answers)
	f.Epoch, f.Majority = m.Epoch, <-majority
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

// outlookOfStore adds what the store of this master would bring into a new epoch.
func (c *Controller) outlookOfStore(ctx context.Context, f *Facts, out *api.RecoveryOutlook) error {
	after, otherEpoch := c.newerEpochElsewhere()
	if after.Newer(f.Epoch) {
		out.Epoch = after.Number + 1
		out.Warnings = append(out.Warnings, fmt.Sprintf("epoch %s has begun elsewhere (%s): all that was changed in it is lost", after, after.Reason))
	}
	f.Disputed = c.health.rivalry() != "" || otherEpoch != ""
	if out.Revision, out.RevisionAt = c.health.newest(); out.Revision == 0 { // nobody has looked yet
		out.Revision, _ = c.member.Revision(ctx)
	}
	if out.Revision <= 1 && f.RecoveryRefusal().Reason == "" { // an empty store's
		if err := c.outlookOfSnapshot(ctx, out); err != nil {
			return err
		}
	}
	if c.partial() {
		out.Warnings = append(out.Warnings, "this master was still fetching the data when it lost the others: a part of them may be missing, and a backup may have more (`piccolo backup ls` on the subs)")
	}
	return nil
}

// outlookOfSnapshot adds what this master would take while its store is still empty: one that comes back follows
// with a new one, and keeps its snapshots.
func (c *Controller) outlookOfSnapshot(ctx context.Context, out *api.RecoveryOutlook) error {
	left, err := c.opts.Snapshots.Newest(ctx)
	if errors.Is(err, store.ErrNotFound) {
		return api.Conflictf("recover: nothing of the data has reached this master yet").
			WithHint("bring a lost master back, or run it on another one that is left; if none is, restore a backup on a new board")
	}
	if err != nil {
		return err
	}
	out.Revision, out.RevisionAt = left.Revision, left.Time
	out.Warnings = append(out.Warnings, fmt.Sprintf("nothing of the data has reached this master's store yet: what is taken is its snapshot of %s, and everything after revision %d is lost", left.Time.UTC().Format(time.DateTime+" UTC"), left.Revision))
	return nil
}

// outlookWithoutStore adds what is left on the disk of a master that does not use its store.
func (c *Controller) outlookWithoutStore(ctx context.Context, f *Facts, out *api.RecoveryOutlook) error {
	remedy, err := store.FindRemedy(ctx, c.opts.Dir.Join(datadir.EtcdDir), c.opts.Snapshots)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil { // other masters may lead, and then nothing of it is needed
		f.Left.Lost = err.Error()
		return nil
	}
	f.Left = c.leftOf(remedy)
	out.Revision, out.RevisionAt = remedy.Revision, remedy.Taken
	out.Warnings = append(out.Warnings, fmt.Sprintf("this node does not use its store: %s; what is taken is the %s, lost is: %s", c.rejoin.reason, remedy.Way, remedy.Lost))
	return nil
}

// newer warns of masters that know more than revision.
func newer(answers []masterStatus, revision int64) []string {
	var out []string
	for _, s := range answers {
		if s.Revision > revision {
			out = append(out, fmt.Sprintf("the master at %s answers and has a newer revision, %d: recover there loses less", s.address, s.Revision))
		}
	}
	return out
}

// unknown says what this node cannot know.
func unknown(o api.RecoveryOutlook) []string {
	var out []string
	for _, m := range o.Lost {
		since := "since this node has started"
		if !m.HeardAt.IsZero() {
			since = "since " + m.HeardAt.UTC().Format(time.DateTime+" UTC")
		}
		out = append(out, fmt.Sprintf("%s (%s) was not heard %s: what it has acknowledged after that is lost, and so is what it still acknowledges if it runs and only cannot be reached from here", m.Name, m.Address, since))
	}
	if len(o.Lost) > 0 {
		out = append(out, "a master that comes back is recognised: it leads no longer, sets its data aside, and follows this node as a standby")
	}
	return out
}

// Recover orders this node to begin a new epoch; its parts restart for that.
// The store of now would not keep who has asked for it: the new one does.
func (c *Controller) Recover(ctx context.Context, asked auth.AuditEntry) (api.RecoveryOutlook, error) {
	out, err := c.Outlook(ctx)
	if err != nil {
		return out, err
	}
	return out, c.orderEpoch(fmt.Sprintf("recovered on %s by an administrator", out.Node), &asked)
}

// orderEpoch puts the order on the disk, and starts the parts again to obey it.
func (c *Controller) orderEpoch(reason string, asked *auth.AuditEntry) error {
	after, _ := c.newerEpochElsewhere()
	if _, err := c.opts.Dir.Change(func(m *datadir.Membership) {
		m.Begin = &datadir.Begin{Reason: reason, Process: c.opts.Dir.Process(), After: after, Audit: asked}
	}); err != nil {
		return err
	}
	c.logger.Warn("this node begins a new epoch of the cluster's history", "reason", reason)
	wake.Up(c.restart)
	return nil
}

// ReportStoreEvents says once what has happened to this master's store. Where data may
// be lost, an alert says so too.
func (c *Controller) ReportStoreEvents(ctx context.Context) {
	if c.m.Audit != nil {
		c.master.Record(*c.m.Audit)
		if _, err := c.opts.Dir.Change(func(m *datadir.Membership) { m.Audit = nil }); err != nil {
			c.logger.Warn("the order of a new epoch is told again after the next start", "error", err)
		}
	}
	if c.m.Notice == "" {
		return
	}
	c.logger.Warn("this master's store is back", "what", c.m.Notice)
	c.opts.Node.Log("StoreBack", c.m.Notice)
	if c.m.Loss { // also if nothing is missing: the card may be dying
		if err := c.master.StoreBack(ctx, c.m.Notice); err != nil {
			c.logger.Warn("alert not kept", "error", err)
			return // the next start tells again
		}
	}
	if _, err := c.opts.Dir.Change(func(m *datadir.Membership) { m.Notice, m.Loss = "", false }); err != nil {
		c.logger.Warn("what was told is told again after the next start", "error", err)
	}
}

// TakeOver makes this standby the master: the active one has lost what is known
// here, and has said so itself.
func (c *Controller) TakeOver(from string) {
	if err := c.orderEpoch(fmt.Sprintf("%s has lost its data, and %s knew more than was left there", from, c.m.Name), nil); err != nil {
		c.logger.Error("the place of the active master is not taken", "from", from, "error", err)
	}
}

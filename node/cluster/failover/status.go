package failover

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// majorityEvery is how often a master checks the quorum.
const majorityEvery = 2 * time.Second

// health tracks this master's quorum, latest revision and disk state.
type health struct {
	mu sync.Mutex
	// lost is when the quorum was lost, or zero. misses counts consecutive failed checks.
	lost   time.Time
	misses int
	// revision is the latest local revision, and revisionAt is when it was received.
	revision   int64
	revisionAt time.Time
	rival      string
	// fullSince is when the disk became too full for writes, or zero.
	fullSince time.Time
}

// setConflict records a conflicting epoch with the same number. An empty text clears it.
func (m *health) setConflict(text string, logger *slog.Logger) {
	m.mu.Lock()
	isNew := text != m.rival
	m.rival = text
	m.mu.Unlock()
	if isNew && text != "" {
		logger.Error("split brain: two masters lead conflicting epochs", "other", text)
	}
}

func (m *health) conflict() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rival
}

// missing returns when the quorum was lost, or nil if there is a quorum.
func (m *health) missing() *time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lost.IsZero() {
		return nil
	}
	return new(m.lost)
}

// newest returns the latest local revision and when it was received.
func (m *health) newest() (revision int64, at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.revision, m.revisionAt
}

func (m *health) setNewest(revision int64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.revisionAt.IsZero() || m.revision != 0 && revision != m.revision {
		m.revisionAt = now
	}
	m.revision = revision
}

// missesLogged is the number of failed checks after which the quorum counts as lost. A single check can fail during an
// election.
const missesLogged = 2

// update records the result of a check and reports whether the quorum was just lost or regained.
func (m *health) update(found bool, now time.Time) (lost, back bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if found {
		back = !m.lost.IsZero()
		m.lost = time.Time{}
		m.misses = 0
		return false, back
	}
	m.misses++
	lost = m.misses == missesLogged
	if lost {
		m.lost = now
	}
	return lost, false
}

// checkMajority reports whether the quorum is missing. It sends a request only if there was no recent Raft contact.
func (c *Controller) checkMajority(ctx context.Context) bool {
	if revision, err := c.member.Revision(ctx); err == nil {
		c.health.setNewest(revision, c.opts.Clock.Now())
	}
	c.DiskFullSince()
	began := c.opts.Clock.Now()
	var err error
	if time.Since(c.member.Contact()) > majorityEvery {
		err = c.master.Quorum(ctx)
	}
	if ctx.Err() != nil {
		return false
	}
	lost, back := c.health.update(err == nil, began)
	switch alone := (lost || back) && api.OneMaster(c.m.ID, c.opts.Node.View().Nodes); {
	case lost && alone:
		c.logger.Warn("the master's store is not responding: changes are not possible", "error", err)
		c.opts.Node.Log("MajorityLost", workload.SeverityError,
			"the master's store is not responding: changes are not possible")
	case back && alone:
		c.logger.Info("the master's store is responding again")
		c.opts.Node.Log("MajorityBack", workload.SeverityInfo, "the master's store is responding again")
	case lost:
		c.logger.Warn("the masters have no quorum: changes are not possible", "error", err)
		c.opts.Node.Log("MajorityLost", workload.SeverityError, "the masters have no quorum: changes are not possible")
	case back:
		c.logger.Info("the masters have a quorum again")
		c.opts.Node.Log("MajorityBack", workload.SeverityInfo, "the masters have a quorum again")
	}
	return err != nil
}

// lostMasters returns the masters that are not responding, each with the time of last contact.
func (c *Controller) lostMasters() []api.LostMaster {
	out := []api.LostMaster{}
	for _, n := range c.opts.Node.View().Nodes {
		if n.Role != topology.RoleMaster ||
			n.ID == c.m.ID ||
			n.Status == topology.StatusPending ||
			n.Status == topology.StatusTerminating {
			continue
		}
		if at, now := c.opts.Node.LastHeard(n.ID); !now {
			out = append(out, api.LostMaster{Name: n.Name, Address: n.IP, HeardAt: at})
		}
	}
	return out
}

// Status returns the status of this master's store, or nil on a sub.
func (c *Controller) Status() *api.StoreStatus {
	if c.m.Role != topology.RoleMaster {
		return nil
	}
	if c.rejoin != nil {
		return &api.StoreStatus{
			State:  api.StoreAway,
			Since:  &c.rejoin.since,
			Reason: joined(c.failed, c.rejoin.describe()),
		}
	}
	_, newer := c.newerEpochElsewhere()
	s := &api.StoreStatus{State: api.StoreServing, Reason: joined(c.failed, c.health.conflict(), newer)}
	s.Since = c.health.missing()
	if s.Since == nil && !c.Live() {
		s.Since = &c.started
	}
	if s.Since != nil {
		s.State = api.StoreNoMajority
		s.Partial = c.partial()
		s.Reason = joined(c.failed, c.whyNoMajority())
	}
	return s
}

// partial reports whether this master was still replicating at its last contact with the cluster. It checks the store
// first, which may be newer than the agent's view.
func (c *Controller) partial() bool {
	for _, nodes := range [][]topology.Node{c.master.Nodes(), c.opts.Node.View().Nodes} {
		if i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == c.m.ID }); i >= 0 {
			return nodes[i].Seat == topology.SeatJoining
		}
	}
	return false
}

func (c *Controller) whyNoMajority() string {
	if api.OneMaster(c.m.ID, c.opts.Node.View().Nodes) {
		return "The master's store is not responding, so changes are not possible"
	}
	var who []string
	for _, m := range c.lostMasters() {
		when := "not seen since this node started"
		if !m.HeardAt.IsZero() {
			when = "last seen at " + m.HeardAt.UTC().Format(time.DateTime+" UTC")
		}
		who = append(who, fmt.Sprintf("%s (%s, %s)", m.Name, m.Address, when))
	}
	text := "The masters have no quorum, so changes are not possible"
	if len(who) > 0 {
		text += "; lost: " + strings.Join(who, ", ")
	}
	return text
}

func joined(texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(t string) bool { return t == "" }), "; ")
}

// DiskFullSince returns when the disk became too full for writes, or zero if it has space.
func (c *Controller) DiskFullSince() time.Time {
	return c.health.recordFull(c.diskFull() != "", c.opts.Clock.Now())
}

func (m *health) recordFull(full bool, now time.Time) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case !full:
		m.fullSince = time.Time{}
	case m.fullSince.IsZero():
		m.fullSince = now
	}
	return m.fullSince
}

// Live reports whether the control plane has loaded its state.
func (c *Controller) Live() bool { return isClosed(c.master.Ready()) }

// NoMajoritySince returns when the quorum was lost, or nil if there is a quorum.
func (c *Controller) NoMajoritySince() *time.Time { return c.health.missing() }

// newestLog returns when the store's write-ahead log was last modified, or zero if there is none.
func newestLog(dir string) (at time.Time) {
	logs, _ := filepath.Glob(filepath.Join(dir, "member", "wal", "*.wal"))
	for _, path := range logs {
		if info, err := os.Stat(path); err == nil && info.ModTime().After(at) {
			at = info.ModTime()
		}
	}
	return at
}

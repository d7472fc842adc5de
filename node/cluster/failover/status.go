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
	"piccolo.io/piccolo/topology"
)

// majorityEvery is how often a master looks whether a majority answers.
const majorityEvery = 2 * time.Second

// health is whether enough masters answer this one, and what it knows since
// when.
type health struct {
	mu sync.Mutex
	// lost is since when no majority answers, zero while one does. misses counts the
	// looks in vain.
	lost   time.Time
	misses int
	// revision of the newest write here, and when it was received.
	revision   int64
	revisionAt time.Time
	rival      string
	// crowded is since when the disk has no space for a write, zero while it has.
	crowded time.Time
}

// began notes what the files say of an earlier run.
func (m *health) began(dir string) { m.revisionAt = newestLog(dir) }

// setRivals notes another history of the same number, or that there is none.
func (m *health) setRivals(text string, logger *slog.Logger) {
	m.mu.Lock()
	news := text != m.rival
	m.rival = text
	m.mu.Unlock()
	if news && text != "" {
		logger.Error("two masters lead two histories of this cluster", "other", text)
	}
}

func (m *health) rivalry() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rival
}

// missing is since when no majority answers; nil while one does.
func (m *health) missing() *time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lost.IsZero() {
		return nil
	}
	at := m.lost
	return &at
}

// newest is the newest write that this master knows, and when it came.
func (m *health) newest() (revision int64, at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.revision, m.revisionAt
}

// setNewest notes the newest revision.
func (m *health) setNewest(revision int64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.revisionAt.IsZero() || m.revision != 0 && revision != m.revision {
		m.revisionAt = now
	}
	m.revision = revision
}

// missesTold is after how many looks in vain the majority counts as lost: one
// can fall into an election.
const missesTold = 2

// update takes the outcome of one look, and reports whether the majority was just
// lost or is back.
func (m *health) update(found bool, now time.Time) (lost, back bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if found {
		back = !m.lost.IsZero()
		m.lost, m.misses = time.Time{}, 0
		return false, back
	}
	m.misses++
	lost = m.misses == missesTold
	if lost {
		m.lost = now
	}
	return lost, false
}

// checkMajority reports whether no majority answers. It asks only where raft's own
// heartbeats do not tell.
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
	switch {
	case lost:
		c.logger.Warn("no majority of the masters answers: nothing can be changed", "error", err)
		c.opts.Node.Log("MajorityLost", "no majority of the masters answers: nothing can be changed")
	case back:
		c.logger.Info("a majority of the masters answers again")
		c.opts.Node.Log("MajorityBack", "a majority of the masters answers again")
	}
	return err != nil
}

// lostMasters are the other masters, with when this one has heard them last, if
// it does not hear them now.
func (c *Controller) lostMasters() []api.LostMaster {
	out := []api.LostMaster{}
	for _, n := range c.opts.Node.View().Nodes {
		if n.Role != topology.RoleMaster || n.ID == c.m.ID || n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		if at, now := c.opts.Node.LastHeard(n.ID); !now {
			out = append(out, api.LostMaster{Name: n.Name, Address: n.IP, HeardAt: at})
		}
	}
	return out
}

// Status is how this master stands with its store; nil on a sub.
func (c *Controller) Status() *api.StoreStatus {
	if c.m.Role != topology.RoleMaster {
		return nil
	}
	if c.rejoin != nil {
		return &api.StoreStatus{State: api.StoreAway, Since: &c.rejoin.since, Reason: joined(c.failed, c.rejoin.describe())}
	}
	_, newer := c.newerEpochElsewhere()
	s := &api.StoreStatus{State: api.StoreServing, Reason: joined(c.failed, c.health.rivalry(), newer)}
	s.Since = c.health.missing()
	if s.Since == nil && !c.Live() {
		s.Since = &c.started
	}
	if s.Since != nil {
		s.State, s.Partial = api.StoreNoMajority, c.partial()
		s.Reason = joined(c.failed, c.whyNoMajority())
	}
	return s
}

// partial reports whether this master was still fetching the data when it heard of
// the cluster last. What the store has of it may be newer than what the agent was told.
func (c *Controller) partial() bool {
	for _, nodes := range [][]topology.Node{c.master.Nodes(), c.opts.Node.View().Nodes} {
		if i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == c.m.ID }); i >= 0 {
			return nodes[i].Seat == topology.SeatJoining
		}
	}
	return false
}

func (c *Controller) whyNoMajority() string {
	lost := c.lostMasters()
	var who []string
	for _, m := range lost {
		when := "not heard since this node has started"
		if !m.HeardAt.IsZero() {
			when = "last heard at " + m.HeardAt.UTC().Format(time.DateTime+" UTC")
		}
		who = append(who, fmt.Sprintf("%s (%s, %s)", m.Name, m.Address, when))
	}
	text := "No majority of the masters answers, so nothing can be changed"
	if len(who) > 0 {
		text += "; lost: " + strings.Join(who, ", ")
	}
	return text
}

func joined(texts ...string) string {
	var out []string
	for _, t := range texts {
		if t != "" {
			out = append(out, t)
		}
	}
	return strings.Join(out, "; ")
}

// DiskFullSince is since when this master's disk has no space for a write, zero while it has.
func (c *Controller) DiskFullSince() time.Time {
	return c.health.room(c.diskFull() != "", c.opts.Clock.Now())
}

func (m *health) room(full bool, now time.Time) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case !full:
		m.crowded = time.Time{}
	case m.crowded.IsZero():
		m.crowded = now
	}
	return m.crowded
}

// Live reports whether this master's control plane has been filled.
func (c *Controller) Live() bool { return isClosed(c.master.Ready()) }

// NoMajoritySince is since when no majority of the masters answers, nil while one does.
func (c *Controller) NoMajoritySince() *time.Time { return c.health.missing() }

// newestLog is when the store's log was written to last, zero if it is not there.
func newestLog(dir string) (at time.Time) {
	logs, _ := filepath.Glob(filepath.Join(dir, "member", "wal", "*.wal"))
	for _, path := range logs {
		if info, err := os.Stat(path); err == nil && info.ModTime().After(at) {
			at = info.ModTime()
		}
	}
	return at
}

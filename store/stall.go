package store

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// maxStall is how long a disk may block before it counts as failed. A healthy SD card can pause for five seconds while
// it erases blocks.
const maxStall = 6 * time.Second

// lastTickOf returns a function that reports when etcd's Raft loop last ticked.
func lastTickOf(s *etcdserver.EtcdServer) (func() time.Time, error) {
	mu, noLock := hidden[*sync.RWMutex](s, "tickMu")
	at, noTime := hiddenField[time.Time](s, "latestTickTs")
	return func() time.Time {
		mu.RLock()
		defer mu.RUnlock()
		return *at
	}, errors.Join(noLock, noTime)
}

// bridgeStalls keeps the term alive while etcd's Raft loop, which also sends the heartbeats, waits for the disk. Unlike
// a longer election timeout, it does not delay the replacement of a dead or disconnected leader.
func (m *Member) bridgeStalls() {
	late := m.opts.Heartbeat * electionTicks / 2
	for m.life.Err() == nil {
		v, changed := m.leads.get()
		var next <-chan time.Time
		if v.leads() && !v.lone {
			blocked := time.Since(m.lastTick())
			if blocked >= late && blocked < maxStall {
				m.transport.Send(keepalives(m.node.Status()))
			}
			next = time.After(max(late-blocked, m.opts.Heartbeat/2))
		}
		select {
		case <-next:
		case <-changed:
		case <-m.life.Done():
		}
	}
}

// keepalives returns a leader's heartbeats, or a follower's response. They carry no commit index and confirm no read,
// so they are safe whatever has reached the disk.
func keepalives(s raft.Status) (out []*raftpb.Message) {
	add := func(kind raftpb.MessageType, to uint64) {
		if to != s.ID && to != raft.None {
			out = append(out, &raftpb.Message{Type: kind.Enum(), From: new(s.ID), To: new(to), Term: new(s.GetTerm())})
		}
	}
	add(raftpb.MsgHeartbeatResp, s.Lead)
	for id := range s.Progress { // empty on a follower
		add(raftpb.MsgHeartbeat, id)
	}
	return out
}

// hasLeader reports whether v has a leader that is believed to be alive. A learner can judge only by its connection.
func (m *Member) hasLeader(v leaderView) bool {
	return v.leads() || v.id != raft.None && !m.transport.ActiveSince(types.ID(v.id)).IsZero()
}

// slowElection is how long an election may take among busy members.
const slowElection = 4 * time.Second

// WithTimeout is like context.WithTimeout, for work that needs a quorum. While there is a leader, or one was lost so
// recently that an election may be under way, the quorum may only be slow, so the timeout is extended by up to 6 s. It
// is not extended if Options.RequestTimeout is set.
func (m *Member) WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	longest, release := context.WithTimeout(parent, timeout+m.extension)
	early, cancel := context.WithCancelCause(longest)
	timer := time.AfterFunc(timeout, func() {
		for early.Err() == nil {
			v, changed := m.leads.get()
			var noQuorum <-chan time.Time
			if !m.hasLeader(v) {
				noQuorum = time.After(time.Until(m.leads.lastLed().Add(slowElection)))
			}
			select {
			case <-changed:
			case <-early.Done():
			case <-noQuorum:
				cancel(context.DeadlineExceeded)
			}
		}
	})
	return expiring{Context: longest, early: early}, func() { timer.Stop(); release() }
}

// expiring is a context that can time out before its deadline. Its values bypass early, or derived contexts would
// attach to early directly and report a cancellation.
type expiring struct {
	context.Context
	early context.Context
}

// Done implements context.Context.
func (c expiring) Done() <-chan struct{} { return c.early.Done() }

// Err implements context.Context.
func (c expiring) Err() error {
	err := c.early.Err()
	if err != nil && errors.Is(context.Cause(c.early), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// AfterFunc saves each derived context a goroutine.
func (c expiring) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.early, f) }

package store

import (
	"cmp"
	"time"

	"github.com/cenkalti/backoff/v7"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
)

const (
	// leaderlessTimeouts is the number of election timeouts without a leader after which connections are considered
	// dead. An election takes one or two. It is also the minimum time that a new connection is given.
	leaderlessTimeouts = 4
	// maxReconnectPause is the maximum delay between reconnection attempts. Each costs two TLS handshakes per member.
	maxReconnectPause = time.Minute
)

func (m *Member) reconnectGrace() time.Duration {
	return leaderlessTimeouts * electionTicks * m.opts.Heartbeat
}

// attempt is a reconnection to a member that was just verified. It is not interrupted during its grace period;
// otherwise busy nodes would keep aborting each other's handshakes and never elect a leader.
type attempt struct {
	began time.Time
	grace time.Duration
}

func (a attempt) pending() bool { return time.Since(a.began) < a.grace }

// next returns a new attempt. If it follows a closely, the grace period was too short and is doubled.
func (a attempt) next(least time.Duration) attempt {
	if time.Since(a.began) > 4*a.grace {
		return attempt{began: time.Now(), grace: least}
	}
	return attempt{began: time.Now(), grace: min(2*a.grace, maxReconnectPause)}
}

// Reconnect signals that the network may be back after an outage. A member without a leader then immediately reconnects
// to all peers, as does a learner, which cannot detect a missing leader. Reconnect does not block.
func (m *Member) Reconnect() { wake(m.reachable) }

// keepConnected recreates connections while there is no leader. After an outage of several seconds, TCP waits about as
// long again before it retransmits (RFC 6298, 5.5), and etcd would wait for that.
func (m *Member) keepConnected() {
	grace := m.reconnectGrace()
	pause := &backoff.ExponentialBackOff{
		InitialInterval:     grace,
		RandomizationFactor: 0.2,
		Multiplier:          2,
		MaxInterval:         maxReconnectPause,
	}
	due := time.NewTimer(pause.NextBackOff())
	defer due.Stop()
	leaderless := true
	var forced time.Time // when Reconnect last took effect
	for {
		v, changed := m.leads.get()
		switch was := leaderless; {
		case v.id != raft.None:
			leaderless = false
			pause.Reset()
			due.Stop()
		case !was:
			leaderless = true
			due.Reset(pause.NextBackOff())
		}
		select {
		case <-changed:
			continue
		case <-due.C:
		case <-m.reachable:
			if !leaderless && !v.learner || time.Since(forced) < grace {
				continue
			}
			forced = time.Now()
			pause.Reset()
			m.seen.mu.Lock()
			clear(m.seen.attempts) // made while the network was down
			m.seen.mu.Unlock()
		case <-m.life.Done():
			return
		}
		m.reconnectAll(grace)
		if leaderless {
			due.Reset(pause.NextBackOff())
		}
	}
}

// reconnectAll reconnects to all other members, except those connected for less than young or with a pending attempt.
func (m *Member) reconnectAll(young time.Duration) {
	for _, p := range m.others() {
		if since := m.transport.ActiveSince(p.ID); !since.IsZero() && time.Since(since) < young {
			continue
		}
		m.seen.mu.Lock()
		if !m.seen.attempts[p.ID].pending() {
			m.reconnect(p.ID, cmp.Or(m.seen.at[p.ID], addressOf(p)))
		}
		m.seen.mu.Unlock()
	}
}

// reconnect removes a member from the transport and adds it again. Updating only the address is not enough: messages in
// flight to the old address fail later, and etcd then treats the member as unreachable until the next interruption and
// rejects membership changes. The caller must hold seen.mu.
func (m *Member) reconnect(id types.ID, at string) {
	defer func() {
		if p := recover(); p != nil && m.life.Err() == nil { // AddPeer panics on a stopped transport
			m.opts.Logger.Debug("etcd stopped while reconnecting to a member", "error", p)
		}
	}()
	m.transport.RemovePeer(id)
	urls := []string{m.opts.peerURL(at)}
	m.transport.AddPeer(id, urls)
	m.transport.UpdatePeer(id, urls) // etcd may have added it concurrently
	switch p := m.etcd.Server.Cluster().Member(id); {
	case p == nil: // removed concurrently
		m.transport.RemovePeer(id)
	case m.seen.at[id] == "" && addressOf(p) != at: // moved concurrently
		m.transport.UpdatePeer(id, []string{m.opts.peerURL(addressOf(p))})
	}
}

package store

import (
	"cmp"
	"time"

	"github.com/cenkalti/backoff/v5"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
)

const (
	// deafTime is after how many election timeouts without a leader this member's
	// connections are taken for dead: an election takes one or two. No connection is
	// given less time to bring news.
	deafTime = 4
	// maxDeafPause lies at most between two attempts to mend that by new ones. Each
	// costs two TLS handshakes for each member.
	maxDeafPause = time.Minute
)

func (m *Member) deafPatience() time.Duration { return deafTime * electionTicks * m.opts.Heartbeat }

// attempt is a start over with a member that has just proven to be there. It is left alone for a
// while: busy boards would otherwise keep ending each other's handshakes, and never have a leader.
type attempt struct {
	began time.Time
	grace time.Duration
}

func (a attempt) pending() bool { return time.Since(a.began) < a.grace }

// next has twice the time if it follows soon, since a has then not been enough.
func (a attempt) next(least time.Duration) attempt {
	if time.Since(a.began) > 4*a.grace {
		return attempt{time.Now(), least}
	}
	return attempt{time.Now(), min(2*a.grace, maxDeafPause)}
}

// Reconnect tells that the network may be there again after it was not. A member
// that hears no leader, or has no vote and would not notice, starts over with all
// others at once. It does not wait.
func (m *Member) Reconnect() { wake(m.reachable) }

// keepConnected recreates connections while no leader is heard. One that nothing
// has passed for some seconds lives on, but TCP tries it again only after as long a
// time once more (RFC 6298, 5.5), and etcd waits for that.
func (m *Member) keepConnected() {
	patience := m.deafPatience()
	pause := &backoff.ExponentialBackOff{InitialInterval: patience, RandomizationFactor: 0.2, Multiplier: 2, MaxInterval: maxDeafPause}
	due := time.NewTimer(pause.NextBackOff())
	defer due.Stop()
	deaf := true
	var told time.Time // when Reconnect was heeded last
	for {
		v, changed := m.leads.get()
		switch was := deaf; {
		case v.id != raft.None:
			deaf = false
			pause.Reset()
			due.Stop()
		case !was:
			deaf = true
			due.Reset(pause.NextBackOff())
		}
		select {
		case <-changed:
			continue
		case <-due.C:
		case <-m.reachable:
			if !deaf && !v.learner || time.Since(told) < patience {
				continue
			}
			told = time.Now()
			pause.Reset()
			m.seen.mu.Lock()
			clear(m.seen.attempts) // they went into a network that was not there
			m.seen.mu.Unlock()
		case <-m.life.Done():
			return
		}
		m.connectAnew(patience)
		if deaf {
			due.Reset(pause.NextBackOff())
		}
	}
}

// connectAnew starts over with the other members, but not with one that has been
// reached for less than young, or whose attempt is pending.
func (m *Member) connectAnew(young time.Duration) {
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

// reconnect starts over with a member. A mere other address would not do: what is
// still on its way to the old one fails later, and then etcd takes the member for
// unreachable until the next interruption, and refuses changes of the membership.
// The caller holds seen.mu.
func (m *Member) reconnect(id types.ID, at string) {
	defer func() {
		if p := recover(); p != nil && m.life.Err() == nil { // AddPeer does not expect that the transport has been stopped
			m.opts.Logger.Debug("etcd has stopped while a member was to be reached", "error", p)
		}
	}()
	m.transport.RemovePeer(id)
	urls := []string{m.opts.peerURL(at)}
	m.transport.AddPeer(id, urls)
	m.transport.UpdatePeer(id, urls) // etcd may have added it in between
	switch p := m.etcd.Server.Cluster().Member(id); {
	case p == nil: // removed in between
		m.transport.RemovePeer(id)
	case m.seen.at[id] == "" && addressOf(p) != at: // moved in between
		m.transport.UpdatePeer(id, []string{m.opts.peerURL(addressOf(p))})
	}
}

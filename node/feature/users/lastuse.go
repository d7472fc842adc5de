package users

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// A metrics scraper uses its key all the time, which must not wear the cards. So each master keeps the last
// uses in memory, and a list asks all masters. A master stores them only when it first sees a token at an
// address, and when it stops.

const (
	usesHandler = "token-uses"
	// maxAddresses limits the writes that one token causes until the daemon restarts.
	maxAddresses = 8
	// storedPrecision is how much later a use from the same address must be to replace the stored one.
	storedPrecision = time.Hour
	// useTimeout limits how long a list waits for other masters, and a stopping master for the store.
	useTimeout = time.Second
)

// useLog holds the uses that this master has seen, by token ID. It is safe for concurrent use.
type useLog struct {
	mu        sync.Mutex
	last      map[string]auth.Use
	addresses map[string][]string
}

func newUseLog() *useLog {
	return &useLog{last: map[string]auth.Use{}, addresses: map[string][]string{}}
}

// add records a use, and reports whether it should be stored now.
func (l *useLog) add(id string, use auth.Use) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last[id] = use
	seen := l.addresses[id]
	if slices.Contains(seen, use.From) || len(seen) == maxAddresses {
		return false
	}
	l.addresses[id] = append(seen, use.From)
	return true
}

func (l *useLog) remove(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.last, id)
	delete(l.addresses, id)
}

func (l *useLog) snapshot() map[string]auth.Use {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.last)
}

// later returns the later of two uses, or a if they have the same time.
func later(a, b auth.Use) auth.Use {
	if b.At.After(a.At) {
		return b
	}
	return a
}

// useToStore returns the new value of a stored use. It is the old one unless seen is worth a write.
func useToStore(stored, seen auth.Use) auth.Use {
	if seen.From == stored.From && seen.At.Sub(stored.At) < storedPrecision {
		return stored
	}
	return later(stored, seen)
}

// trackUse connects the log of uses to the master.
func (m *manager) trackUse() {
	if m.h.Store == nil { // not a master
		return
	}
	newAddress := make(chan struct{}, 1)
	m.h.Hooks.TokenUsed = func(ctx context.Context, id string) {
		if m.uses.add(id, auth.Use{At: m.h.Now().UTC(), From: api.Origin(ctx)}) {
			wake.Up(newAddress)
		}
	}
	m.h.Hooks.AddLastUse = func(ctx context.Context, tokens []auth.APIRecord) {
		recent := m.recentUses(ctx)
		for i, t := range tokens {
			tokens[i].LastUse = later(t.LastUse, recent[t.ID])
		}
	}
	m.h.Node.Handle(usesHandler, func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
		return json.NewEncoder(s).Encode(m.uses.snapshot())
	})
	m.h.Add(master.Controller{Run: func(ctx context.Context) error {
		for loop.Wait(ctx, newAddress, 0) {
			m.storeUses(ctx)
		}
		stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), useTimeout)
		defer cancel()
		m.storeUses(stopping)
		return nil
	}})
}

// recentUses returns the last use of each token on the masters that answer.
func (m *manager) recentUses(ctx context.Context) map[string]auth.Use {
	var others []topology.Node
	for _, n := range m.h.Cluster.Nodes() {
		if n.Role == topology.RoleMaster && n.ID != m.h.Self() && !n.Lost() {
			others = append(others, n)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, useTimeout)
	defer cancel()
	recent := m.uses.snapshot()
	for _, answer := range feature.Ask[map[string]auth.Use](ctx, m.h, others, usesHandler, nil) {
		for id, use := range answer.Value {
			recent[id] = later(recent[id], use)
		}
	}
	return recent
}

// storeUses stores the uses in memory, and forgets those of revoked tokens.
func (m *manager) storeUses(ctx context.Context) {
	for id, use := range m.uses.snapshot() {
		err := m.storeUse(ctx, id, use)
		if errors.Is(err, store.ErrNotFound) {
			m.uses.remove(id)
		} else if err != nil {
			m.h.Logger.Debug("cannot store the last use of a token", "id", id, "error", err)
		}
	}
}

func (m *manager) storeUse(ctx context.Context, id string, use auth.Use) error {
	_, err := m.keys.Update(ctx, records.Writer{}, id, func(k *auth.KeyRecord) error {
		k.Token.LastUse = useToStore(k.Token.LastUse, use)
		k.LastUsed = k.Token.LastUse.At
		return nil
	})
	if !errors.Is(err, store.ErrNotFound) {
		return err
	}
	return m.h.UpdateAdminToken(ctx, id, func(t *auth.APIRecord) error {
		t.LastUse = useToStore(t.LastUse, use)
		return nil
	})
}

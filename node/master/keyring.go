package master

import (
	"context"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// keyringKey is the only key in the mesh collection.
const keyringKey = "keyring"

// keyringPause is the delay before a failed rotation step is retried.
const keyringPause = 5 * time.Second

// meshKeyring is the record of the gossip keys. A removed node knows the keys, so they are rotated after each removal.
// Three steps keep all nodes able to communicate: distribute the new key, encrypt with it, and drop the old key. A node
// that misses a rotation receives the new keys over its session.
type meshKeyring struct {
	workload.Keyring
	Step keyringStep `json:"step,omitempty"`
	// Due is set when a node that knows the keys was removed.
	Due bool `json:"due,omitempty"`
}

// keyringStep is the stage of a key rotation.
type keyringStep string

const (
	// keyringSettled means that there is one key.
	keyringSettled keyringStep = ""
	// keyringAnnounced means that the old key encrypts and the new key is also accepted.
	keyringAnnounced keyringStep = "announced"
	// keyringInUse means that the new key encrypts and the old key is still accepted.
	keyringInUse keyringStep = "in use"
)

// next returns the keyring after one step. fresh is the key for a new rotation. A removal during a rotation triggers
// another rotation, because the removed node may have received the new key.
func (k meshKeyring) next(fresh []byte) meshKeyring {
	switch k.Step {
	case keyringAnnounced:
		k.Keys = [][]byte{k.Keys[1], k.Keys[0]}
		k.Step = keyringInUse
	case keyringInUse:
		k.Keys = k.Keys[:1:1]
		k.Step = keyringSettled
	default:
		if k.Due {
			k.Keys = [][]byte{k.Keys[0], fresh}
			k.Step = keyringAnnounced
			k.Due = false
		}
	}
	return k
}

func (m *Master) keyring() workload.Keyring {
	r, _ := m.keyrings.Get(keyringKey)
	return workload.Keyring{Keys: slices.Clone(r.Value.Keys)}
}

// keyringChanged sends the new keys to every node that is still a member.
func (m *Master) keyringChanged(_ string, old, new *meshKeyring) {
	if old != nil && new != nil && old.Step != keyringSettled && new.Step == keyringSettled {
		m.log(workload.Event{
			Kind:    "KeysReplaced",
			Message: "gossip key rotated; removed nodes can no longer read gossip traffic",
		})
	}
	for _, s := range m.sessions.All() {
		s.SendKeyring()
	}
	wake.Up(m.rotate)
}

// opKeysDue returns an operation that requests a rotation, for the transaction that removes a node.
func (m *Master) opKeysDue(ctx context.Context) (store.Op, error) {
	r, err := m.keyrings.Collection.Get(ctx, keyringKey)
	if err != nil {
		return store.Op{}, fmt.Errorf("rotate gossip keys: %w", err)
	}
	r.Value.Due = true
	return m.keyrings.Collection.OpUpdate(keyringKey, r.Revision, r.Value), nil
}

// rotateKeys performs key rotations and resumes an interrupted one.
func (o *leaderTerm) rotateKeys(ctx context.Context) error {
	m := o.m
	var failed error
	for {
		k, _ := m.keyrings.Get(keyringKey)
		var step <-chan time.Time
		switch {
		case failed != nil:
			step = time.After(keyringPause)
		case k.Value.Step != keyringSettled:
			step = time.After(m.opts.KeyringStep)
		case k.Value.Due:
			step = time.After(0)
		}
		select {
		case <-step:
			if failed = m.advanceKeys(ctx, o.term); failed != nil && ctx.Err() == nil {
				m.opts.Logger.Warn("cannot rotate gossip keys, retrying", "error", failed)
			}
		case <-m.rotate:
		case <-ctx.Done():
			return nil
		}
	}
}

func (m *Master) advanceKeys(ctx context.Context, term store.Term) error {
	// This master must see all removals first, or it could send the new key to a removed node.
	if err := m.Fresh(ctx); err != nil {
		return err
	}
	fresh := gossip.NewKey()
	revision, changed, err := m.keyrings.Collection.Modify(ctx, keyringKey, func(k *meshKeyring) error {
		*k = k.next(fresh[:])
		return nil
	}, store.WithTerm(term))
	if err != nil || !changed {
		return err
	}
	return m.keyrings.Wait(ctx, revision)
}

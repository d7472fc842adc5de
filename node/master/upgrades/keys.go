package upgrades

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// maxKeys limits the number of trusted keys.
const maxKeys = 20

// Keys returns the trusted release signing keys.
func (m *Manager) Keys(ctx context.Context) ([]workload.ReleaseKey, error) {
	out := []workload.ReleaseKey{}
	for _, key := range m.opts.Keys {
		out = append(out, workload.ReleaseKey{ID: release.KeyID(key), Key: key, BuiltIn: true})
	}
	added, err := records.Values(ctx, m.keys)
	return append(out, added...), err
}

// Trust adds a minisign public key, unless it is already trusted.
func (m *Manager) Trust(ctx context.Context, text string) (workload.ReleaseKey, error) {
	line, err := release.ParseKey(text)
	if err != nil {
		return workload.ReleaseKey{}, topology.Invalidf("%w", err)
	}
	key := workload.ReleaseKey{ID: release.KeyID(line), Key: line}
	have, err := m.Keys(ctx)
	switch {
	case err != nil || slices.Contains(have, key):
		return key, err
	case len(have) >= maxKeys:
		return key, refusal{fmt.Sprintf("too many trusted keys (%d)", len(have)), "run `piccolo upgrade distrust ID` to remove one"}
	}
	if err := topology.Understood(m.opts.Nodes.Masters(), 1, "release keys"); err != nil {
		return key, err
	}
	_, err = m.keys.Create(ctx, key.ID, key)
	return key, err
}

// Distrust removes a key added by Trust and pauses a running upgrade whose release was signed with it. It returns
// store.ErrNotFound if the key is unknown.
func (m *Manager) Distrust(ctx context.Context, id string) error {
	err := m.keys.Delete(ctx, id, store.AnyRevision)
	if errors.Is(err, store.ErrNotFound) && slices.ContainsFunc(m.opts.Keys, func(key string) bool { return release.KeyID(key) == id }) {
		return refusal{"key " + id + " is built into this master's binary", "upgrade to a release that is built without it"}
	}
	if r, _ := m.upgrade.Get(recordKey); err == nil && r.Value.Key == id && r.Value.State == workload.UpgradeRunning {
		_, err = m.Pause(ctx)
	}
	return err
}

// verify returns the manifest and the ID of the trusted key that signed it.
func (m *Manager) verify(ctx context.Context, r workload.UpgradeRequest) (release.Manifest, string, error) {
	trusted, err := m.Keys(ctx)
	if err != nil {
		return release.Manifest{}, "", err
	}
	_, err = release.Verify(r.Manifest, r.Signature, nil) // the error to return if no key matches
	for _, k := range trusted {
		manifest, refused := release.Verify(r.Manifest, r.Signature, []string{k.Key})
		if refused == nil {
			return manifest, k.ID, nil
		} else if !errors.Is(refused, release.ErrUntrusted) {
			err = refused
		}
	}
	if errors.Is(err, release.ErrUntrusted) {
		return release.Manifest{}, "", refusal{err.Error(), "if you trust the publisher, run `piccolo upgrade trust FILE` with their public keys as root on a master"}
	}
	return release.Manifest{}, "", topology.Invalidf("%w", err)
}

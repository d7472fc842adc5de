package upgrade

import (
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// maxKeys limits the number of added keys.
const maxKeys = 20

// trusted returns the trusted release signing keys.
func (m *manager) trusted(ctx context.Context) ([]upgradeplan.ReleaseKey, error) {
	out := []upgradeplan.ReleaseKey{}
	for _, key := range m.h.ReleaseKeys {
		out = append(out, upgradeplan.ReleaseKey{ID: release.KeyID(key), Key: key, BuiltIn: true})
	}
	added, err := m.keys.ListValues(ctx)
	return append(out, added...), err
}

func (m *manager) listReleaseKeys(ctx context.Context, _ auth.Principal, _ op.None) ([]upgradeplan.ReleaseKey, error) {
	return m.trusted(ctx)
}

// trustKey adds a minisign public key, unless it is already trusted.
func (m *manager) trustKey(ctx context.Context, _ auth.Principal, r api.TrustRequest) (upgradeplan.ReleaseKey, error) {
	line, err := release.ParseKey(r.Key)
	if err != nil {
		return upgradeplan.ReleaseKey{}, topology.Invalidf("%w", err)
	}
	key := upgradeplan.ReleaseKey{ID: release.KeyID(line), Key: line}
	have, err := m.trusted(ctx)
	if err != nil || slices.Contains(have, key) {
		return key, err
	}
	return key, records.Commit(ctx, m.keys.Put(key.ID, 0, key))
}

// distrustKey removes a key added by trustKey and pauses a running upgrade whose release was signed with it.
func (m *manager) distrustKey(ctx context.Context, p auth.Principal, id string) error {
	err := m.keys.Remove(ctx, id)
	hasID := func(key string) bool { return release.KeyID(key) == id }
	if errors.Is(err, store.ErrNotFound) && slices.ContainsFunc(m.h.ReleaseKeys, hasID) {
		return refusal{
			message: "key " + id + " is built into this master's binary",
			hint:    "upgrade to a release that is built without it",
		}
	} else if errors.Is(err, store.ErrNotFound) {
		return api.NotFoundf("key %q not found", topology.Shorten(id)).
			WithHint("run `piccolo upgrade trust` to list the keys")
	}
	if r, _ := m.upgrade.Get(recordKey); err == nil && r.Value.Key == id && r.Value.State == upgradeplan.UpgradeRunning {
		_, err = m.pauseUpgrade(ctx, p, op.None{})
	}
	return err
}

// verify returns the manifest and the ID of the trusted key that signed it.
func (m *manager) verify(ctx context.Context, r upgradeplan.UpgradeRequest) (release.Manifest, string, error) {
	trusted, err := m.trusted(ctx)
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
		return release.Manifest{}, "", refusal{
			message: err.Error(),
			hint: "if you trust the publisher, " +
				"run `piccolo upgrade trust FILE` with their public keys as root on a master",
		}
	}
	return release.Manifest{}, "", topology.Invalidf("%w", err)
}

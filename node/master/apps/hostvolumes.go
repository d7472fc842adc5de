package apps

import (
	"context"
	"errors"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// A volume keeps its original driver and options even after its app is changed or removed. The names of such volumes
// are stored permanently, so that a user cannot reach host files by deploying a plain volume with the same name.

// recordHostVolumes stores the names of the revisions' volumes that can refer to any host directory.
func (m *Manager) recordHostVolumes(ctx context.Context, revisions ...workload.App) error {
	ctx = store.WithInterceptor(ctx, nil) // the audit entry belongs to a different write
	stored := map[string]bool{}
	for _, app := range revisions {
		for key, v := range app.Volumes {
			name := workload.VolumeName(app.Name, key, v)
			if v.OfHost() && !stored[name] && store.ValidateKey(name) == nil {
				stored[name] = true
				if _, _, err := m.hostVolumes.Put(ctx, name, true, store.ForRemoval()); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// HostVolume reports whether a volume with this Podman name was ever created with a driver or options.
func (m *Manager) HostVolume(ctx context.Context, name string) (bool, error) {
	_, err := m.hostVolumes.Get(ctx, name)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	return true, err
}

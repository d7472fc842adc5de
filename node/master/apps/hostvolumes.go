package apps

import (
	"context"
	"errors"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// A volume keeps the driver and the options that it was made with, also after its app has changed or gone. The names of
// such volumes are kept for good, so that nobody reaches a board's files by deploying a plain volume of that name.

// recordHostVolumes stores the names of the volumes of these revisions that may be any directory of a board.
func (m *Manager) recordHostVolumes(ctx context.Context, revisions ...workload.App) error {
	ctx = store.WithInterceptor(ctx, nil) // it is not the change that the audit tells of
	stored := map[string]bool{}
	for _, app := range revisions {
		for key, v := range app.Volumes {
			if name := workload.VolumeName(app.Name, key, v); v.OfHost() && !stored[name] && store.ValidateKey(name) == nil {
				stored[name] = true
				if _, _, err := m.hostVolumes.Put(ctx, name, true); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// HostVolume reports whether a volume of this name on the boards was ever made with a driver or options.
func (m *Manager) HostVolume(ctx context.Context, name string) (bool, error) {
	_, err := m.hostVolumes.Get(ctx, name)
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	return true, err
}

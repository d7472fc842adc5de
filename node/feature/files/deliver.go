package files

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// deliver brings the writable project paths of an instance to the version that its mounts name. With settled, it acts
// only if the instance already has a container.
func (f *Files) deliver(ctx context.Context, i workload.Instance, settled bool) error {
	for name, id := range i.Spec.Deliveries(i.App) {
		own := workload.OwnPath(i.App, name)
		path := cmp.Or(i.Homes[own].Dir, own)
		d := transfer.Delivery{ID: id, Plain: own, Revision: i.Revision}
		at := slices.IndexFunc(i.Spec.Secrets, func(u workload.SecretUse) bool { return u.Fills == name })
		current, due := d.Due(path, at >= 0)
		if !due {
			continue
		}
		containers, err := f.opts.Containers(ctx)
		if err != nil {
			return err
		}
		exists := slices.ContainsFunc(containers, func(c workload.Instance) bool { return c.ID == i.ID })
		if settled && !exists {
			continue
		}
		if exists && !f.agree(i.App, name, id) || f.opts.Older() {
			// The restart of an outdated container must not take back the files of a newer one.
			d.ID = current
			if _, due := d.Due(path, at >= 0); !due {
				continue
			}
		}
		var archive []byte
		if at >= 0 {
			if archive, err = f.content(ctx, fileUse{workload.KindSecret, i.Spec.Secrets[at]}); err != nil {
				return err
			}
		}
		before := transfer.RemovedFiles(path)
		skipped, err := f.opts.Deliver(ctx, path, d, bytes.NewReader(archive))
		if err != nil {
			return fmt.Errorf("deliver the project's files: %w", err)
		} else if skipped != "" {
			f.opts.Warn(i.App, fmt.Sprintf("app %s: %s keeps its files instead of getting those of revision %d: %s",
				i.App, own, i.Revision, skipped))
		}
		for _, dir := range transfer.RemovedFiles(path) {
			if !slices.Contains(before, dir) {
				f.opts.Warn(i.App, fmt.Sprintf("app %s: files that were removed from %s or overwritten stay in %s "+
					"until you run `piccolo volume rm` with --old", i.App, own, dir))
			}
		}
	}
	return nil
}

// agree reports whether all planned instances that mount a project path want the given delivery.
func (f *Files) agree(app, name, id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !slices.ContainsFunc(f.instances, func(i workload.Instance) bool {
		other, mounts := i.Spec.Deliveries(app)[name]
		return i.App == app && mounts && other != id
	})
}

package apps

import (
	"context"
	"errors"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// Original returns the Compose file of an app's last deploy, or "" if that deploy included none.
func (m *Manager) Original(ctx context.Context, app string) (string, error) {
	r, err := m.originals.GetStale(ctx, app)
	if errors.Is(err, store.ErrNotFound) {
		return "", nil
	}
	return r.Value, err
}

// keepOriginal stores an app's Compose file, or deletes it if text is empty. It is not part of a revision, so that a
// new comment deploys nothing. A failure is only logged, because readers align the file with the revision.
func (m *Manager) keepOriginal(ctx context.Context, app, text string, c Change) {
	if len(text) > workload.MaxOriginal {
		text = ""
	}
	ctx = store.WithInterceptor(ctx, nil) // the audit entry is written with the app
	have, err := m.Original(ctx, app)
	switch record, exists := m.apps.Get(app); {
	case err == nil && have == text:
	case text == "" || !exists:
		err = m.originals.Delete(ctx, app, store.AnyRevision, c.Writer.Options()...)
	default: // the check keeps a concurrent removal from leaving the file behind
		appUnchanged := m.apps.Collection.OpCheck(app, record.Revision)
		_, _, err = m.originals.Put(ctx, app, text, c.Writer.Options(store.WithOps(appUnchanged))...)
	}
	if err != nil {
		m.opts.Logger.Info("cannot update the stored Compose file", "app", app, "error", err)
	}
}

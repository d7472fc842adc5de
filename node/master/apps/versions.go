package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology/lean"
)

// This file makes the replacement of a secret or config an update that can be rolled back. Existing revisions are
// pinned to the old version in App.FileVersions, and each app gets a revision that follows the current one.

// replacedKey returns the key of a version in Manager.replaced. ref is from workload.FileRef.
func replacedKey(ref, version string) string {
	return strings.Replace(ref, " ", "/", 1) + "/" + version
}

// replaceFile stores f and keeps the old content for the existing revisions. That changes no container.
func (m *Manager) replaceFile(ctx context.Context, kind workload.FileKind, f workload.File) error {
	t := m.filesOf(kind)
	ref := workload.FileRef(kind, f.Name)
	return loop.Retry(func() error {
		if err := m.opts.Fresh(ctx); err != nil {
			return err
		}
		old, _ := t.Get(f.Name)
		follows := func(r store.Record[workload.App]) bool {
			return r.Value.FileVersions[ref] == "" && len(r.Value.Readers(kind, f.Name)) > 0
		}
		for _, r := range m.revisions.All() { // together they may not fit in a transaction
			if !follows(r) {
				continue
			}
			app := r.Value
			app.FileVersions = map[string]string{ref: old.Value.Version}
			maps.Copy(app.FileVersions, r.Value.FileVersions)
			put := m.revisions.OpPut(r.Key, r.Revision, app)
			if err := m.revisions.Commit(store.WithInterceptor(ctx, nil), put); err != nil {
				return err
			}
		}
		seen := m.revisions.Seen()
		if slices.ContainsFunc(m.revisions.All(), follows) {
			return store.ErrConflict
		}
		ops := []store.Op{t.OpPut(f.Name, old.Revision, f), m.revisions.Collection.OpCheckAll(seen)}
		if key := replacedKey(ref, old.Value.Version); pinnedBy(m.revisions.Values())[key] {
			ops = append(ops, m.replaced.Collection.OpCreate(key, old.Value))
		}
		return t.Commit(ctx, ops...)
	}, store.ErrConflict, store.ErrNotFound, store.ErrExists)
}

// rollOutFile creates a revision of each app that is pinned to a version of the file.
func (m *Manager) rollOutFile(ctx context.Context, kind workload.FileKind, name, by string) (all error) {
	ref := workload.FileRef(kind, name)
	for _, s := range m.States() {
		if s.App.FileVersions[ref] == "" {
			continue
		}
		change := Change{By: by, Reason: ref + " changed"}
		app, _, err := m.ReviseApp(ctx, s.App.Name, change, func(app *workload.App) error {
			delete(app.FileVersions, ref)
			return nil
		})
		if err != nil {
			stale := fmt.Errorf("%s is saved, but app %s keeps the old content until you repeat the command: %w",
				ref, s.App.Name, err)
			all = errors.Join(all, stale)
			continue
		}
		m.opts.LogEvent(workload.Event{
			Kind: "App", App: app.Name,
			Message: fmt.Sprintf("app %s: revision %d has the new content of %s", app.Name, app.Revision, ref),
		})
	}
	return all
}

// keptVersions returns the part of app.FileVersions that names stored, replaced versions.
func (m *Manager) keptVersions(app workload.App) map[string]string {
	kept := maps.Clone(app.FileVersions)
	maps.DeleteFunc(kept, func(ref, version string) bool { return !m.replaced.Has(replacedKey(ref, version)) })
	return kept
}

// OutdatedFiles returns, by app, the secrets and configs whose replaced content the app uses. It omits apps that are
// stopped.
func (m *Manager) OutdatedFiles() map[string][]string {
	out := map[string][]string{}
	for _, s := range m.States() {
		if kept := m.keptVersions(s.App); len(kept) > 0 && !s.Record.Stopped {
			out[s.App.Name] = slices.Sorted(maps.Keys(kept))
		}
	}
	return out
}

// FileOf returns a secret or config with the content that a revision uses, which may have been replaced since.
func (m *Manager) FileOf(revision workload.App, kind workload.FileKind, name string) (workload.File, error) {
	ref := workload.FileRef(kind, name)
	if r, ok := m.replaced.Get(replacedKey(ref, revision.FileVersions[ref])); ok {
		return r.Value, nil
	}
	return m.File(kind, name)
}

// replacedFor returns the replaced version with the name NAME@VERSION, if the plan uses it.
func (m *Manager) replacedFor(plan workload.Plan, kind workload.FileKind, name string) (workload.File, bool) {
	for _, i := range plan.Instances {
		for _, u := range i.Spec.Files(kind) {
			if u.Name+"@"+u.Version == name {
				r, ok := m.replaced.Get(replacedKey(workload.FileRef(kind, u.Name), u.Version))
				return r.Value, ok
			}
		}
	}
	return workload.File{}, false
}

// pinnedBy returns the keys of the versions that the revisions are pinned to.
func pinnedBy(revisions []workload.App) map[string]bool {
	keys := map[string]bool{}
	for _, app := range revisions {
		for ref, version := range app.FileVersions {
			keys[replacedKey(ref, version)] = true
		}
	}
	return keys
}

// forgetVersions deletes the replaced versions of removed files, and those that no revision uses. Beyond
// workload.MaxFilesSize, it also deletes the oldest that only a manual rollback would use.
func (m *Manager) forgetVersions(ctx context.Context) error {
	all := m.replaced.All()
	if len(all) == 0 {
		return nil
	}
	if err := m.opts.Fresh(ctx); err != nil {
		return err
	}
	seen := min(m.revisions.Seen(), m.apps.Seen())
	var inUse []workload.App
	for _, r := range m.apps.All() {
		inUse = append(inUse, m.needed(r.Key)...)
	}
	needed := pinnedBy(inUse)
	pinned := pinnedBy(m.revisions.Values())
	size := 0
	lean.SortFunc(all, func(a, b store.Record[workload.File]) int { return cmp.Compare(b.Revision, a.Revision) })
	ops := []store.Op{m.apps.Collection.OpCheckAll(seen)} // a rollback may need a version again
	for _, r := range all {
		kind, _, _ := strings.Cut(r.Key, "/")
		exists := m.filesOf(workload.FileKind(kind)).Has(r.Value.Name)
		if needed[r.Key] || pinned[r.Key] && exists && size+r.Value.Bytes <= workload.MaxFilesSize {
			size += r.Value.Bytes
		} else if len(ops) < store.MaxTxnOps {
			ops = append(ops, m.replaced.Collection.OpDelete(r.Key, r.Revision))
		}
	}
	if len(ops) == 1 {
		return nil
	}
	if err := m.replaced.Commit(ctx, ops...); err != nil && !writeConflict(err) { // the next deploy retries
		return fmt.Errorf("delete replaced secrets and configs: %w", err)
	}
	return nil
}

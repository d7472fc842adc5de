package apps

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/store"
)

// A revision names its project in App.ProjectID, so a rollback or a scale keeps it. A project is created and deleted in
// the transaction that adds the first reference to it, or removes the last.

func projectKey(revision workload.App) string { return revision.Name + "/" + revision.ProjectID }

// Project returns the files that a revision was deployed from, or nil if the cluster does not have them.
func (m *Manager) Project(ctx context.Context, revision workload.App) (*keptproject.Project, error) {
	if revision.ProjectID == "" {
		return nil, nil
	}
	r, err := m.projects.GetStale(ctx, projectKey(revision))
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrUnreadable) { // the next deploy replaces it
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &r.Value, nil
}

// storeProject sets app.ProjectID, and returns the operation that stores the change's project, unless the running
// revision has the same. recordRevision is the store revision of the app's record.
func (m *Manager) storeProject(ctx context.Context, app *workload.App, c Change, recordRevision int64,
) ([]store.Op, error) {
	if c.project == nil {
		return nil, nil
	}
	if err := c.project.Validate(); err != nil {
		return nil, err
	}
	running, _ := m.currentRevision(app.Name) // zero for a new app
	previous, err := m.Project(ctx, running)
	if err != nil {
		return nil, err
	}
	if previous != nil && previous.Same(*c.project) {
		app.ProjectID = running.ProjectID
		return nil, nil
	}
	app.ProjectID = strings.ToLower(rand.Text()[:10])
	previous = cmp.Or(previous, &keptproject.Project{Series: app.ProjectID})
	next := c.project.After(*previous, keptproject.ProjectChange{
		Version: recordRevision + 1,
		By:      c.By,
		At:      m.opts.Now().UTC(),
		Console: c.project.Changed.Console,
	})
	return []store.Op{m.projects.OpCreate(projectKey(*app), next)}, nil
}

// amendRevision gives an existing revision what sameApp ignores in wanted: its image choices, and its project if it has
// one, as after an edit of a comment. create stores that project. It rewrites the app's record, so that a concurrent
// change cannot copy the former reference.
func (m *Manager) amendRevision(ctx context.Context, record store.Record[workload.AppRecord], next workload.AppRecord,
	wanted workload.App, create []store.Op,
) error {
	key := revisionKey(next.Name, next.Revision)
	stored, ok := m.revisions.Get(key)
	if !ok {
		return store.ErrConflict
	}
	app := stored.Value
	app.Services = wanted.Services
	app.ProjectID = cmp.Or(wanted.ProjectID, app.ProjectID)
	ops := slices.Concat(create, m.deleteProjects(ctx, app, stored.Value))
	ops = append(ops, m.revisions.OpPut(key, stored.Revision, app), m.apps.OpPut(app.Name, record.Revision, next))
	_, _, err := m.commitRevision(ctx, app, ops, false)
	return err
}

// deleteRevisions returns the operations that delete revisions of an app, with the projects that only they use. added
// is the revision that the same transaction creates, if any.
func (m *Manager) deleteRevisions(ctx context.Context, added workload.App, gone ...workload.App) []store.Op {
	ops := m.deleteProjects(ctx, added, gone...)
	for _, a := range gone {
		ops = append(ops, m.revisions.Collection.OpDelete(revisionKey(a.Name, a.Revision), store.AnyRevision))
	}
	return ops
}

func (m *Manager) deleteProjects(ctx context.Context, added workload.App, gone ...workload.App) (ops []store.Op) {
	if len(gone) == 0 {
		return nil
	}
	skip := map[string]bool{"": true, added.ProjectID: true}
	for _, a := range m.sharedRevisions(gone[0].Name) {
		if !slices.ContainsFunc(gone, func(g workload.App) bool { return g.Revision == a.Revision }) {
			skip[a.ProjectID] = true
		}
	}
	for _, a := range gone {
		if skip[a.ProjectID] {
			continue
		}
		skip[a.ProjectID] = true
		if _, err := m.projects.GetStale(ctx, projectKey(a)); !errors.Is(err, store.ErrNotFound) {
			ops = append(ops, m.projects.OpDelete(projectKey(a), store.AnyRevision))
		}
	}
	return ops
}

package apps

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func (m *Manager) filesOf(kind workload.FileKind) *mirror.Table[workload.File] {
	if kind == workload.KindSecret {
		return m.secrets
	}
	return m.configs
}

func (m *Manager) fileVersion(kind workload.FileKind, name string) (string, bool) {
	r, ok := m.filesOf(kind).Get(name)
	return r.Value.Version, ok
}

// Files returns the files of a kind, sorted by name and without their content.
func (m *Manager) Files(kind workload.FileKind) []workload.File {
	out := []workload.File{}
	for _, r := range m.filesOf(kind).All() {
		f := r.Value
		f.Content = nil
		f.UsedBy = m.usersOf(kind, f.Name)
		out = append(out, f)
	}
	return out
}

// File returns a file with its content.
func (m *Manager) File(kind workload.FileKind, name string) (workload.File, error) {
	r, ok := m.filesOf(kind).Get(name)
	if !ok {
		return workload.File{}, fmt.Errorf("%s %q: %w", kind, topology.Shorten(name), store.ErrNotFound)
	}
	f := r.Value
	f.Content = bytes.Clone(f.Content)
	f.UsedBy = m.usersOf(kind, name)
	return f, nil
}

// usersOf returns the apps and piccolo features that would break if the file were removed.
func (m *Manager) usersOf(kind workload.FileKind, name string) []string {
	var out []string
	config, _ := m.opts.Config()
	logs := config.Logs.Uses(name)
	for _, r := range m.apps.All() {
		rollout, _ := m.rollouts.Get(r.Key)
		uses := false
		for _, revision := range []int{r.Value.Revision, rollout.Value.Good} {
			a, _ := m.revisions.Get(revisionKey(r.Key, revision))
			uses = uses || len(a.Value.Uses(kind, name)) > 0
			logsWithIt := func(s workload.Service) bool { return s.Logs.Uses(name) }
			logs = logs || slices.ContainsFunc(a.Value.Services, logsWithIt)
		}
		if uses {
			out = append(out, r.Key)
		}
	}
	if kind == workload.KindSecret && logs {
		out = append(out, workload.UsedByLogs)
	}
	if kind == workload.KindSecret && m.hasSource(func(s workload.Source) bool { return s.Secret == name }) {
		out = append(out, workload.UsedBySources)
	}
	if kind == workload.KindSecret && config.ACMEDNS.Secret == name {
		out = append(out, workload.UsedByACME)
	}
	if kind == workload.KindSecret && m.opts.AlertsUse != nil && m.opts.AlertsUse(name) {
		out = append(out, workload.UsedByAlerts)
	}
	return out
}

// PutFile stores a file's content and rolls it out to the services that use it. Storing the same content again affects
// only the apps that use an earlier content.
func (m *Manager) PutFile(
	ctx context.Context,
	kind workload.FileKind,
	name string,
	content []byte,
	by string,
) (workload.File, bool, error) {
	if err := m.opts.Fresh(ctx); err != nil {
		return workload.File{}, false, err
	}
	t := m.filesOf(kind)
	have, exists := t.Get(name)
	if exists && bytes.Equal(have.Value.Content, content) {
		return have.Value, false, m.rollOutFile(ctx, kind, name, by)
	}
	if exists && have.Value.App != "" {
		return have.Value, false, topology.Invalidf(
			"store %s %s: it was deployed with app %s and is read-only: redeploy the app with the new content",
			kind, name, have.Value.App)
	}
	if err := m.checkFileQuota(kind, name, len(content), nil); err != nil {
		return workload.File{}, false, err
	}
	for _, r := range m.apps.All() {
		if a, ok := m.revisions.Get(revisionKey(r.Key, r.Value.Revision)); ok && kind == workload.KindSecret {
			err := cmp.Or(m.websitesAccept(a.Value, name, content), a.Value.CheckSecretEnv(name, content))
			if err != nil {
				return workload.File{}, false, err
			}
		}
	}
	if config, _ := m.opts.Config(); kind == workload.KindSecret && config.ACMEDNS.Secret == name {
		if err := m.Certs.CheckDNSSecret(ctx, config.ACMEDNS, content); err != nil {
			return workload.File{}, false, err
		}
	}
	f := workload.File{
		Name:      name,
		Version:   strings.ToLower(rand.Text()[:10]),
		Bytes:     len(content),
		CreatedAt: m.opts.Now().UTC(),
		By:        by,
		Reserved:  have.Value.Reserved,
		Content:   content,
	}
	if !exists {
		revision, err := t.Collection.Create(ctx, name, f)
		if err != nil {
			return f, false, fmt.Errorf("store %s %s: %w", kind, name, err)
		}
		return f, true, t.Wait(ctx, revision)
	}
	if err := m.replaceFile(ctx, kind, f); err != nil {
		return f, false, fmt.Errorf("store %s %s: %w", kind, name, err)
	}
	return f, true, m.rollOutFile(ctx, kind, name, by)
}

// checkFileQuota rejects a file that would exceed the cluster's limits, not counting the dropped files.
func (m *Manager) checkFileQuota(kind workload.FileKind, name string, size int, dropped map[string]bool) error {
	number := 1
	sum := size
	for _, r := range m.filesOf(kind).All() {
		if r.Key != name && !dropped[r.Key] {
			number++
			sum += r.Value.Bytes
		}
	}
	if number > workload.MaxFiles || sum > workload.MaxFilesSize {
		return topology.Invalidf("the cluster would have %d %ss totaling %d bytes: "+
			"the limit is %d totaling %d bytes; run `piccolo %s ls` to find unused ones",
			number, kind, sum, workload.MaxFiles, workload.MaxFilesSize, kind)
	}
	return nil
}

// checkAppFileQuota is like checkFileQuota for the quota of the app that f belongs to.
func (m *Manager) checkAppFileQuota(kind workload.FileKind, f workload.File, dropped map[string]bool) error {
	number := 1
	sum := f.Bytes
	for _, r := range m.filesOf(kind).All() {
		if r.Value.App == f.App && !dropped[r.Key] {
			number++
			sum += r.Value.Bytes
		}
	}
	if number > workload.MaxAppFiles || sum > workload.MaxAppFilesSize {
		cause := topology.Invalidf("app %s would have %d %ss totaling %d bytes: "+
			"for users limited to specific apps, the limit is %d totaling %d bytes per app",
			f.App, number, kind, sum, workload.MaxAppFiles, workload.MaxAppFilesSize)
		return records.Refusef("use fewer or smaller files, or have an administrator deploy the app", "%w", cause)
	}
	return nil
}

// RemoveFile deletes a file that is not in use.
func (m *Manager) RemoveFile(ctx context.Context, kind workload.FileKind, name string) error {
	if err := m.opts.Fresh(ctx); err != nil {
		return err
	}
	if users := m.usersOf(kind, name); len(users) > 0 {
		return fmt.Errorf("remove %s %s: %w: used by %s", kind, name, topology.ErrTransition, strings.Join(users, ", "))
	}
	if err := m.filesOf(kind).Collection.Delete(ctx, name, store.AnyRevision); err != nil {
		return fmt.Errorf("remove %s %q: %w", kind, topology.Shorten(name), err)
	}
	return m.forgetVersions(ctx)
}

// FileFor returns a file to a node whose plan uses it. The call must use the connection of the node's session.
func (m *Manager) FileFor(
	ctx context.Context,
	connection, node string,
	kind workload.FileKind,
	name string,
) (workload.File, error) {
	if err := m.opts.Sessions.CheckConnection(ctx, connection, node); err != nil {
		return workload.File{}, err
	}
	plan, _ := m.opts.Plans.Get(node)
	if content, ok := m.websiteFile(plan.Value, kind, name); ok {
		return content, nil
	}
	if f, ok := m.replacedFor(plan.Value, kind, name); ok {
		return f, nil
	}
	config, _ := m.opts.Config()
	secret := kind == workload.KindSecret
	pulled := workload.Plan{Instances: slices.Concat(plan.Value.Instances, plan.Value.Standby)}
	used := secret && (pulled.PullsWith(name, m.opts.Registries) || config.Logs.Uses(name))
	named := func(u workload.SecretUse) bool { return u.Name == name }
	usesFile := func(i workload.Instance) bool {
		forBroker := i.BrokerSecret == name && name != ""
		if secret && (i.Logs.Uses(name) || forBroker) {
			return true
		}
		return slices.ContainsFunc(i.Spec.Files(kind), named)
	}
	if used || slices.ContainsFunc(plan.Value.Instances, usesFile) {
		return m.File(kind, name)
	}
	return workload.File{}, fmt.Errorf("%s %q: %w: not used by this node's plan",
		kind, topology.Shorten(name), topology.ErrTransition)
}

// BringFile stores a file that is deployed with an app, and returns it with its generated name. Each content gets its
// own file, so that a rollback restores the old content. An identical existing file is reused. If space is short, the
// app's oldest revisions are deleted. If limited is true, the per-app quota also applies.
func (m *Manager) BringFile(
	ctx context.Context,
	kind workload.FileKind,
	app, name string,
	content []byte,
	by string,
	limited bool,
) (workload.File, bool, error) {
	if err := m.opts.Fresh(ctx); err != nil {
		return workload.File{}, false, err
	}
	t := m.filesOf(kind)
	idle := m.idleFiles(kind, app, m.needed(app))
	version := strings.ToLower(rand.Text()[:10])
	stem := name[:min(len(name), workload.MaxFileName-len(version)-1)]
	f := workload.File{
		Name:      stem + "-" + version,
		Version:   version,
		Bytes:     len(content),
		CreatedAt: m.opts.Now().UTC(),
		By:        by,
		App:       app,
		Of:        name,
		Content:   content,
	}
	for _, r := range t.All() {
		if r.Value.App != app || r.Value.Of != name || !r.Value.HasContent(content) {
			continue
		}
		if !idle[r.Key] {
			return r.Value, false, nil
		}
		r.Value.CreatedAt = f.CreatedAt // keeps the file from being deleted with the revisions that used it
		revision, err := t.Collection.Update(ctx, r.Key, r.Revision, r.Value)
		if err != nil {
			return r.Value, false, fmt.Errorf("store %s %s: %w", kind, name, err)
		}
		return r.Value, false, t.Wait(ctx, revision)
	}
	room := func(dropped map[string]bool) error {
		if err := m.checkFileQuota(kind, f.Name, len(content), dropped); err != nil || !limited {
			return err
		}
		return m.checkAppFileQuota(kind, f, dropped)
	}
	if err := room(idle); err != nil {
		return workload.File{}, false, err
	}
	for room(nil) != nil {
		if dropped, err := m.dropOldest(ctx, app); err != nil || !dropped {
			return workload.File{}, false, cmp.Or(err, room(nil))
		}
	}
	revision, err := t.Collection.Create(ctx, f.Name, f)
	if err != nil {
		return f, false, fmt.Errorf("store %s %s: %w", kind, name, err)
	}
	return f, true, t.Wait(ctx, revision)
}

// needed returns an app's desired, running and rollback revisions.
func (m *Manager) needed(app string) []workload.App {
	record, _ := m.apps.Get(app)
	rollout, _ := m.rollouts.Get(app)
	return slices.DeleteFunc(m.sharedRevisions(app), func(a workload.App) bool {
		return a.Revision != record.Value.Revision &&
			a.Revision != rollout.Value.Revision &&
			a.Revision != rollout.Value.Good
	})
}

// idleFiles returns the files deployed with an app that no revision in kept uses. It excludes files created after the
// second-newest revision, which may belong to a deploy in progress.
func (m *Manager) idleFiles(kind workload.FileKind, app string, kept []workload.App) map[string]bool {
	all := m.sharedRevisions(app)
	idle := map[string]bool{}
	for _, r := range m.filesOf(kind).All() {
		if r.Value.App != app || len(all) > 0 && r.Value.CreatedAt.After(all[min(1, len(all)-1)].CreatedAt) {
			continue
		}
		if !slices.ContainsFunc(kept, func(a workload.App) bool { return len(a.Uses(kind, r.Key)) > 0 }) {
			idle[r.Key] = true
		}
	}
	return idle
}

// dropOldest deletes an app's oldest unneeded revision and the files that only it uses. It reports whether there was
// such a revision.
func (m *Manager) dropOldest(ctx context.Context, app string) (bool, error) {
	needed := m.needed(app)
	for _, a := range slices.Backward(m.sharedRevisions(app)) {
		if slices.ContainsFunc(needed, func(n workload.App) bool { return n.Revision == a.Revision }) {
			continue
		}
		if err := m.revisions.Commit(ctx, m.deleteRevisions(ctx, workload.App{}, a)...); err != nil {
			return false, fmt.Errorf("delete revision %d of app %s to free space: %w", a.Revision, app, err)
		}
		return true, m.forgetFiles(ctx, app)
	}
	return false, nil
}

// forgetFiles deletes the files deployed with an app that none of its revisions uses.
func (m *Manager) forgetFiles(ctx context.Context, app string) error {
	for _, kind := range []workload.FileKind{workload.KindSecret, workload.KindConfig} {
		t := m.filesOf(kind)
		var ops []store.Op
		for name := range m.idleFiles(kind, app, m.sharedRevisions(app)) {
			ops = append(ops, t.Collection.OpDelete(name, store.AnyRevision))
		}
		for some := range slices.Chunk(ops, store.MaxTxnOps) {
			if err := t.Commit(ctx, some...); err != nil {
				return fmt.Errorf("delete the %ss deployed with app %s: %w", kind, app, err)
			}
		}
	}
	return m.forgetVersions(ctx)
}

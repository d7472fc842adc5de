package apps

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

func revisionKey(app string, revision int) string { return app + "/" + strconv.Itoa(revision) }

// App returns copies of an app's record and its desired revision.
func (m *Manager) App(name string) (workload.AppRecord, workload.App, error) {
	r, ok := m.apps.Get(name)
	if !ok {
		return workload.AppRecord{}, workload.App{}, fmt.Errorf("app %q: %w", topology.Shorten(name), store.ErrNotFound)
	}
	a, ok := m.revisions.Get(revisionKey(name, r.Value.Revision))
	if !ok {
		return r.Value, a.Value, fmt.Errorf("app %s: cannot read revision %d: redeploy it with `piccolo deploy`",
			name, r.Value.Revision)
	}
	record := r.Value
	record.Turns = maps.Clone(record.Turns)
	return record, a.Value.Clone(), nil
}

// currentRevision returns a copy of an app's desired revision, or of the revision it was rolled back to.
func (m *Manager) currentRevision(name string) (workload.App, error) {
	record, app, err := m.App(name)
	if rollout, _ := m.rollouts.Get(name); err == nil && rollout.Value.WentBack(record) {
		if good, ok := m.revisions.Get(revisionKey(name, rollout.Value.Good)); ok {
			return good.Value.Clone(), nil
		}
	}
	return app, err
}

// Revisions returns copies of all stored revisions of an app, newest first.
func (m *Manager) Revisions(name string) []workload.App {
	out := m.sharedRevisions(name)
	for i := range out {
		out[i] = out[i].Clone()
	}
	return out
}

// sharedRevisions is like Revisions without the cost of copying. The revisions must not be modified.
func (m *Manager) sharedRevisions(name string) []workload.App {
	var out []workload.App
	for _, r := range m.revisions.All() {
		if strings.HasPrefix(r.Key, name+"/") {
			out = append(out, r.Value)
		}
	}
	lean.SortFunc(out, func(a, b workload.App) int { return b.Revision - a.Revision })
	return out
}

// PutApp makes app the desired revision and starts the app if it is stopped. An unchanged app creates no new revision,
// unless its last rollout failed and is retried. If a file's app.Revision is not 0, it must be the desired revision.
func (m *Manager) PutApp(ctx context.Context, app workload.App, c Change) (workload.App, bool, error) {
	if err := m.pin(store.WithInterceptor(ctx, nil), app, c); err != nil { // the audit entry is written with the app
		return app, false, fmt.Errorf("deploy %s: %w", app.Name, err)
	}
	c.original = app.Original
	app.Original = ""
	c.project = app.Project
	app.Project = nil
	app.ProjectID = ""
	out, changed, err := m.putApp(ctx, app.Name, c, c.From == nil, func() (workload.App, error) {
		record, _ := m.apps.Get(app.Name)
		if err := record.Value.Expect(app.Revision); c.Source == nil && err != nil {
			return app, fmt.Errorf("deploy %s: %w", app.Name, err)
		}
		resolved, err := m.withImages(app)
		return m.withImageChoices(resolved, app, c), err
	})
	if err == nil {
		m.keepOriginal(ctx, app.Name, c.original, c)
		m.Certs.Retry(store.WithInterceptor(ctx, nil), app)
	}
	return out, changed, err
}

// ReviseApp creates a revision by applying edit to the app's desired revision, or to the one it was rolled back to.
// Everything else, including the images, is unchanged, and a stopped app stays stopped. After a write conflict, edit is
// called again with the newest revision.
func (m *Manager) ReviseApp(
	ctx context.Context,
	name string,
	c Change,
	edit func(*workload.App) error,
) (workload.App, bool, error) {
	return m.putApp(ctx, name, c, false, func() (workload.App, error) {
		app, err := m.currentRevision(name)
		if err == nil {
			err = edit(&app)
		}
		return app, err
	})
}

// putApp calls wanted once per attempt. If start is true, it starts a stopped app.
func (m *Manager) putApp(
	ctx context.Context,
	name string,
	c Change,
	start bool,
	wanted func() (workload.App, error),
) (out workload.App, changed bool, err error) {
	m.awaitAdoption(ctx, name)
	err = loop.Retry(func() error {
		with, err := c.ops(ctx)
		if err != nil {
			return err
		}
		out, changed, err = m.tryPutApp(ctx, name, c, with, start, wanted)
		return err
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
	return out, changed, err
}

func (m *Manager) tryPutApp(
	ctx context.Context,
	name string,
	c Change,
	with []store.Op,
	start bool,
	wanted func() (workload.App, error),
) (workload.App, bool, error) {
	if err := m.opts.Fresh(ctx); err != nil {
		return workload.App{Name: name}, false, err
	}
	// Both mirrors count: the ports of an app whose revision is not mirrored yet would be missed.
	others := min(m.apps.Seen(), m.revisions.Seen())
	record, exists := m.apps.Get(name) // read before wanted runs, so that any later change is a conflict
	moves, images, err := m.moveTags(c.Tags, m.images.All())
	if err != nil {
		return workload.App{Name: name}, false, err
	}
	app, err := wanted()
	if err != nil {
		return app, false, err
	}
	app = m.withAdopted(app)
	app.FileVersions = m.keptVersions(app)
	if _, missing := app.WithFiles(m.fileVersion); len(missing) > 0 {
		return app, false, topology.Invalidf("%s", workload.NotThere(app.Name, missing))
	}
	check := m.allowed
	if record.Value.Stopped && !start {
		check = m.plannable
	}
	if err := check(app); err != nil {
		return app, false, fmt.Errorf("deploy %s: %w", app.Name, err)
	}
	old := m.Revisions(app.Name)
	if err := m.recordHostVolumes(ctx, append(slices.Clip(old), app)...); err != nil {
		return app, false, fmt.Errorf("deploy %s: %w", app.Name, err)
	}
	rollout, _ := m.rollouts.Get(app.Name)
	next := workload.AppRecord{
		Name:       app.Name,
		Generation: record.Value.Generation + 1,
		Stopped:    record.Value.Stopped && !start,
	}
	if next.Source, err = c.nextSource(record.Value.Source, start); err != nil {
		return app, false, err
	}
	if exists {
		next.Turns = m.nextTurns(record.Value, rollout.Value, app)
		next.Revision = record.Value.Revision
		next.Replicas = m.keptReplicas(record.Value, app)
		next.FirstRevision = record.Value.FirstRevision
	} else {
		next.Revision, next.FirstRevision = m.firstRevision(app.Name)
	}
	if !start {
		removed := func(s string) bool { return app.Service(s) == nil }
		next.StoppedServices = slices.DeleteFunc(slices.Clone(record.Value.StoppedServices), removed)
	}
	c.applySelection(record.Value, &next, app)
	newProject, err := m.storeProject(ctx, &app, c, record.Revision)
	if err != nil {
		return app, false, fmt.Errorf("deploy %s: %w", app.Name, err)
	}
	// An app that stays stopped does not retry a failed rollout, but may request the rolled-back revision again.
	again := rollout.Value.WentBack(record.Value) || rollout.Value.Failed(record.Value) && !next.Stopped
	isCurrent := func(a workload.App) bool { return exists && a.Revision == next.Revision }
	if i := slices.IndexFunc(old, isCurrent); i >= 0 && sameApp(old[i], app) && !again {
		changed := c.changesRecord(record.Value, next)
		if !changed {
			next = record.Value
			with = nil
		}
		if len(newProject) > 0 || !sameImageChoices(old[i], app) {
			err = m.amendRevision(ctx, record, next, app, append(with, newProject...))
		} else if changed {
			err = m.apps.Commit(ctx, append(with, m.apps.OpPut(app.Name, record.Revision, next))...)
		}
		return old[i], changed && err == nil, err
	}
	if len(old) > 0 {
		next.Revision = max(next.Revision, old[0].Revision) + 1
	}
	app.Revision = next.Revision
	app.CreatedAt = m.opts.Now().UTC()
	app.By = c.By
	app.Reason = c.Reason
	app.ReasonCode = c.Code
	ops := append(with, m.revisions.Collection.OpCreate(revisionKey(app.Name, app.Revision), app))
	if app.OnCluster() { // another app may have taken what was free
		ops = append(ops, m.apps.Collection.OpCheckAll(others))
	}
	ops = append(ops, m.apps.OpPut(app.Name, record.Revision, next))
	ops = slices.Concat(ops, newProject, m.deleteRevisions(ctx, app, m.outdated(app, old)...), moves)
	checks := m.checkImages(images, app)
	// Checks that do not fit in the transaction are skipped.
	checks = checks[:min(len(checks), max(0, store.MaxTxnOps-len(ops)))]
	return m.commitRevision(ctx, app, append(ops, checks...), len(moves) > 0)
}

// commitRevision commits the operations that create a revision, and then deletes the files that no revision uses.
func (m *Manager) commitRevision(
	ctx context.Context,
	app workload.App,
	ops []store.Op,
	movesTags bool,
) (workload.App, bool, error) {
	revision, err := m.opts.Store.Commit(ctx, ops...)
	if err != nil {
		return app, false, fmt.Errorf("deploy %s: %w", app.Name, err)
	}
	if err := errors.Join(m.apps.Wait(ctx, revision), m.revisions.Wait(ctx, revision)); err != nil {
		return app, true, err
	}
	if movesTags { // the next deploy must resolve the tags to their new images
		if err := m.images.Wait(ctx, revision); err != nil {
			return app, true, err
		}
	}
	if err := m.forgetFiles(ctx, app.Name); err != nil { // the next deploy retries
		m.opts.Logger.Info("cannot delete files of earlier revisions", "app", app.Name, "error", err)
	}
	return app, true, nil
}

// outdated returns the revisions that can be deleted when a new one is added.
func (m *Manager) outdated(app workload.App, old []workload.App) []workload.App {
	rollout, _ := m.rollouts.Get(app.Name)
	kept := 0
	return slices.DeleteFunc(slices.Clone(old), func(a workload.App) bool {
		if a.Revision == rollout.Value.Good || a.Revision == rollout.Value.Revision {
			return true
		}
		kept++
		return kept < workload.RevisionsKept
	})
}

// sameApp reports whether two revisions are equal apart from their metadata.
func sameApp(a, b workload.App) bool {
	for _, x := range []*workload.App{&a, &b} {
		x.Revision = 0
		x.CreatedAt = b.CreatedAt
		x.By = ""
		x.Reason = ""
		x.ReasonCode = ""
		x.Parent = ""
		x.ProjectID = ""
		x.Services = withoutImageChoices(x.Services)
	}
	return sameJSON(a, b)
}

// EditApp changes an app's record. edit also receives the current rollout.
func (m *Manager) EditApp(
	ctx context.Context,
	name string,
	c Change,
	edit func(*workload.AppRecord, workload.Rollout) error,
) (workload.AppRecord, error) {
	var out workload.AppRecord
	with, err := c.ops(ctx)
	if err != nil {
		return out, err
	}
	revision, _, err := m.apps.Collection.Modify(ctx, name, func(r *workload.AppRecord) error {
		rollout, _ := m.rollouts.Get(name)
		kept := *r
		if err := edit(r, rollout.Value); err != nil {
			return err
		}
		r.Name = kept.Name
		if !reflect.DeepEqual(kept, *r) {
			r.Generation = kept.Generation + 1
			check := m.understood
			if r.Revision != kept.Revision {
				check = func(app workload.App) error { return firstError(app, m.understood, m.Hooks.admit) }
			}
			if kept.Stopped {
				check = m.allowed
			}
			if app, ok := m.revisions.Get(revisionKey(name, r.Revision)); ok && !r.Stopped {
				if err := check(app.Value); err != nil {
					return err
				}
			}
		}
		out = *r
		return nil
	}, store.WithOps(with...))
	if err != nil {
		return out, fmt.Errorf("change app %q: %w", topology.Shorten(name), err)
	}
	return out, m.apps.Wait(ctx, revision)
}

// RemoveApp deletes an app, its revisions and the files deployed with it. The nodes stop and remove its containers but
// keep its volumes.
func (m *Manager) RemoveApp(ctx context.Context, name string, c Change) error {
	if err := m.opts.Fresh(ctx); err != nil {
		return err
	}
	// Older versions did not record the host volumes on deploy.
	if err := m.recordHostVolumes(ctx, m.Revisions(name)...); err != nil && !errors.Is(err, store.ErrFull) {
		return fmt.Errorf("remove app %q: %w", topology.Shorten(name), err)
	}
	with, err := c.ops(ctx)
	if err != nil {
		return err
	}
	ops := append(with, m.apps.Collection.OpDelete(name, store.AnyRevision))
	ops = append(ops, m.deleteRevisions(ctx, workload.App{}, m.sharedRevisions(name)...)...)
	if text, _ := m.Original(ctx, name); text != "" {
		ops = append(ops, m.originals.OpDelete(name, store.AnyRevision))
	}
	revision, err := m.opts.Store.Commit(ctx, ops...)
	if errors.Is(err, store.ErrNotFound) { // an interrupted removal may have left files
		err = errors.Join(err, m.forgetFiles(ctx, name))
	}
	if err != nil {
		return fmt.Errorf("remove app %q: %w", topology.Shorten(name), err)
	}
	if err := errors.Join(m.apps.Wait(ctx, revision), m.revisions.Wait(ctx, revision)); err != nil {
		return err
	}
	return m.forgetFiles(ctx, name)
}

// Apps returns the status of all apps, sorted by name.
func (m *Manager) Apps() []workload.AppStatus { return m.describeAll(m.Instances("")) }

// Overview returns the results of Apps and Instances from one snapshot.
func (m *Manager) Overview() ([]workload.AppStatus, []workload.InstanceStatus) {
	instances := m.Instances("")
	return m.describeAll(instances), instances
}

func (m *Manager) describeAll(instances []workload.InstanceStatus) []workload.AppStatus {
	out := []workload.AppStatus{}
	byApp := map[string][]workload.InstanceStatus{}
	for _, i := range instances {
		byApp[i.App] = append(byApp[i.App], i)
	}
	for _, r := range m.apps.All() {
		out = append(out, m.describe(r.Value, byApp[r.Key]))
	}
	return out
}

// describe returns the status of the revision being rolled out, which is the desired revision or the rollback target.
func (m *Manager) describe(record workload.AppRecord, instances []workload.InstanceStatus) workload.AppStatus {
	rollout, _ := m.rollouts.Get(record.Name)
	shown := record.Revision
	if rollout.Value.WentBack(record) {
		shown = rollout.Value.Good
	}
	app, _ := m.revisions.Get(revisionKey(record.Name, shown))
	wanted, _ := m.revisions.Get(revisionKey(record.Name, record.Revision))
	s := workload.Describe(record, app.Value.WithReplicas(record.Replicas), rollout.Value, instances)
	s.CreatedAt = wanted.Value.CreatedAt
	s.By = wanted.Value.By
	s.Verdict = m.verdict(record, rollout.Value, s, instances)
	if s.State == workload.AppRunning && m.opts.Failing != nil && m.opts.Failing(s.Name) {
		s.Failing = true
	}
	if s.Failing {
		s.SetWhy(workload.Say("an instance has failed repeatedly, and has not run steadily since"))
	}
	if shown != record.Revision {
		s.LostRestrictions = wanted.Value.LostRestrictions(app.Value)
	}
	return s
}

// TryApp previews a deploy of app as if all changes could be made at once. changes lists the files that will have new
// content, such as "config NAME". It returns the resulting schedule and the secrets and configs that the cluster lacks.
func (m *Manager) TryApp(app workload.App, changes []string) (placement.Schedule, []string, error) {
	if err := m.allowed(app); err != nil {
		return placement.Schedule{}, nil, fmt.Errorf("deploy %s: %w", app.Name, err)
	}
	if _, _, untrusted := m.resolveImages(app); untrusted != nil {
		return placement.Schedule{}, nil, untrusted
	}
	data := app.Data()
	app.Protections = nil // the preview must not wait for data that is only set up after the deploy
	s, missing, err := m.changeApp(app, changes)
	if err != nil {
		return placement.Schedule{}, nil, err
	}
	for key, h := range s.Homes {
		h.Revision = 0
		s.Homes[key] = h
	}
	tried := s.Preview()
	tried.Moves = slices.DeleteFunc(tried.Moves, func(m placement.Move) bool {
		return m.App != app.Name && m.Why != workload.StoppedForPriority
	})
	tried.Moves = withConversions(tried.Moves, s, tried.Plans, data)
	for i, move := range tried.Moves {
		tried.Moves[i] = m.named(move)
	}
	tried.Pending = slices.DeleteFunc(tried.Pending, func(i workload.InstanceStatus) bool { return i.App != app.Name })
	return tried, missing, nil
}

// withConversions adds a move for each planned instance that is only recreated because its data gains or loses copies.
func withConversions(
	moves []placement.Move,
	s placement.Situation,
	plans map[string][]workload.Instance,
	data []workload.Data,
) []placement.Move {
	for _, d := range data {
		protected := d.Protection.Copies != nil
		if protected == (s.Homes[d.Key].Dir != "") {
			continue
		}
		why := "stops while volume " + d.Name + " is copied back to a plain volume"
		if protected {
			why = "stops while volume " + d.Name + " is copied to a protected disk, which may be on another node"
		}
		for _, b := range s.Boards {
			for _, i := range plans[b.Node.ID] {
				listed := slices.ContainsFunc(moves, func(m placement.Move) bool { return m.Instance == i.ID })
				if i.App == d.App && slices.Contains(d.Services, i.Service) && !listed {
					moves = append(moves, placement.Move{
						App:      i.App,
						Instance: i.ID,
						From:     b.Node.ID,
						To:       b.Node.ID,
						Why:      why,
					})
				}
			}
		}
	}
	return moves
}

// Drain returns what happens to a node's instances if it is put into Maintenance.
func (m *Manager) Drain(node string) ([]placement.DrainStep, error) {
	s, err := m.situation(nil)
	if err != nil {
		return nil, fmt.Errorf("plan the drain of node %s: %w", m.opts.Nodes.NameOf(node), err)
	}
	return s.Drain(node), nil
}

// AwaitsJob returns the result of [placement.Situation.AwaitsJob], or true while the state is unknown.
func (m *Manager) AwaitsJob(app string) bool {
	s, err := m.situation(nil)
	return err != nil || s.AwaitsJob(app)
}

// RebalanceSetting returns [topology.Config.Rebalance].
func (m *Manager) RebalanceSetting() string {
	config, _ := m.opts.Config() // nothing is scheduled without one
	return config.Rebalance
}

// Unbalanced returns the result of [placement.Situation.Unbalanced] for the current state.
func (m *Manager) Unbalanced(all bool) (services, rollingOut []string, err error) {
	s, err := m.situation(nil)
	if err != nil {
		return nil, nil, err
	}
	services, rollingOut = s.Unbalanced(all)
	return services, rollingOut, nil
}

// understood rejects an app that uses a feature unknown to a master or to a node that must run it, because the feature
// would be dropped silently.
func (m *Manager) understood(app workload.App) error {
	needs := app.Requires()
	if err := topology.Understood(m.opts.Nodes.Masters(), needs.Format, needs.Key); err != nil {
		return err
	}
	if topology.Understood(m.opts.Nodes.Values(), needs.Format, needs.Key) == nil {
		return nil
	}
	s, _, err := m.changeApp(app, nil)
	if err != nil {
		return err
	}
	nodes, needs := s.Upgrade(app.Name)
	return topology.Understood(nodes, needs.Format, needs.Key)
}

// Adapt fits an app to this cluster, and returns notes for the user about the changes and its data.
func (m *Manager) Adapt(app workload.App) (workload.App, []string) {
	app, notes := m.onNetwork(m.withAdopted(app))
	notes = append(notes, m.dataNotes(app)...)
	before, _ := m.currentRevision(app.Name) // zero for a new app
	return app, slices.Concat(notes, before.LostRestrictions(app), before.LostProtections(app))
}

// CheckMasterFormat returns an error if a node is too old to be a master, because it would drop unknown fields of apps
// or nodes.
func (m *Manager) CheckMasterFormat(n topology.Node) error {
	// The common case comes first, because the leader asks about every node after each change.
	if topology.Understood([]topology.Node{n}, topology.Format, "") == nil {
		return nil
	}
	if err := m.understandPublicPorts(n); err != nil {
		return err
	}
	for _, r := range m.revisions.All() {
		needs := r.Value.Requires()
		if err := topology.Understood([]topology.Node{n}, needs.Format, needs.Key); err != nil {
			return err
		}
	}
	return nil
}

// changeApp returns the situation after deploying app and updating the files in changes, and the secrets and configs
// that the cluster lacks.
func (m *Manager) changeApp(app workload.App, changes []string) (placement.Situation, []string, error) {
	s, err := m.situation(nil)
	if err != nil {
		return s, nil, err
	}
	record, exists := m.apps.Get(app.Name)
	rollout, _ := m.rollouts.Get(app.Name)
	app, _, _ = m.resolveImages(app) // the schedule reports images that run on no node
	app.Revision = record.Value.Revision + 1
	if !exists {
		app.Revision, record.Value.FirstRevision = m.firstRevision(app.Name)
	}
	app = app.WithReplicas(m.keptReplicas(record.Value, app))
	t := placement.Target{
		Record: workload.AppRecord{
			Name:     app.Name,
			Revision: app.Revision,
			Turns:    m.nextTurns(record.Value, rollout.Value, app),
		},
		Wanted: app,
	}
	t.Record.FirstRevision = record.Value.FirstRevision
	isApp := func(have placement.Target) bool { return have.Record.Name == app.Name }
	if i := slices.IndexFunc(s.Targets, isApp); i >= 0 {
		t.Rollout = s.Targets[i].Rollout
		t.Good = s.Targets[i].Good
		s.Targets = slices.Delete(s.Targets, i, i+1)
	}
	var missing []string
	t.Wanted, missing = app.WithFiles(func(kind workload.FileKind, name string) (string, bool) {
		if slices.Contains(changes, string(kind)+" "+name) {
			return "to come", true
		}
		return m.fileVersion(kind, name)
	})
	s.Targets = append(s.Targets, t)
	return s, missing, nil
}

// sameRollout ignores Since, which is the time of the write.
func sameRollout(a, b workload.Rollout) bool {
	a.Since = b.Since
	return reflect.DeepEqual(a, b)
}

// nextTurns returns the restart counters for app, the revision that follows record's. After a failed rollout:
//
// A service that reverts to the last good spec gets the counter of the containers that still run. A service that keeps
// the failed spec gets new containers, as in a restart. Nodes keep the failure count while a spec is unchanged, so the
// new revision would otherwise fail without an attempt. Services that the failed revision did not change are left
// alone, because their failures would count against the new revision.
func (m *Manager) nextTurns(record workload.AppRecord, rollout workload.Rollout, app workload.App) map[string]int {
	standing := rollout.StandingTurns(record)
	if !rollout.Failed(record) {
		return standing
	}
	wanted, _ := m.revisions.Get(revisionKey(record.Name, record.Revision))
	good, _ := m.revisions.Get(revisionKey(record.Name, rollout.Good))
	turns := map[string]int{}
	for _, s := range app.Services {
		runs := placement.HashOf(good.Value, s.Name, rollout.GoodTurns)
		failed := placement.HashOf(wanted.Value, s.Name, record.Turns)
		turn := standing[s.Name]
		switch {
		case placement.HashOf(app, s.Name, rollout.GoodTurns) == runs:
			turn = rollout.GoodTurns[s.Name]
		case placement.HashOf(app, s.Name, standing) == failed && m.hasFailed(record, s.Name):
			turn = max(turn, record.Turns[s.Name]) + 1
		}
		if turn > 0 {
			turns[s.Name] = turn
		}
	}
	return turns
}

// hasFailed reports whether an instance of the service in record's revision is failed or unhealthy, or has failed since
// it last worked.
func (m *Manager) hasFailed(record workload.AppRecord, service string) bool {
	for _, r := range m.opts.Reports.All() {
		for _, i := range r.Value.Instances {
			mine := i.App == record.Name && i.Service == service && i.Revision == record.Revision
			if mine && (i.Failures > 0 || i.State == workload.StateFailed || i.State == workload.StateUnhealthy) {
				return true
			}
		}
	}
	return false
}

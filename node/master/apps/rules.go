package apps

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// ErrBusy means that an app cannot be changed now, but may be later.
var ErrBusy = errors.New("try again later")

// State is an app as its rules see it.
type State struct {
	Record  workload.AppRecord
	Rollout workload.Rollout
	// App is the revision that the app runs or is changing to. It is shared, and must not be modified.
	App workload.App
}

// RollingOut reports whether an update, restart or rollback is in progress.
func (s State) RollingOut() bool {
	started := s.Rollout.Revision == s.Record.Revision && maps.Equal(s.Rollout.Turns, s.Record.Turns)
	return !started ||
		s.Rollout.State == workload.RolloutUpdating ||
		s.Rollout.State == workload.RolloutRollingBack && !s.Rollout.Paused()
}

// State returns the state of an app, or false if the app does not exist or its revision is unreadable.
func (m *Manager) State(name string) (State, bool) {
	record, _ := m.apps.Get(name)
	return m.stateOf(record.Value)
}

// States returns the available states, sorted by app name. Unlike Standing, it copies no revisions.
func (m *Manager) States() (out []State) {
	for _, r := range m.apps.All() {
		if s, ok := m.stateOf(r.Value); ok {
			out = append(out, s)
		}
	}
	return out
}

func (m *Manager) stateOf(record workload.AppRecord) (State, bool) {
	rollout, _ := m.rollouts.Get(record.Name)
	revision := record.Revision
	if rollout.Value.WentBack(record) {
		revision = rollout.Value.Good
	}
	app, ok := m.revisions.Get(revisionKey(record.Name, revision))
	return State{record, rollout.Value, app.Value}, ok
}

// Restart recreates the containers of services, as an update does. It fails if one is stopped or the app's update is
// paused, and returns ErrBusy during a rollout.
func (m *Manager) Restart(ctx context.Context, app string, c Change, services ...string) error {
	return m.editSettled(ctx, app, c, services, func(r *workload.AppRecord, s State) error {
		if s.Rollout.Paused() {
			return fmt.Errorf("%w: the update of app %s is paused", topology.ErrTransition, app)
		}
		r.TakeBack(s.Rollout)
		turns := map[string]int{}
		maps.Copy(turns, r.Turns)
		for _, name := range services {
			turns[name] = max(turns[name], s.Record.Turns[name]) + 1
		}
		r.Turns = turns
		return nil
	})
}

// SetReplicas sets the replica count of a service that is scaled by rules, without creating a revision. It fails if the
// service is stopped, and returns ErrBusy during a rollout.
func (m *Manager) SetReplicas(ctx context.Context, app string, c Change, service string, n int) error {
	return m.editSettled(ctx, app, c, []string{service}, func(r *workload.AppRecord, s State) error {
		r.Replicas = map[string]int{}
		maps.Copy(r.Replicas, s.Record.Replicas)
		r.Replicas[service] = n
		return firstError(s.App.WithReplicas(r.Replicas), m.withinLimits, m.checkNetworkCapacity)
	})
}

// editSettled changes the record of a running app that has the given services and is not being rolled out.
func (m *Manager) editSettled(
	ctx context.Context,
	app string,
	c Change,
	services []string,
	edit func(*workload.AppRecord, State) error,
) error {
	return loop.Retry(func() error {
		if err := m.opts.Fresh(ctx); err != nil {
			return err
		}
		record, _ := m.apps.Get(app)
		s, ok := m.stateOf(record.Value)
		switch {
		case !ok || slices.ContainsFunc(services, func(name string) bool { return s.App.Service(name) == nil }):
			return fmt.Errorf("%w: app %s has changed", ErrBusy, app)
		case slices.ContainsFunc(services, s.Record.Stops):
			return fmt.Errorf("%w: the service is stopped", topology.ErrTransition)
		case s.RollingOut():
			return fmt.Errorf("%w: app %s is being rolled out", ErrBusy, app)
		}
		next := s.Record
		next.Generation++
		if err := edit(&next, s); err != nil {
			return err
		}
		with, err := c.ops(ctx)
		if err != nil {
			return err
		}
		return m.apps.Commit(ctx, append(with, m.apps.OpPut(app, record.Revision, next))...)
	}, store.ErrConflict)
}

// keptReplicas returns the counts chosen by rules that still apply when app follows the revision of record. A new
// `replicas` in the file replaces the count, unless the service is autoscaled.
func (m *Manager) keptReplicas(record workload.AppRecord, app workload.App) map[string]int {
	before, _ := m.stateOf(record)
	kept := maps.Clone(record.Replicas)
	maps.DeleteFunc(kept, func(name string, _ int) bool {
		s := app.Service(name)
		old := before.App.Service(name)
		if s == nil || old == nil || !s.ScaledByRules() {
			return true
		}
		return s.Autoscale == nil && s.Replicas != old.Replicas
	})
	return kept
}

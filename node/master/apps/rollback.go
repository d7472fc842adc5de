package apps

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
)

// This file keeps an automatic rollback from undoing what protects an app: the replacement of a secret, and the
// restrictions of a website. Placement knows neither, so the leader changes the revision to which it returns.

// errSteered means that a schedule must be repeated, because a rollback has another target now.
var errSteered = fmt.Errorf("the target of a rollback has changed: %w", store.ErrConflict)

// steerRollbacks must be called before the plans of a schedule are written. It returns errSteered after a change.
func (o *leaderTerm) steerRollbacks(
	ctx context.Context,
	targets []placement.Target,
	rollouts map[string]workload.Rollout,
) error {
	m := o.m
	for _, t := range targets {
		name := t.Record.Name
		rollout := rollouts[name]
		if t.Good == nil || !rollout.WentBack(t.Record) {
			continue
		}
		if rollout.State == workload.RolloutRolledBack { // its target works
			rollout.Proven = 0
			rollouts[name] = rollout
		}
		var ops []store.Op
		if next := m.withSafeSecrets(t, rollout); next.Good != rollout.Good {
			if rollout.Stalled != "" {
				o.scheduler.progress.Trying = nil // the next target gets its own time to become ready
			}
			stored, _ := m.rollouts.Get(name)
			ops = append(ops, m.rollouts.OpPut(name, stored.Revision, next))
			rollout = next
		}
		// The revision itself gets the restrictions, so that a restart, a scale or an image update keeps them.
		good, _ := m.revisions.Get(revisionKey(name, rollout.Good))
		if restricted, changed := good.Value.WithRestrictionsOf(t.Wanted); changed {
			restricted.Reason += fmt.Sprintf(", with the restrictions of revision %d", t.Wanted.Revision)
			ops = append(ops, m.revisions.OpPut(good.Key, good.Revision, restricted))
		}
		if len(ops) == 0 {
			continue
		}
		if _, err := m.opts.Store.Commit(ctx, append(ops, o.scheduleFence())...); err != nil {
			return fmt.Errorf("prepare the rollback of app %s: %w", name, err)
		}
		if err := m.opts.Fresh(ctx); err != nil {
			return err
		}
		return errSteered
	}
	return nil
}

// withSafeSecrets returns a rollback with the target that it should have.
//
// A deploy may follow the replacement of a secret before the new value has been seen to work, for example while the app
// is stopped. If that deploy fails, the rollback returns to the replacement, and not to a value that may have leaked.
// Only if that does not work either, it continues to the revision that did.
func (m *Manager) withSafeSecrets(t placement.Target, r workload.Rollout) workload.Rollout {
	starts := !t.Rollout.WentBack(t.Record)
	switch {
	case starts:
		if replacement := m.untriedReplacement(t.Wanted, r); replacement != 0 {
			r.Proven = r.Good
			r.Good = replacement
			r.State = workload.RolloutRollingBack // placement may have found the good revision still running
		}
	case r.Stalled != "" && r.Proven != 0 && m.revisions.Has(revisionKey(r.App, r.Proven)):
		r.Good = r.Proven
		r.Proven = 0
		r.Stalled = ""
	}
	return r
}

// untriedReplacement returns the newest revision between the good and the failed one that has only replaced secrets,
// or 0. It skips those in which the service that has failed is the same, because the secret may be the cause.
func (m *Manager) untriedReplacement(failed workload.App, r workload.Rollout) int {
	good, _ := m.revisions.Get(revisionKey(r.App, r.Good))
	for _, a := range m.sharedRevisions(r.App) {
		untried := r.Good < a.Revision && a.Revision < r.Revision && !r.FailedRevision(a.Revision)
		if !untried || !replacesOnlySecrets(good.Value, a) {
			continue
		}
		culprit := r.Failures[len(r.Failures)-1].Service
		resolved, _ := a.WithFiles(m.fileVersion)
		if placement.HashOf(resolved, culprit, nil) != placement.HashOf(failed, culprit, nil) {
			return a.Revision
		}
	}
	return 0
}

func replacesOnlySecrets(before, after workload.App) bool {
	replaces := !maps.Equal(before.FileVersions, after.FileVersions)
	isSecret := func(ref, _ string) bool { return strings.HasPrefix(ref, workload.FileRef(workload.KindSecret, "")) }
	for _, a := range []*workload.App{&before, &after} {
		a.FileVersions = maps.Clone(a.FileVersions)
		maps.DeleteFunc(a.FileVersions, isSecret)
	}
	return replaces && sameApp(before, after)
}

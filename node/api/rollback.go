package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// RollbackRequest selects a revision of an app.
type RollbackRequest struct {
	App string `json:"-" path:"app"`
	// Revision is the revision to restore, or 0 for the previous healthy one.
	Revision int `json:"revision"`
	// DryRun only returns what would change.
	DryRun bool `json:"-" query:"dry_run"`
}

// RollBackApp redeploys an older revision of an app as a new revision. A stopped app stays stopped. A secret keeps
// its current value, unless every revision that the rollback undoes has replaced it.
var RollBackApp = op.Op[RollbackRequest, Deployment]{
	ID: "rollBackApp", Route: "POST /api/v1/apps/{app}/rollback", Summary: "roll back an app",
	Needs: auth.AppsWrite, On: func(r RollbackRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r RollbackRequest) (string, string) {
		return strings.TrimSuffix(fmt.Sprint("rollback to ", r.Revision), " to 0"), r.App
	},
}

// rollbackTarget returns the revision that r selects.
func (s *Service) rollbackTarget(r RollbackRequest) (workload.App, error) {
	name := r.App
	revision := r.Revision
	if _, _, err := s.AppRecords.App(name); err != nil {
		return workload.App{}, noApp(name, err)
	}
	apps := s.AppStatus.Apps()
	if i := slices.IndexFunc(apps, func(a workload.AppStatus) bool { return a.Name == name }); revision == 0 && i >= 0 {
		revision = apps[i].Previous
	}
	list := s.markedRevisions(name)
	i := slices.IndexFunc(list, func(a workload.App) bool { return a.Revision == revision })
	if i < 0 && revision == 0 {
		return workload.App{}, NotFoundf("app %s has no earlier healthy revision", name).
			WithHint("run `piccolo app history %s` to list the revisions", name)
	}
	if i < 0 {
		return workload.App{}, NotFoundf("app %s has no revision %d to roll back to", name, revision).
			WithHint("run `piccolo app history %s` to list the revisions", name)
	}
	return list[i], nil
}

// planRollback returns what a rollback from running to target deploys, and notes about its effects.
func (s *Service) planRollback(running, target workload.App) (app workload.App, notes []string) {
	back := running.RollBackTo(target, s.markedRevisions(target.Name), func(secret string) string {
		f, _ := s.FileStore.File(workload.KindSecret, secret) // a missing secret fails the rollback later
		return f.Of
	})
	for _, name := range back.Kept {
		notes = append(notes, fmt.Sprintf("secret %s keeps its current value, not that of revision %d",
			name, target.Revision))
	}
	for _, name := range back.Restored {
		notes = append(notes, fmt.Sprintf("secret %s gets its earlier value again, "+
			"because the rollback undoes its replacement", name))
	}
	back.App.Failed = false
	return back.App, notes
}

func (s *Service) rollBackApp(ctx context.Context, p auth.Principal, r RollbackRequest) (Deployment, error) {
	old, err := s.rollbackTarget(r)
	if err != nil {
		return Deployment{}, err
	}
	if err := s.mayRun(ctx, p, old); err != nil {
		return Deployment{}, err
	}
	if s.Hooks.CheckRollback != nil {
		if err := s.Hooks.CheckRollback(ctx, old); err != nil {
			return Deployment{}, err
		}
	}
	kept := append(s.keptVolumes(old), s.joinedNetworks(old)...)
	var notes []string
	edit := func(app *workload.App) error {
		next, secrets := s.planRollback(*app, old)
		notes = slices.Concat(kept, secrets, app.LostRestrictions(next), app.LostProtections(next))
		*app = next
		return nil
	}
	var d Deployment
	if r.DryRun {
		d, err = s.tryRevision(ctx, p, r.App, edit)
	} else {
		d, err = s.revise(ctx, p, r.App, fmt.Sprintf("rollback to %d", old.Revision), edit)
	}
	if err != nil {
		return Deployment{}, noApp(r.App, err)
	}
	d.Notes = notes
	return d, nil
}

func (s *Service) revise(
	ctx context.Context, p auth.Principal, name, reason string, edit func(*workload.App) error,
) (Deployment, error) {
	app, changed, err := s.AppRecords.ReviseApp(ctx, name, p.String(), reason, edit)
	return s.deployment(app, changed), err
}

// tryRevision is the dry run of revise.
func (s *Service) tryRevision(
	ctx context.Context, p auth.Principal, name string, edit func(*workload.App) error,
) (Deployment, error) {
	app, err := s.AppStatus.Running(name)
	if err == nil {
		err = edit(&app)
	}
	if err != nil {
		return Deployment{}, err
	}
	d := Deployment{App: name, DryRun: true}
	d.Diff, d.Summary = s.changesOf(p, app)
	record, _, _ := s.AppStatus.Rollout(name)
	d.Stopped = record.Stopped
	if !d.Stopped { // a stopped app starts nothing, and may share its ports with another
		s.trying.Lock()
		defer s.trying.Unlock()
		if err := ctx.Err(); err != nil {
			return Deployment{}, err
		}
		tried, missing, err := s.AppStatus.TryApp(app, nil)
		if err != nil {
			return Deployment{}, err
		}
		d.Moves = tried.Moves
		d.Pending = tried.Pending
		d.Missing = missing
	}
	d.Changed = len(d.Moves)+len(d.Diff) > 0
	return d, nil
}

package api

import (
	"cmp"
	"context"
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// AppConfigQuery selects a revision of an app.
type AppConfigQuery struct {
	App string `path:"app"`
	// Revision defaults to the desired revision or, after an automatic rollback, to the restored one.
	Revision int `query:"revision"`
}

// AppConfig is a revision of an app as a Compose file.
type AppConfig struct {
	App      string `json:"app"`
	Revision int    `json:"revision"`
	// Source is the Git repository that the app follows, if any.
	Source string `json:"source,omitempty"`
	// Current is the desired revision. Pass it as if_revision when deploying an edited file.
	Current int    `json:"current"`
	Compose string `json:"compose"`
}

// GetAppConfig returns a revision as a Compose file. The file has the values of environment variables, but only the
// names of secrets and configs.
var GetAppConfig = op.Op[AppConfigQuery, AppConfig]{
	ID: "getAppConfig", Route: "GET /api/v1/apps/{app}/config", Summary: "show an app as a Compose file",
	Needs: auth.ConfigsRead, On: func(q AppConfigQuery) auth.Resource { return auth.OfApp(q.App) },
}

func (s *Service) getAppConfig(_ context.Context, _ auth.Principal, q AppConfigQuery) (AppConfig, error) {
	// The record is read first, so that a concurrent deploy makes Current outdated rather than the file.
	record, _, err := s.AppRecords.App(q.App)
	app, other := s.AppStatus.Running(q.App)
	if err = noApp(q.App, cmp.Or(err, other)); err == nil && q.Revision != 0 {
		app, err = revisionOf(q.App, s.AppRecords.Revisions(q.App), q.Revision)
	}
	if err != nil {
		return AppConfig{}, err
	}
	text, err := compose.Export(s.AppStatus.AsWritten(app))
	return AppConfig{
		App:      q.App,
		Revision: app.Revision,
		Source:   record.Source.Redacted(),
		Current:  record.Revision,
		Compose:  text,
	}, err
}

// markedRevisions returns an app's revisions, newest first, with Failed set.
func (s *Service) markedRevisions(name string) []workload.App {
	list := s.AppRecords.Revisions(name)
	_, rollout, _ := s.AppStatus.Rollout(name)
	for i := range list {
		list[i].Failed = rollout.FailedRevision(list[i].Revision)
	}
	return list
}

func revisionOf(name string, list []workload.App, revision int) (workload.App, error) {
	if i := slices.IndexFunc(list, func(a workload.App) bool { return a.Revision == revision }); i >= 0 {
		return list[i], nil
	}
	return workload.App{}, NotFoundf("app %s has no revision %d", name, revision).
		WithHint("run `piccolo app history %s` to list the revisions", name)
}

// AppDiffQuery selects two revisions of an app.
type AppDiffQuery struct {
	App string `path:"app"`
	// From defaults to the last retained revision before To that did not fail, or else to the one before To.
	From int `query:"from"`
	// To defaults to the desired revision.
	To int `query:"to"`
	// Rollback compares From with the result of rolling it back to To, in which secrets may keep their values.
	Rollback bool `query:"rollback"`
}

// AppDiff lists what differs between two revisions of an app.
type AppDiff struct {
	App     string                `json:"app"`
	From    int                   `json:"from"`
	To      int                   `json:"to"`
	Changes []workload.Difference `json:"changes"`
	// Summary is Changes in the user's names, for display.
	Summary []workload.Difference `json:"summary,omitempty"`
	// Notes says what a rollback does with each secret that was replaced.
	Notes []string `json:"notes,omitempty"`
}

// DiffApp compares two revisions. Environment values and commands are compared only if the caller may see them.
// A secret with another value is named, without its values.
var DiffApp = op.Op[AppDiffQuery, AppDiff]{
	ID: "diffApp", Route: "GET /api/v1/apps/{app}/diff", Summary: "compare two revisions of an app",
	Needs: auth.AppsRead, On: func(q AppDiffQuery) auth.Resource { return auth.OfApp(q.App) },
}

func (s *Service) diffApp(_ context.Context, p auth.Principal, q AppDiffQuery) (AppDiff, error) {
	record, _, err := s.AppRecords.App(q.App)
	if err != nil {
		return AppDiff{}, noApp(q.App, err)
	}
	list := visible(p, s.markedRevisions(q.App), seeRevision)
	to, err := revisionOf(q.App, list, cmp.Or(q.To, record.Revision))
	if err != nil {
		return AppDiff{}, err
	}
	if i := slices.IndexFunc(list, func(a workload.App) bool { return a.Revision < to.Revision && !a.Failed }); i >= 0 {
		q.From = cmp.Or(q.From, list[i].Revision)
	} else if i := slices.IndexFunc(list, func(a workload.App) bool { return a.Revision < to.Revision }); i >= 0 {
		q.From = cmp.Or(q.From, list[i].Revision)
	} else if q.From == 0 {
		return AppDiff{}, NotFoundf("app %s has no revision before %d to compare it with", q.App, to.Revision).
			WithHint("run `piccolo app config %s` to see the whole app", q.App)
	}
	from, err := revisionOf(q.App, list, q.From)
	if err != nil {
		return AppDiff{}, err
	}
	var notes []string
	if q.Rollback {
		to, notes = s.planRollback(from, to)
	}
	return AppDiff{
		App:     q.App,
		From:    from.Revision,
		To:      to.Revision,
		Changes: compose.Diff(from, to),
		Summary: compose.Summary(from, to),
		Notes:   notes,
	}, nil
}

// changesOf returns the values that a deploy of app would change. It returns nil for a new app.
func (s *Service) changesOf(p auth.Principal, app workload.App) (diff, summary []workload.Difference) {
	running, err := s.AppStatus.Running(app.Name)
	if app = s.AppStatus.Pinned(app); err != nil || !seeRevision(p, &running) || !seeRevision(p, &app) {
		return nil, nil
	}
	return compose.Diff(running, app), compose.Summary(running, app)
}

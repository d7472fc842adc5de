package editor

import (
	"context"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

// DiffProject lists the text files that differ between the projects of two revisions, with their changed lines. The
// files are not found if the cluster has no project for one of the revisions.
var DiffProject = op.Op[api.AppDiffQuery, []deploy.ChangedFile]{
	ID: "diffAppProject", Route: "GET /api/v1/apps/{app}/project/diff", Summary: "compare two revisions' project files",
	Needs: auth.ConfigsRead, On: func(q api.AppDiffQuery) auth.Resource { return auth.OfApp(q.App) },
}

func (s server) diff(ctx context.Context, p auth.Principal, q api.AppDiffQuery) ([]deploy.ChangedFile, error) {
	revisions, err := api.DiffApp.Run(ctx, s.Router, p, q) // applies the defaults
	if err != nil {
		return nil, err
	}
	before, err := s.texts(ctx, p, q.App, revisions.From)
	if err != nil {
		return nil, err
	}
	after, err := s.texts(ctx, p, q.App, revisions.To)
	if err != nil {
		return nil, err
	}
	return deploy.Edits{Before: before, After: after}.Files(), nil
}

// texts returns the text files of a revision as p may see them, by path.
func (s server) texts(ctx context.Context, p auth.Principal, app string, revision int) (map[string]string, error) {
	kept, err := deploy.GetProject.Run(ctx, s.Router, p, api.AppConfigQuery{App: app, Revision: revision})
	if err != nil {
		return nil, err
	}
	if kept.Project == nil {
		return nil, api.NotFoundf("the cluster has no project files for revision %d of app %s", revision, app).
			WithHint("run `piccolo app diff %s` to compare the values", app)
	}
	return kept.Project.Texts(), nil
}

package editor

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
)

type server struct{ *feature.Host }

// project serves deploy.GetProject.
func (s server) project(ctx context.Context, p auth.Principal, q api.AppConfigQuery) (deploy.KeptProject, error) {
	out := deploy.KeptProject{Caller: p.String()}
	if _, err := s.Cluster.App(q.App); err != nil {
		return out, err
	}
	// The record is read first, so that a concurrent deploy makes Current outdated rather than the files.
	record, _, _ := s.Rollout(q.App)
	out.Current = record.Revision
	out.Spec, _ = s.Revisions().Running(q.App) // an unreadable revision must not prevent the deploy that replaces it
	if q.Revision != 0 {
		all := s.Revisions().Revisions(q.App)
		at := slices.IndexFunc(all, func(a workload.App) bool { return a.Revision == q.Revision })
		if at < 0 {
			return deploy.KeptProject{}, api.NotFoundf("app %s has no revision %d", q.App, q.Revision).
				WithHint("run `piccolo app history %s` to list the revisions", q.App)
		}
		out.Spec = all[at]
	}
	var err error
	out.Project, err = s.Revisions().Project(ctx, out.Spec)
	return out, err
}

package editor

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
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
	if out.Project == nil {
		return out, err
	}
	// Release 1.0 has kept all of .env. Edits are based on this answer, so they cannot use the rest either.
	if p.Confined() {
		out.Project = new(compose.WithoutUnusedVariables(*out.Project))
	}
	if format := api.ClientFormat(ctx); 0 < format && format < mergesEnvFormat {
		hideEnvChanges(out.Project)
	}
	return out, nil
}

// mergesEnvFormat is the first format whose `app fetch --update` merges an env file. Earlier ones overwrite a file that
// has changed in the cluster, which would delete the user's other variables.
const mergesEnvFormat = 6

func hideEnvChanges(project *keptproject.Project) {
	envFiles := compose.EnvFiles(*project)
	for i, f := range project.Files {
		if slices.Contains(envFiles, f.Path) {
			project.Files[i].Changed.Version = 0
		}
	}
}

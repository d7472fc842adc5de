package rest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

// parsedUpload is an upload with the project that the cluster has for its app.
type parsedUpload struct {
	compose.Result
	kept deploy.KeptProject
}

func (q uploadQuery) choices() deploy.Choices {
	return deploy.Choices{Conflicts: q.Conflicts, Paths: tree.Choices{Remove: q.RemoveFiles}}
}

// uploadRequest returns the options for parsing an upload. The parsing sets kept.
func (h *Handler) uploadRequest(c call, q uploadQuery, kept *deploy.KeptProject) (deploy.Request, error) {
	load := func(app string) (_ compose.Deployed, err error) {
		query := api.AppConfigQuery{App: app, Revision: q.Revision}
		*kept, err = deploy.IfKept(deploy.GetProject.Run(c.Context(), h.opts.Service.Router, c.principal, query))
		return kept.Deployed(), err
	}
	if q.Project == "" {
		if len(q.Delete) > 0 || q.Revision != 0 {
			return deploy.Request{},
				api.Invalidf("deploy: the parameters delete and revision need the parameter project")
		}
		files := slices.DeleteFunc(q.Files, func(name string) bool { return name == "" })
		return deploy.Request{Name: q.Name, Files: files, Deployed: load}, nil
	}
	deployed, err := load(q.Name)
	if err != nil {
		return deploy.Request{}, err
	}
	if kept.Project == nil || kept.Spec.ProjectID != q.Project {
		return deploy.Request{}, api.Conflictf("deploy %s: the project has changed since you opened it",
			topology.Shorten(q.Name)).WithHint("copy your changes, discard them, and edit the new files")
	}
	return deploy.Request{
		Edit: &deploy.Edit{Project: *kept.Project, Deleted: q.Delete},
		Deployed: func(app string) (compose.Deployed, error) {
			if app != q.Name {
				return deployed, api.Invalidf("deploy %s: an edit cannot rename the app to %s", q.Name, app).
					WithHint("keep the name, or create another app on the page Deploy")
			}
			return deployed, nil
		},
	}, nil
}

// compareWithRunning replaces the project on which an edit is based with that of the running revision. A plan shows
// what the deploy changes, even if the user has edited a failed or an earlier revision.
func (h *Handler) compareWithRunning(c call, q uploadQuery, read *parsedUpload) (err error) {
	if q.Revision == 0 {
		return nil
	}
	running := api.AppConfigQuery{App: q.Name}
	read.kept, err = deploy.GetProject.Run(c.Context(), h.opts.Service.Router, c.principal, running)
	return err
}

// undone returns the warnings about changes that a folder, which is not based on the kept project, undoes.
func (u parsedUpload) undone(q uploadQuery) []string {
	if q.Project != "" || q.IfRevision != 0 {
		return nil
	}
	return u.kept.Undone(u.Project, deploy.Baseline{}, time.UTC)
}

// overrides returns the rollbacks and scales among an app's revisions. changed means that the deploy changes the app.
func (h *Handler) overrides(c call, revisions []workload.App, changed bool) deploy.Overrides {
	return deploy.Overrides{
		Revisions: revisions,
		Project: func(revision int) *keptproject.Project {
			query := api.AppConfigQuery{App: revisions[0].Name, Revision: revision}
			kept, _ := deploy.GetProject.Run(c.Context(), h.opts.Service.Router, c.principal, query) // zero on error
			return kept.Project
		},
		Changes: func() bool { return changed },
		Zone:    time.UTC,
	}
}

// describeFiles adds the changed files, with their lines, to the result of a dry run.
func (u parsedUpload) describeFiles(
	out *api.UploadDeployment,
	deliveries *deploy.Deliveries,
	files []deploy.FileChange,
) {
	edits := deploy.EditsOf(u.kept.Project, u.Result, deliveries)
	out.Deployment.Summary = edits.Show(out.Deployment.Summary)
	out.Removable = deliveries.Removable
	summarized := len(out.Deployment.Summary) > 0 // not for a new app
	for _, delivered := range deliveries.Changes {
		if !summarized {
			out.Notes = append(out.Notes, "the deploy delivers "+delivered)
		}
	}
	for _, f := range files {
		isPath := strings.HasPrefix(f.Shown, ".") // the notes of the Compose file mention it
		if isPath || f.Own && summarized {
			continue
		}
		out.Notes = append(out.Notes, fmt.Sprintf("the deploy %s the %s (%s)", f.Verb, f.Shown, f.Why))
	}
}

package rest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/workload/compose"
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

// replacedEdits returns the warnings about changes that a folder, which is not based on the kept project, undoes. They
// need no consent, because the caller's own earlier upload looks like an edit in the console.
func (u parsedUpload) replacedEdits(q uploadQuery) []string {
	if q.Project != "" || q.IfRevision != 0 {
		return nil
	}
	return u.kept.Undone(u.Project, deploy.Baseline{}, time.UTC)
}

// undoneBy returns a sentence for each rollback or scale that a deploy of the upload undoes.
func (h *Handler) undoneBy(c call, read parsedUpload) ([]string, error) {
	router := h.opts.Service.Router
	changesApp := func() bool {
		request, _, err := h.putFiles(c, read, true)
		if err != nil { // the deploy itself reports it
			return false
		}
		d, _ := api.DeployApp.Run(c.Context(), router, c.principal, request) // likewise
		return d.Changed
	}
	overrides, err := deploy.OverridesOn(c.Context(), router, c.principal, read.App.Name, changesApp)
	return overrides.Undone(read.Result), err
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

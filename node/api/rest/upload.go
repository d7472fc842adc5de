package rest

import (
	"context"
	"errors"
	"fmt"
	"mime/multipart"
	"net/http"
	"os"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// uploadTime is the timeout for receiving an upload, and answerTime the timeout for responding to it.
const uploadTime, answerTime = time.Minute, 3 * time.Minute

type uploadQuery struct {
	// DryRun only returns what would change.
	DryRun bool `query:"dry_run"`
	// IfRevision, unless it is 0, refuses the deploy if the app's desired revision is another one.
	IfRevision int `query:"if_revision"`
	// Name is the app name. It is required if neither the Compose file nor its directory provides one.
	Name string `query:"name"`
	// Files lists the Compose files in the upload. The default is compose.yaml or one of its usual alternatives.
	Files []string `query:"file"`
	// Project makes the upload an edit: its files replace or add to those of the kept project with this project_id,
	// which must still be that of Revision. Revision defaults to the running one. Delete lists the files to delete.
	Project  string   `query:"project"`
	Revision int      `query:"revision"`
	Delete   []string `query:"delete"`
	// Conflicts is "overwrite" or "keep", for files that have changed in both the project and a writable path.
	Conflicts string `query:"conflicts"`
	// RemoveFiles selects where the files that the project no longer has are moved to an old copy.
	RemoveFiles []string `query:"remove_files"`
	// Undo allows the deploy to undo a rollback or a scale.
	Undo bool `query:"undo"`
}

// deployUpload is the equivalent of `piccolo deploy` for a browser. The upload has at most 4 MiB in 500 files. No other
// files or variables of the master are read, and no images are built. A relative path that a service writes to is below
// /srv/piccolo-apps/APP on the nodes.
var deployUpload = op.Op[uploadQuery, api.UploadDeployment]{
	ID: "deployUpload", Route: "POST /api/v1/console/deploy", Summary: "deploy uploaded Compose files",
	Needs: auth.AppsWrite, Flags: op.NoWait | op.HandlerAudits,
	On:    func(q uploadQuery) auth.Resource { return auth.Resource{App: q.Name, Filtered: true} },
	Audit: func(q uploadQuery) (string, string) { return "deploy", q.Name },
}

func (h *Handler) deployUpload(c call, q uploadQuery) error {
	read, err := h.readUpload(c, q)
	if err != nil {
		return err
	}
	deliveries := deploy.DeliveriesOn(h.opts.Service.Router, c.principal, q.choices())
	if err := deliveries.Plan(c.Context(), &read.Result); err != nil {
		return err
	}
	undone, err := h.undoneBy(c, read)
	if err != nil {
		return err
	}
	lacksConsent := len(undone) > 0 && !q.Undo && !q.DryRun
	// An outdated edit must not change shared files, and its author must learn of that first.
	if q.IfRevision != 0 && !q.DryRun && (len(read.Files) > 0 || lacksConsent) {
		request := api.DeployRequest{Name: read.App.Name, App: read.App, DryRun: true, IfRevision: q.IfRevision}
		if _, err := api.DeployApp.Run(c.Context(), h.opts.Service.Router, c.principal, request); err != nil {
			return err
		}
	}
	if lacksConsent {
		return deploy.RefuseUndoing(undone, "show the plan again and deploy it, or add the parameter undo=true")
	}

	request, changes, err := h.putFiles(c, read, q.DryRun)
	if err == nil && !q.DryRun {
		err = deliveries.Send(c.Context())
	}
	if err != nil {
		return err
	}
	request.IfRevision = q.IfRevision
	request.App.Original = read.Text
	if read.Project != nil {
		read.Project.Changed.Console = true
		request.App.Project = read.Project
	}
	out := api.UploadDeployment{App: request.Name, Undone: undone}
	out.Deployment, err = api.DeployApp.Run(c.Context(), h.opts.Service.Router, c.principal, request)
	if q.DryRun && err == nil {
		err = h.compareWithRunning(c, q, &read)
	}
	if q.DryRun {
		read.describeFiles(&out, deliveries, changes)
	}
	read.addNotes(&out, slices.Concat(read.replacedEdits(q), undone, deliveries.Warnings))
	return answer(c, out, err)
}

// putFiles stores the secrets and configs of an upload, unless dryRun is set. It returns the request that deploys them.
func (h *Handler) putFiles(c call, read parsedUpload, dryRun bool) (api.DeployRequest, []deploy.FileChange, error) {
	put := func(ctx context.Context, kind workload.FileKind, name string, in api.FileContent) (api.FileChanged, error) {
		return h.opts.Service.PutFile(ctx, c.principal, kind, api.FileRequest{Name: name, DryRun: dryRun, File: in})
	}
	app, changes, err := deploy.PutFiles(c.Context(), put, read.App, read.Files)
	request := api.DeployRequest{Name: app.Name, App: app, DryRun: dryRun}
	if dryRun {
		for _, f := range changes {
			request.Changes = append(request.Changes, f.What)
		}
	}
	return request, changes, err
}

// readUpload parses the upload. It checks the size and content type before reading the body.
func (h *Handler) readUpload(c call, q uploadQuery) (read parsedUpload, err error) {
	tooLarge := &api.Error{
		Kind:    api.KindTooLarge,
		Message: fmt.Sprintf("deploy: the upload is larger than %d MiB", api.MaxUpload>>20),
		Hint:    deploy.TooLargeHint,
	}
	if c.ContentLength > api.MaxUpload {
		return read, tooLarge
	}
	c.Body = http.MaxBytesReader(c.w, c.Body, api.MaxUpload)
	var parts *multipart.Reader
	if parts, err = c.MultipartReader(); err != nil {
		return read, &statusError{http.StatusUnsupportedMediaType,
			api.Invalidf("unsupported content type %q", topology.Shorten(c.Header.Get("Content-Type"))).
				WithHint("send multipart/form-data")}
	}
	if h.opts.Uploads == nil {
		return read, api.Unavailablef("deploy: this master does not accept uploads").WithHint("use `piccolo deploy`")
	}
	request, err := h.uploadRequest(c, q, &read.kept)
	if err != nil {
		return read, err
	}
	request.Past = func(app string) (compose.Past, error) {
		revisions, err := api.ListRevisions.Run(c.Context(), h.opts.Service.Router, c.principal, app)
		if err != nil && api.Classify(err).Kind != api.KindNotFound {
			return compose.Past{}, err
		}
		paths, err := deploy.ListPaths.Run(c.Context(), h.opts.Service.Router, c.principal, app)
		past := deploy.Past(revisions, paths)
		past.Partial = true
		return past, err
	}
	rc := http.NewResponseController(c.w)
	_ = rc.SetReadDeadline(time.Now().Add(uploadTime))
	_ = rc.SetWriteDeadline(time.Now().Add(answerTime))
	read.Result, err = h.opts.Uploads.Read(c.Context(), parts, request, func(app, service string) (compose.Home, error) {
		revisions, err := api.ListRevisions.Run(c.Context(), h.opts.Service.Router, c.principal, app)
		if err != nil && api.Classify(err).Kind != api.KindNotFound {
			return compose.Home{}, err
		}
		return deploy.Home(revisions, service, "", func(ref string) (topology.Node, error) {
			return api.GetNode.Run(c.Context(), h.opts.Service.Router, c.principal, ref)
		})
	})
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return read, tooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		timedOut := api.Invalidf("deploy: the upload timed out").WithHint(deploy.TooLargeHint)
		return read, &statusError{http.StatusRequestTimeout, timedOut}
	case err == nil:
		_ = rc.SetReadDeadline(time.Time{}) // the read deadline must not cut off a slow response
	}
	return read, err
}

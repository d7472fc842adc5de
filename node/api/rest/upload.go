package rest

import (
	"context"
	"errors"
	"fmt"
	"mime/multipart"
	"net/http"
	"os"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// uploadTime is the timeout for receiving an upload, and answerTime the timeout for responding to it.
const uploadTime, answerTime = time.Minute, 3 * time.Minute

// deployUpload is the equivalent of `piccolo deploy` for files uploaded by a browser.
func (h *Handler) deployUpload(c call) error {
	dryRun, err := flag(c.Request, "dry_run")
	if err != nil {
		return err
	}
	read, err := h.readUpload(c)
	if err != nil {
		return err
	}
	service, put := h.opts.Service, h.opts.Service.PutFile
	if dryRun {
		put = service.TryFile
	}
	app, changes, err := deploy.PutFiles(c.Context(), func(ctx context.Context, kind workload.FileKind, name string, in api.FileContent) (api.FileChanged, error) {
		return put(ctx, c.principal, kind, name, in)
	}, read.App, read.Files)
	if err != nil {
		return err
	}
	out := api.UploadDeployment{App: app.Name, Notes: deploy.Notes(read.Warnings, "")}
	if !dryRun {
		out.Deployment, err = service.Deploy(c.Context(), c.principal, app)
		for _, image := range out.Deployment.Loose {
			out.Notes = append(out.Notes, deploy.LooseNote(image))
		}
		return answer(c, out, err)
	}
	var changed []string
	for _, f := range changes {
		changed = append(changed, f.What)
		out.Notes = append(out.Notes, fmt.Sprintf("the deploy %s the %s: %s", f.Verb, f.What, f.Why))
	}
	out.Deployment, err = service.TryDeploy(c.Context(), c.principal, app, changed)
	return answer(c, out, err)
}

// readUpload parses the upload. It checks authorization, size and content type before reading the body.
func (h *Handler) readUpload(c call) (read compose.Result, err error) {
	query := c.URL.Query()
	request := deploy.Request{Name: query.Get("name")}
	for _, name := range query["file"] {
		if name != "" {
			request.Files = append(request.Files, name)
		}
	}
	if err := h.opts.Service.AuthorizeUpload(c.Context(), c.principal, request.Name); err != nil {
		return read, err
	}
	tooLarge := &api.Error{Kind: api.KindTooLarge, Message: fmt.Sprintf("deploy: the upload is larger than %d MiB", api.MaxUpload>>20), Hint: deploy.TooLargeHint}
	if c.ContentLength > api.MaxUpload {
		return read, tooLarge
	}
	c.Body = http.MaxBytesReader(c.w, c.Body, api.MaxUpload)
	var parts *multipart.Reader
	if parts, err = c.MultipartReader(); err != nil {
		return read, &statusError{http.StatusUnsupportedMediaType,
			api.Invalidf("unsupported content type %q", topology.Shorten(c.Header.Get("Content-Type"))).WithHint("send multipart/form-data")}
	}
	if h.opts.Uploads == nil {
		return read, api.Unavailablef("deploy: this master does not accept uploads").WithHint("use `piccolo deploy`")
	}
	rc := http.NewResponseController(c.w)
	_, _ = rc.SetReadDeadline(time.Now().Add(uploadTime)), rc.SetWriteDeadline(time.Now().Add(answerTime))
	read, err = h.opts.Uploads.Read(c.Context(), parts, request, func(app, service string) (compose.Home, error) {
		revisions, err := h.opts.Service.Revisions(c.Context(), c.principal, app)
		if err != nil && api.Classify(err).Kind != api.KindNotFound {
			return compose.Home{}, err
		}
		return deploy.Home(revisions, service, "", func(ref string) (topology.Node, error) { return h.opts.Service.Node(c.Context(), c.principal, ref) })
	})
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return read, tooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		return read, &statusError{http.StatusRequestTimeout, api.Invalidf("deploy: the upload timed out").WithHint(deploy.TooLargeHint)}
	case err == nil:
		_ = rc.SetReadDeadline(time.Time{}) // the read deadline must not cut off a slow response
	}
	return read, err
}

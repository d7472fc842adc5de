package editor

import (
	"bytes"
	"cmp"
	"context"
	"mime/multipart"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// EditableFile is a Compose file that deploys a revision without other files or variables.
type EditableFile struct {
	api.AppConfig
	// Origin is "own" for the file of the last deploy, "adjusted" for that file with some of the revision's values
	// filled in, and "generated" otherwise.
	Origin string `json:"origin"`
}

// GetFile returns a revision as a Compose file that is based on the user's own, if the cluster has it.
var GetFile = op.Op[api.AppConfigQuery, EditableFile]{
	ID: "getAppFile", Route: "GET /api/v1/apps/{app}/compose", Summary: "show an app's own Compose file",
	Needs: auth.ConfigsRead, On: func(q api.AppConfigQuery) auth.Resource { return auth.OfApp(q.App) }, Flags: op.Long,
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	op.Handle(h.Router, deploy.GetProject, server{h}.project)
	op.Handle(h.Router, DiffProject, server{h}.diff)
	getFile := func(ctx context.Context, p auth.Principal, q api.AppConfigQuery) (EditableFile, error) {
		config, err := api.GetAppConfig.Run(ctx, h.Router, p, q)
		out := EditableFile{config, "generated"}
		if err != nil || h.Uploads == nil {
			return out, err
		}
		own, err := h.Revisions().Original(ctx, q.App)
		if own == "" {
			return out, err
		}
		switch text, err := align(ctx, h, p, config, own); {
		case err != nil && api.Classify(err).Kind == api.KindUnavailable:
			return out, err
		case text == own:
			out.Compose = text
			out.Origin = "own"
		case text != "":
			out.Compose = text
			out.Origin = "adjusted"
		}
		return out, nil // a stored file that cannot be read must not prevent edits
	}
	op.Handle(h.Router, GetFile, getFile)
}

// align runs [compose.Original.Align] in the parser process, which will also read the edited file.
func align(ctx context.Context, h *feature.Host, p auth.Principal, config api.AppConfig, text string) (string, error) {
	revisions := h.Revisions().Revisions(config.App)
	original := &compose.Original{Text: text, Configs: map[string]string{}}
	for _, r := range revisions {
		if r.Revision != config.Revision {
			continue
		}
		for _, s := range r.Services {
			for _, use := range s.Spec.Configs {
				if f, err := h.File(workload.KindConfig, use.Name); err == nil {
					original.Configs[compose.ConfigID(cmp.Or(f.Of, f.Name), f.Content)] = f.Name
				}
			}
		}
	}
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	if err := cmp.Or(form.WriteField("compose.yaml", config.Compose), form.Close()); err != nil {
		return "", err
	}
	past := func(app string) (compose.Past, error) {
		paths, err := deploy.ListPaths.Run(ctx, h.Router, p, app)
		past := deploy.Past(revisions, paths)
		past.Partial = true
		return past, err
	}
	read, err := h.Uploads.Read(ctx, multipart.NewReader(&body, form.Boundary()),
		deploy.Request{Name: config.App, Past: past, Original: original},
		func(_, service string) (compose.Home, error) {
			return deploy.Home(revisions, service, "", h.Cluster.Node)
		})
	return read.Text, err
}

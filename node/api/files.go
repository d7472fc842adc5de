package api

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/storeerr"
	"piccolo.io/piccolo/topology"
)

// Files stores the cluster's secrets and configs. It is available only on masters.
type Files interface {
	// Files lists the files of a kind, sorted by name and without content.
	Files(kind workload.FileKind) []workload.File
	// File returns a file with its content.
	File(kind workload.FileKind, name string) (workload.File, error)
	PutFile(
		ctx context.Context,
		kind workload.FileKind,
		name string,
		content []byte,
		by string,
	) (workload.File, bool, error)
	// BringFile stores content deployed with an app under a generated name. limited restricts the app to its share of
	// the cluster's limits.
	BringFile(
		ctx context.Context,
		kind workload.FileKind,
		app, name string,
		content []byte,
		by string,
		limited bool,
	) (workload.File, bool, error)
	RemoveFile(ctx context.Context, kind workload.FileKind, name string) error
	// FileFor returns a file to a node whose plan has an instance that uses it.
	FileFor(ctx context.Context, connection, node string, kind workload.FileKind, name string) (workload.File, error)
}

// FileContent is the body of a request to store a secret or config.
type FileContent struct {
	// Content is base64 in JSON.
	Content []byte `json:"content"`
	// App is the app whose Compose file defines the file. If it is set, each version is stored as a separate file, so
	// that earlier revisions keep their content, and the response has the generated name.
	App string `json:"app,omitempty"`
	// Base names a secret with a directory of App's project. Content is then a tar.gz archive, to which the files of
	// Base that it lacks are added, except those in Deleted.
	Base    string   `json:"base,omitempty"`
	Deleted []string `json:"deleted,omitempty"`
}

// FileChanged is the response to a change to a secret or config.
type FileChanged struct {
	workload.File
	// Changed is false if the file already had this content.
	Changed bool `json:"changed"`
	// Replaced is set if the file had other content. Updated lists the apps whose services get the content now.
	Replaced bool     `json:"replaced,omitempty"`
	Updated  []string `json:"updated,omitempty"`
}

// FileRequest is a request to store a secret or config.
type FileRequest struct {
	Name string `path:"name"`
	// DryRun only reports whether the content would change. The response describes the current file, and has no version
	// if the file does not exist.
	DryRun bool        `query:"dry_run"`
	File   FileContent `body:"json"`
}

// ListSecrets lists the secrets without their content.
var ListSecrets = op.Op[op.None, []workload.File]{
	ID: "listSecrets", Route: "GET /api/v1/secrets", Summary: "list the secrets",
	Needs: auth.AppsRead, On: op.Filtered[op.None],
}

// PutSecret stores a secret. Services that use it are updated with the new content.
var PutSecret = op.Op[FileRequest, FileChanged]{
	ID: "putSecret", Route: "PUT /api/v1/secrets/{name}", Summary: "store a secret",
	Needs: auth.AppsWrite, On: func(r FileRequest) auth.Resource { return auth.OfApp(r.File.App) },
	Audit: func(r FileRequest) (string, string) { return "put", "secret " + r.Name },
}

// RemoveSecret removes a secret that no app uses.
var RemoveSecret = op.Op[string, op.None]{
	ID: "removeSecret", Route: "DELETE /api/v1/secrets/{name}", Summary: "remove a secret",
	Needs: auth.AppsWrite,
	Audit: func(name string) (string, string) { return "remove", "secret " + name },
}

// ListConfigs lists the configs without their content.
var ListConfigs = op.Op[op.None, []workload.File]{
	ID: "listConfigs", Route: "GET /api/v1/configs", Summary: "list the configs",
	Needs: auth.AppsRead, On: op.Filtered[op.None],
}

// PutConfig stores a config. Services that use it are updated with the new content.
var PutConfig = op.Op[FileRequest, FileChanged]{
	ID: "putConfig", Route: "PUT /api/v1/configs/{name}", Summary: "store a config",
	Needs: auth.AppsWrite, On: func(r FileRequest) auth.Resource { return auth.OfApp(r.File.App) },
	Audit: func(r FileRequest) (string, string) { return "put", "config " + r.Name },
}

// RemoveConfig removes a config that no app uses.
var RemoveConfig = op.Op[string, op.None]{
	ID: "removeConfig", Route: "DELETE /api/v1/configs/{name}", Summary: "remove a config",
	Needs: auth.AppsWrite,
	Audit: func(name string) (string, string) { return "remove", "config " + name },
}

// filesOf implements the operations on one kind of file.
type filesOf struct {
	*Service
	kind workload.FileKind
}

func (s filesOf) list(_ context.Context, p auth.Principal, _ op.None) ([]workload.File, error) {
	files := s.FileStore.Files(s.kind)
	revisions := map[string][]workload.App{}
	for n, f := range files {
		if f.App == "" || s.kind != workload.KindSecret {
			continue
		} else if revisions[f.App] == nil {
			revisions[f.App] = s.AppRecords.Revisions(f.App)
		}
		uploadedIt := func(a workload.App) bool { return a.Uploaded(f.Name) }
		files[n].Project = slices.ContainsFunc(revisions[f.App], uploadedIt)
	}
	return visible(p, files, seeFile), nil
}

// GetConfig returns a config with its content. Secrets are never shown.
var GetConfig = op.Op[string, workload.File]{
	ID: "getConfig", Route: "GET /api/v1/configs/{name}", Summary: "show a config",
	Needs: auth.ConfigsRead, On: op.Filtered[string],
}

func (s *Service) getConfig(_ context.Context, p auth.Principal, name string) (workload.File, error) {
	f, err := s.FileStore.File(workload.KindConfig, name)
	if err == nil && !seeFile(p, &f) {
		f, err = workload.File{}, storeerr.ErrNotFound
	}
	return f, noFile(workload.KindConfig, name, err)
}

// PutFile runs PutSecret or PutConfig.
func (s *Service) PutFile(
	ctx context.Context,
	p auth.Principal,
	kind workload.FileKind,
	r FileRequest,
) (FileChanged, error) {
	switch kind {
	case workload.KindSecret:
		return PutSecret.Run(ctx, s.Router, p, r)
	case workload.KindConfig:
		return PutConfig.Run(ctx, s.Router, p, r)
	}
	return FileChanged{}, Invalidf("invalid kind of file %q", topology.Shorten(string(kind)))
}

func (s filesOf) put(ctx context.Context, p auth.Principal, r FileRequest) (FileChanged, error) {
	kind := s.kind
	name := r.Name
	in := r.File
	if err := s.mayPutFile(ctx, p, kind, name, in); err != nil {
		return FileChanged{}, err
	}
	content, err := s.merged(in)
	if err != nil {
		return FileChanged{}, err
	}
	in.Content = content
	if r.DryRun {
		return s.tryFile(p, kind, name, in)
	}
	if in.App == "" {
		return s.putShared(ctx, p, name, in.Content)
	}
	f, changed, err := s.FileStore.BringFile(ctx, kind, in.App, name, in.Content, p.String(), p.Limited())
	f.Content = nil
	return FileChanged{File: f, Changed: changed}, classified(err)
}

// putShared stores a file that belongs to no app, and reports the effect on the apps that use it.
func (s filesOf) putShared(
	ctx context.Context,
	p auth.Principal,
	name string,
	content []byte,
) (out FileChanged, err error) {
	old, _ := s.FileStore.File(s.kind, name) // zero for a new file
	before := map[string]workload.AppRecord{}
	for _, app := range old.UsedBy {
		before[app], _, _ = s.AppRecords.App(app) // zero for Piccolo's own uses
	}
	out.File, out.Changed, err = s.FileStore.PutFile(ctx, s.kind, name, content, p.String())
	out.Content = nil
	out.Replaced = out.Changed && old.Version != ""
	for _, app := range old.UsedBy {
		if now, _, _ := s.AppRecords.App(app); now.Generation != before[app].Generation && !now.Stopped {
			out.Updated = append(out.Updated, app)
		}
	}
	return out, classified(err)
}

func (s *Service) tryFile(p auth.Principal, kind workload.FileKind, name string, in FileContent) (FileChanged, error) {
	if in.App != "" {
		out := s.tryAppFile(kind, name, in)
		out.UsedBy = seeApps(p, out.UsedBy)
		return out, nil
	}
	f, err := s.FileStore.File(kind, name)
	if errors.Is(err, storeerr.ErrNotFound) {
		return FileChanged{File: workload.File{Name: name}, Changed: true}, nil
	}
	changed := !bytes.Equal(f.Content, in.Content)
	f.Content = nil
	return FileChanged{File: f, Changed: changed}, classified(err)
}

// tryAppFile implements tryFile for a file that is deployed with an app.
func (s *Service) tryAppFile(kind workload.FileKind, name string, in FileContent) FileChanged {
	out := FileChanged{File: workload.File{Name: name}, Changed: true}
	for _, have := range s.FileStore.Files(kind) {
		if have.App != in.App || have.Of != name {
			continue
		}
		f, err := s.FileStore.File(kind, have.Name)
		if err == nil && f.HasContent(in.Content) {
			return FileChanged{File: have, Changed: false}
		}
		out.Version = have.Version
	}
	return out
}

func (s *Service) mayPutFile(
	ctx context.Context,
	p auth.Principal,
	kind workload.FileKind,
	name string,
	in FileContent,
) error {
	if err := workload.ValidateFileName(name); err != nil {
		return Invalidf("save %s: %w", kind, err)
	}
	if in.Content == nil {
		return Invalidf("save %s %s: the request has no content", kind, name).
			WithHint(`send {"content":"BASE64"}; use "" for empty content`)
	}
	if len(in.Content) > workload.MaxFileBytes {
		return Invalidf("save %s %s: content is too large (%d bytes): the limit is %d",
			kind, name, len(in.Content), workload.MaxFileBytes)
	}
	if in.App != "" {
		if err := topology.ValidateName(in.App); err != nil {
			return Invalidf("save %s %s: %w", kind, name, err)
		}
	}
	return s.mayChangeFile(ctx, p, kind, name, in.App)
}

func (s filesOf) remove(ctx context.Context, p auth.Principal, name string) error {
	if err := s.mayChangeFile(ctx, p, s.kind, name, ""); err != nil {
		return err
	}
	return noFile(s.kind, name, s.FileStore.RemoveFile(ctx, s.kind, name))
}

// FetchFile returns a file to a node whose plan has an instance that uses it.
func (s *Service) FetchFile(
	ctx context.Context,
	c Caller,
	node string,
	kind workload.FileKind,
	name string,
) (workload.File, error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfRead, node); err != nil {
		return workload.File{}, err
	}
	f, err := s.FileStore.FileFor(ctx, c.Connection, node, kind, name)
	return f, classified(err)
}

// noFile classifies the error for a secret or config that is missing or in use. It returns nil for nil.
func noFile(kind workload.FileKind, name string, err error) error {
	switch {
	case errors.Is(err, storeerr.ErrNotFound):
		return NotFoundf("%s %q not found", kind, topology.Shorten(name)).
			WithHint("run `piccolo %s ls` to list them", kind)
	case errors.Is(err, topology.ErrTransition):
		return Conflictf("%w", err).WithHint("first redeploy those apps without it, or remove them")
	}
	return classified(err)
}

func (s *Service) serveFiles() {
	secrets := filesOf{s, workload.KindSecret}
	configs := filesOf{s, workload.KindConfig}
	op.Handle(s.Router, ListSecrets, secrets.list)
	op.Handle(s.Router, PutSecret, secrets.put)
	op.HandleAction(s.Router, RemoveSecret, secrets.remove)
	op.Handle(s.Router, ListConfigs, configs.list)
	op.Handle(s.Router, PutConfig, configs.put)
	op.HandleAction(s.Router, RemoveConfig, configs.remove)
	op.Handle(s.Router, GetConfig, s.getConfig)
}

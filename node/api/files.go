package api

import (
	"bytes"
	"context"
	"errors"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Files stores the cluster's secrets and configs. It is available only on masters.
type Files interface {
	// Files lists the files of a kind, sorted by name and without content.
	Files(kind workload.FileKind) []workload.File
	// File returns a file with its content.
	File(kind workload.FileKind, name string) (workload.File, error)
	PutFile(ctx context.Context, kind workload.FileKind, name string, content []byte, by string) (workload.File, bool, error)
	// BringFile stores content deployed with an app under a generated name. limited restricts the app to its share of
	// the cluster's limits.
	BringFile(ctx context.Context, kind workload.FileKind, app, name string, content []byte, by string, limited bool) (workload.File, bool, error)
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
}

// FileChanged is the response to a change to a secret or config.
type FileChanged struct {
	workload.File
	// Changed is false if the file already had this content.
	Changed bool `json:"changed"`
}

// ListFiles lists the secrets or configs without their content.
func (s *Service) ListFiles(ctx context.Context, p auth.Principal, kind workload.FileKind) ([]workload.File, error) {
	if err := s.mayChangeOn(ctx, p, auth.AppsRead, auth.Filtered()); err != nil {
		return nil, err
	}
	return visible(p, s.FileStore.Files(kind), seeFile), nil
}

// ShowConfig returns a config with its content. Secrets are never shown.
func (s *Service) ShowConfig(ctx context.Context, p auth.Principal, name string) (workload.File, error) {
	if err := s.mayChangeOn(ctx, p, auth.ConfigsRead, auth.Filtered()); err != nil {
		return workload.File{}, err
	}
	f, err := s.FileStore.File(workload.KindConfig, name)
	if err == nil && !seeFile(p, &f) {
		f, err = workload.File{}, store.ErrNotFound
	}
	return f, noFile(workload.KindConfig, name, err)
}

// PutFile stores a secret or config. Services that use it are updated with the new content.
func (s *Service) PutFile(ctx context.Context, p auth.Principal, kind workload.FileKind, name string, in FileContent) (_ FileChanged, err error) {
	e := s.entry(ctx, p, auth.AppsWrite, "put", string(kind)+" "+name)
	e.App = topology.Shorten(in.App)
	ctx, record := s.begin(ctx, p, e)
	defer record(&err)
	if err := s.mayPutFile(ctx, p, kind, name, in); err != nil {
		return FileChanged{}, err
	}
	var f workload.File
	var changed bool
	if in.App == "" {
		f, changed, err = s.FileStore.PutFile(ctx, kind, name, in.Content, p.String())
	} else {
		f, changed, err = s.FileStore.BringFile(ctx, kind, in.App, name, in.Content, p.String(), p.Limited())
	}
	f.Content = nil
	return FileChanged{f, changed}, classified(err)
}

// TryFile is a dry run of PutFile. The result describes the current file, and has no Version if the file does not
// exist.
func (s *Service) TryFile(ctx context.Context, p auth.Principal, kind workload.FileKind, name string, in FileContent) (FileChanged, error) {
	if err := s.mayPutFile(ctx, p, kind, name, in); err != nil {
		return FileChanged{}, err
	}
	if err := s.fresh(ctx); err != nil {
		return FileChanged{}, err
	}
	if in.App != "" {
		out, err := s.tryBrought(kind, name, in)
		out.UsedBy = seeApps(p, out.UsedBy)
		return out, err
	}
	f, err := s.FileStore.File(kind, name)
	if errors.Is(err, store.ErrNotFound) {
		return FileChanged{workload.File{Name: name}, true}, nil
	}
	changed := !bytes.Equal(f.Content, in.Content)
	f.Content = nil
	return FileChanged{f, changed}, classified(err)
}

// tryBrought implements TryFile for a file that is deployed with an app.
func (s *Service) tryBrought(kind workload.FileKind, name string, in FileContent) (FileChanged, error) {
	out := FileChanged{workload.File{Name: name}, true}
	for _, have := range s.FileStore.Files(kind) {
		if have.App != in.App || have.Of != name {
			continue
		}
		f, err := s.FileStore.File(kind, have.Name)
		if err == nil && bytes.Equal(f.Content, in.Content) {
			return FileChanged{have, false}, nil
		}
		out.Version = have.Version
	}
	return out, nil
}

func (s *Service) mayPutFile(ctx context.Context, p auth.Principal, kind workload.FileKind, name string, in FileContent) error {
	if err := s.authorizeOn(p, auth.AppsWrite, auth.OfApp(in.App)); err != nil {
		return err
	}
	if err := workload.ValidateFileName(name); err != nil {
		return Invalidf("save %s: %w", kind, err)
	}
	if in.Content == nil {
		return Invalidf("save %s %s: the request has no content", kind, name).WithHint(`send {"content":"BASE64"}; use "" for empty content`)
	}
	if len(in.Content) > workload.MaxFileBytes {
		return Invalidf("save %s %s: content is too large (%d bytes): the limit is %d", kind, name, len(in.Content), workload.MaxFileBytes)
	}
	if in.App != "" {
		if err := topology.ValidateName(in.App); err != nil {
			return Invalidf("save %s %s: %w", kind, name, err)
		}
	}
	return s.mayChangeFile(ctx, p, kind, name, in.App)
}

// RemoveFile removes a secret or config that no app uses.
func (s *Service) RemoveFile(ctx context.Context, p auth.Principal, kind workload.FileKind, name string) (err error) {
	ctx, record := s.audit(ctx, p, auth.AppsWrite, "remove", string(kind)+" "+name)
	defer record(&err)
	if err := s.authorizeChange(p, auth.AppsWrite); err != nil {
		return err
	}
	if err := s.mayChangeFile(ctx, p, kind, name, ""); err != nil {
		return err
	}
	return noFile(kind, name, s.FileStore.RemoveFile(ctx, kind, name))
}

// FetchFile returns a file to a node whose plan has an instance that uses it.
func (s *Service) FetchFile(ctx context.Context, c Caller, node string, kind workload.FileKind, name string) (workload.File, error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfRead, node); err != nil {
		return workload.File{}, err
	}
	f, err := s.FileStore.FileFor(ctx, c.Connection, node, kind, name)
	return f, classified(err)
}

// noFile classifies the error for a secret or config that is missing or in use. It returns nil for nil.
func noFile(kind workload.FileKind, name string, err error) error {
	switch {
	case errors.Is(err, store.ErrNotFound):
		return NotFoundf("%s %q not found", kind, topology.Shorten(name)).WithHint("run `piccolo %s ls` to list them", kind)
	case errors.Is(err, topology.ErrTransition):
		return Conflictf("%w", err).WithHint("first redeploy those apps without it, or remove them")
	}
	return classified(err)
}

package compose

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/node/workload/tree"
)

// Writable is the project's version of a path that services write to.
type Writable struct {
	// Source is its path as in the Compose file, and Name its name in the app's own space.
	Source, Name string
	Files        tree.Tree
	// Kept means that the cluster already has the path, and Imported that it is one of the Imports.
	Kept, Imported bool
	// Replaces is set for a new path. It is the Name of the one that the latest revision mounts in its place, if any.
	Replaces string
	// Unfetched lists the paths of the project that this copy lacks because the cluster does not keep them.
	Unfetched []string
	// Secret has all the files. Its Content is nil if they do not fit, or if the project lacks the path.
	Secret File
	files  archive
	// listed is when the last call of ListCopied began.
	listed time.Time
}

// Write writes a tar.gz archive with at least the changed files, or nothing if there are none.
func (w Writable) Write(out io.Writer, changed tree.Tree) error {
	if len(changed) == 0 {
		return nil
	} else if w.Secret.Content != nil || w.files.adjust == nil {
		_, err := out.Write(w.Secret.Content)
		return err
	}
	buffered := bufio.NewWriterSize(out, streamproto.MaxPiece)
	compressed, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // the level is valid
	err := w.files.writeSome(compressed, func(name string) bool {
		_, ok := changed[name]
		return ok || name == "." || w.Files["."].Sum != tree.Dir
	})
	if err != nil {
		return err
	}
	return cmp.Or(compressed.Close(), buffered.Flush())
}

// Deliver sets the delivery that the mounts of a writable path name. If fresh is set, a new copy of the path is filled
// with the project's files. Otherwise it is filled from the given secret, unless that is empty.
func (r *Result) Deliver(w Writable, delivery string, fresh bool, secret string) {
	if fresh && w.Secret.Content != nil {
		secret = w.Secret.Name
		if !slices.ContainsFunc(r.Files, func(f File) bool { return f.Kind == w.Secret.Kind && f.Name == secret }) {
			r.Files = append(slices.Clip(r.Files), w.Secret)
		}
	}
	r.App = r.App.Clone()
	for n := range r.App.Services {
		spec := &r.App.Services[n].Spec
		if !setDelivery(spec, workload.OwnPath(r.App.Name, w.Name), delivery) || secret == "" {
			continue
		}
		spec.Secrets = slices.DeleteFunc(spec.Secrets, func(u workload.SecretUse) bool { return u.Fills == w.Name })
		spec.Secrets = append(spec.Secrets, workload.SecretUse{Name: secret, Fills: w.Name})
		sortArchives(spec)
	}
}

// Relist reads the writable paths again, for a caller that has stopped the services which were writing to them. Call it
// before Deliver. A path that can no longer be read keeps its earlier list.
func (r *Result) Relist() {
	for i, w := range r.Writable {
		if w.files.adjust == nil { // the project lacks the path
			continue
		}
		files, err := w.files.list()
		if err != nil {
			continue
		}
		r.Writable[i].Files = files
		r.Writable[i].Secret.Content = nil
		if content, err := w.files.secret(); err == nil && w.Secret.Name != "" {
			r.Writable[i].Secret.Content = content
		}
	}
}

// ListCopied sets Files for Past.Copied. A second call reads only the files that have changed, so make the first one
// while the services still run. It fails for a path that is too large for deliveries.
func (w *Writable) ListCopied(now time.Time) error {
	if w.files.adjust == nil { // the project lacks the path
		return nil
	}
	if _, err := w.files.importSize(); errors.Is(err, errTooLarge) {
		return err
	}
	// A time has whole seconds, so a file that was written just before it was read may have changed unnoticed.
	settled := w.listed.Add(-2 * time.Second).Unix()
	known := maps.Clone(w.Files)
	maps.DeleteFunc(known, func(_ string, e tree.Entry) bool { return e.Time >= settled })
	var err error
	w.listed = now
	w.Files, err = w.files.listBesides(known)
	return err
}

// setDelivery reports whether the spec mounts own or a part of it.
func setDelivery(spec *workload.ContainerSpec, own, delivery string) (found bool) {
	for n, m := range spec.Mounts {
		if m.Type == workload.MountBind && workload.PathWithin(m.Source, own) {
			spec.Mounts[n].Delivery = delivery
			found = true
		}
	}
	return found
}

// deliverySuffix follows the name of a path in the key of its delivery in x-piccolo.project_files.
const deliverySuffix = "/delivery"

// addWritable lists the files of a root. current means that the latest revision mounts it. It returns the name of the
// secret with the first contents, if the root needs one, and adds that secret or an Import.
func (s *service) addWritable(root, target string, current bool) (secret string, err error) {
	own := workload.OwnPath(s.app.Name, ownName(root))
	w := Writable{
		Source: written(root),
		Name:   ownName(root),
		Files:  tree.Empty(),
		Kept:   current || slices.Contains(s.space.Paths, own),
	}
	w.Unfetched = s.unfetched(root)
	if len(w.Unfetched) > 0 && !w.Kept {
		return "", errors.New("not all of it was fetched")
	}
	if len(w.Unfetched) > 0 && current && s.isUntouched(root) {
		return "", nil
	}
	if !w.Kept {
		w.Replaces = s.formerlyAt(target)
	}
	if _, err := s.folder.stat(filepath.Join(s.dir, root)); errors.Is(err, fs.ErrNotExist) {
		if !w.Kept { // otherwise this copy of the project just lacks the path
			s.writable = append(s.writable, w)
		}
		return "", nil
	}
	w.files = archive{s.dir, root, s.space.nested(root), s.ownership(root)}
	if s.space.Copied {
		s.writable = append(s.writable, w)
		return "", nil
	}
	s.announceReading(w.files)
	content, err := w.files.secret()
	var size int64
	if err == nil {
		w.Secret = File{
			Kind:    workload.KindSecret,
			Name:    s.archiveName(root),
			Own:     true,
			Content: content,
			Source:  w.Source,
		}
		if len(w.Unfetched) > 0 && !s.isRegular(filepath.Join(s.dir, root)) {
			w.Secret.Base = s.space.Current[own]
			w.Secret.Deleted = s.deleted(root)
		}
	} else if errors.Is(err, errTooLarge) && s.folder == "" &&
		s.out.Mode != workload.ModeGlobal && s.out.Replicas == 1 {
		size, err = w.files.importSize()
	}
	if err == nil {
		w.Files, err = w.files.list()
	}
	switch {
	case err != nil && w.Kept:
		s.warnAlways(fmt.Sprintf("edits of %s are not delivered: %v", w.Source, explainUpload(err)),
			"use `piccolo cp` to change its files", "volumes")
		return "", nil
	case err != nil:
		return "", err
	case w.Secret.Content != nil && !current:
		secret = s.addUpload(w.Secret.Name, root, content)
	case !w.Kept:
		w.Imported = true
		s.imports = append(s.imports, Import{
			Source:  w.Source,
			Name:    w.Name,
			Service: s.out.Name,
			Bytes:   size,
			files:   w.files,
		})
	}
	s.writable = append(s.writable, w)
	return secret, nil
}

// formerlyAt returns the name of the writable project path that the service has at target in the latest revision, or
// "".
func (s *service) formerlyAt(target string) string {
	for _, before := range s.space.Services {
		if before.Name != s.out.Name {
			continue
		}
		for _, m := range before.Spec.Mounts {
			_, current := s.space.Current[m.Source]
			name := path.Base(m.Source)
			if current && m.Target == target && m.Source == workload.OwnPath(s.app.Name, name) {
				return name
			}
		}
	}
	return ""
}

// delivery returns the delivery that the latest revision with the path own names.
func (sp *space) delivery(own string) string {
	for _, s := range sp.Services {
		for _, m := range s.Spec.Mounts {
			if _, current := sp.Current[m.Source]; current && workload.PathWithin(m.Source, own) {
				return m.Delivery
			}
		}
	}
	return ""
}

// describeDeliveries adds a spec's deliveries to x-piccolo.project_files.
func describeDeliveries(spec workload.ContainerSpec, uploads doc) {
	for _, m := range spec.Mounts {
		if m.Delivery != "" {
			parts := strings.Split(strings.TrimPrefix(m.Source, workload.AppsDir+"/"), "/")
			uploads[path.Join(parts[min(1, len(parts)-1)], deliverySuffix)] = m.Delivery
		}
	}
}

// hasOwnName reports whether the app's name is independent of its directory's.
func (p *project) hasOwnName() bool {
	return p.explicit || p.env["COMPOSE_PROJECT_NAME"] != "" || slices.ContainsFunc(p.sources, func(s *source) bool {
		return s.main && slices.ContainsFunc(s.docs, func(d *yaml.Node) bool { return entry(root(d), "name") != nil })
	})
}

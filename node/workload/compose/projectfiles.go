package compose

import (
	"archive/tar"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// firstUser owns the writable files of a service without a numeric user, as the first user of a Docker host would.
const firstUser = 1000

// projectFiles replaces the mounts of project paths with uploads, and with paths in the app's own space.
func (s *service) projectFiles() {
	spec := &s.out.Spec
	declared := spec.Mounts
	spec.Mounts = slices.Clip(declared[:0])
	for _, m := range declared {
		rel := s.relative(m.Source)
		if m.Type != workload.MountBind || rel == "" || s.space == nil || slices.Contains(s.space.absolute, m.Source) {
			spec.Mounts = append(spec.Mounts, m)
			continue
		}
		if s.space.staysOnHost(rel) {
			spec.Mounts = append(spec.Mounts, s.leave(m, rel))
			continue
		}
		s.bring(m, rel)
		for _, root := range s.space.nested(rel) {
			inner := m
			inner.Target = path.Join(m.Target, below(root, rel))
			covers := func(o workload.Mount) bool {
				return workload.PathWithin(inner.Target, o.Target) && len(o.Target) > len(m.Target)
			}
			if !slices.ContainsFunc(declared, covers) {
				s.mountOwn(inner, root)
			}
		}
	}
	sortArchives(spec)
}

// sortArchives orders the secrets as an exported file does.
func sortArchives(spec *workload.ContainerSpec) {
	lean.SortStableFunc(spec.Secrets, func(a, b workload.SecretUse) int {
		return strings.Compare(projectKey(a), projectKey(b))
	})
}

// bring converts the mount of a project path.
func (s *service) bring(m workload.Mount, rel string) {
	at := []string{"volumes", "~" + m.Target}
	switch info, err := s.folder.stat(m.Source); {
	case s.space.isWritten(rel), err != nil && s.space.root(rel) != "":
		m = s.mountOwn(m, rel)
		if own := workload.OwnPath(s.app.Name, ownName(s.space.root(rel))); s.space.isLeftOver(own) && !s.space.Copied {
			s.warnAlways(written(rel)+" already exists in the cluster, "+
				"so the service gets those files and the project's edits",
				"`piccolo volume rm` deletes the files of a removed app", at...)
		} else if !m.ReadOnly {
			s.warnAt(written(rel)+" is kept in the cluster"+s.effect(m), "deploys deliver your edits", at...)
		}
	case s.completeDirectory(rel, m.Target):
	case err != nil && s.reuseUpload(m):
	case err != nil && (!m.CreatePath || s.space.wasUploaded(s.out.Name, m.Target)),
		err != nil && slices.Contains(s.space.converted, rel):
		s.fail(written(rel)+" not found in the project", "deploy from a directory that has it", at...)
	case err != nil:
		s.warnAt(written(rel)+" is not in the project, "+
			"so the service gets the directory "+s.mountOwn(m, rel).Source+" of its node", "", at...)
	case !info.IsDir() && (!info.Mode().IsRegular() || info.Size() <= workload.MaxFileBytes):
		s.refuseUpload(rel, errors.New("it must be a directory or a readable file"), m.Target)
	default:
		upload := s.uploadDirectory
		if !info.IsDir() {
			upload = s.uploadLargeFile
		}
		if err := upload(m.Target, rel); err != nil {
			s.refuseUpload(rel, err, m.Target)
			return
		}
		s.warnAt(written(rel)+" is uploaded to the cluster", "deploy again after changing its files", at...)
	}
}

const insteadOfUpload = "put such files in the image, in a named volume with `piccolo volume import`, " +
	"or on a node, and mount them by their absolute path"

func (s *service) refuseUpload(rel string, err error, target string) {
	s.fail(fmt.Sprintf("cannot upload %s: %v", written(rel), explainUpload(err)),
		insteadOfUpload, "volumes", "~"+target)
}

func explainUpload(err error) error {
	switch {
	case errors.Is(err, errTooLargeToImport):
		return fmt.Errorf("it exceeds %d GiB or %d files", maxImportBytes>>30, maxImportFiles)
	case errors.Is(err, errTooLargeForLayers):
		return fmt.Errorf("it exceeds %d GiB or %d files", workload.MaxLayeredBytes>>30, workload.MaxLayeredFiles)
	case errors.Is(err, errTooLarge):
		return fmt.Errorf("it exceeds %d KiB compressed, %d MiB unpacked or %d files",
			workload.MaxFileBytes>>10, workload.MaxDirectoryBytes>>20, workload.MaxDirectoryFiles)
	}
	return err
}

// mountOwn adds m with the source that rel has in the app's own space, and returns it.
func (s *service) mountOwn(m workload.Mount, rel string) workload.Mount {
	root := cmp.Or(s.space.root(rel), rel)
	own := workload.OwnPath(s.app.Name, ownName(root))
	m.Source = path.Join(own, below(rel, root))
	m.CreatePath = true
	m.Delivery = s.space.delivery(own)
	s.out.Spec.Mounts = append(s.out.Spec.Mounts, m)
	secret, done := s.space.fills[root]
	if !done {
		kept, current := s.space.Current[own] // only Result.Deliver replaces it
		first, err := s.addWritable(root, m.Target, current)
		if err != nil {
			s.refuseUpload(root, err, m.Target)
		}
		secret = cmp.Or(kept, first)
		s.space.fills[root] = secret
	}
	if secret != "" {
		s.useArchive(ownName(root), secret)
	}
	return m
}

// ownership gives the files of the project's owner to the user who writes to root. Other files, such as those that a
// container has created, keep their owner.
func (p *project) ownership(root string) func(*tar.Header) {
	uid := firstUser
	gid := firstUser
	owner := p.owner()
	for _, name := range slices.Sorted(maps.Keys(p.compose.Services)) {
		user, group, _ := strings.Cut(p.compose.Services[name].User, ":")
		for _, v := range p.compose.Services[name].Volumes {
			if n, err := strconv.Atoi(user); err == nil && !v.ReadOnly && p.relative(clean(v.Source)) == root {
				uid = n
				gid, _ = strconv.Atoi(cmp.Or(group, user)) // 0 for a name
			}
		}
	}
	return func(h *tar.Header) {
		mine := h.Uid == owner
		if p.folder != "" && !p.isPrivateInDeployed(root, h) { // an upload has no modes or times
			normalize(h)
		}
		if mine {
			h.Uid, h.Gid = uid, gid
		}
	}
}

// owner returns the user who owns the project directory.
func (p *project) owner() int {
	info, err := p.folder.stat(p.dir)
	if err != nil {
		return 0
	}
	uid, _ := OwnerOf(info)
	return uid
}

func readable(rel string) string {
	return strings.Map(func(r rune) rune { return cmp.Or(only(strings.ContainsRune(hostLetters, r), r), '-') }, rel)
}

// archiveName returns the name of the secret for a project path. It is not a config, because such files often contain
// passwords and keys. workload.File.HasContent recognizes the hash at its end.
func (p *project) archiveName(rel string) string {
	return fmt.Sprintf("%s_%.40s-%.3x", p.app.Name, readable(rel), sha256.Sum256([]byte(rel)))
}

// addUpload adds the secret for a project path, and returns its name.
func (p *project) addUpload(name, rel string, content []byte) string {
	if !slices.ContainsFunc(p.files, func(f File) bool { return f.Kind == workload.KindSecret && f.Name == name }) {
		p.addFile(File{Kind: workload.KindSecret, Name: name, Own: true, Content: content, Source: written(rel)})
	}
	return name
}

// projectKey returns the key of a secret in x-piccolo.project_files, or "".
func projectKey(u workload.SecretUse) string { return only(u.Directory, u.Target) + u.Fills }

// useArchive is the inverse of projectKey: key is the target of a directory, or the name that the secret fills.
func (s *service) useArchive(key, secret string) {
	use := workload.SecretUse{Name: secret, Fills: key}
	if path.IsAbs(key) {
		use = workload.SecretUse{Name: secret, Target: key, Directory: true}
	}
	if !slices.Contains(s.out.Spec.Secrets, use) {
		s.out.Spec.Secrets = append(s.out.Spec.Secrets, use)
	}
}

// uploadedFiles converts project_files, by which an exported file refers to earlier uploads.
func (s *service) uploadedFiles(value any) bool {
	all, ok := value.(map[string]any)
	for key, secret := range all {
		if name, ok := strings.CutSuffix(key, deliverySuffix); ok && !path.IsAbs(key) {
			setDelivery(&s.out.Spec, workload.OwnPath(s.app.Name, name), fmt.Sprint(secret))
		} else {
			s.useArchive(key, fmt.Sprint(secret))
		}
	}
	return s.must(ok, "must be a mapping, as `piccolo app config` prints it", "project_files")
}

// local returns the path on this machine that a bind mount's source stands for.
func (p *project) local(source string) string { return Result{App: p.app, Dir: p.dir}.Local(source) }

// Local returns the path on this machine that the source of one of the app's bind mounts stands for.
func (r Result) Local(source string) string {
	if rel := ProjectPath(r.App.Name, source); rel != "" {
		return filepath.Join(r.Dir, rel)
	}
	return source
}

// WithoutFirstContents returns the app and its files without the secrets that fill writable paths, and without their
// deliveries. Both depend on earlier deploys.
func (r Result) WithoutFirstContents() (app workload.App, files []File) {
	app = r.App.Clone()
	fills := map[string]bool{}
	for i, s := range app.Services {
		setDelivery(&s.Spec, workload.AppsDir, "")
		app.Services[i].Spec.Secrets = slices.DeleteFunc(slices.Clone(s.Spec.Secrets), func(u workload.SecretUse) bool {
			fills[u.Name] = u.Fills != ""
			return fills[u.Name]
		})
	}
	for _, f := range r.Files {
		if !fills[f.Name] {
			files = append(files, f)
		}
	}
	return app, files
}

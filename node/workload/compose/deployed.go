package compose

import (
	"archive/tar"
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/topology/lean"
)

// This file supplies what a fetched project lacks from the deployed revision. If it cannot, the project is refused.

// Deployed is a revision of an app with its kept project, which is nil if the cluster has none.
type Deployed struct {
	Project *keptproject.Project
	App     workload.App
}

const fromOriginal = "deploy from a complete copy of the project, without the file " + FetchedFile

// loadDeployed sets p.deployed. The names of the app and its services must be known.
func (p *project) loadDeployed() {
	if p.askDeployed != nil && len(p.errors) == 0 {
		p.deployed = p.askDeployed(p.app.Name)
	}
	if p.fetched == nil || len(p.errors) > 0 {
		return
	}
	if p.deployed.Project != nil {
		p.reused = map[string]string{}
		p.keepOutsidePaths()
		return
	}
	if at := slices.IndexFunc(p.fetched.Omitted, p.lacks); at >= 0 {
		p.errors = append(p.errors, Finding{
			Message: fmt.Sprintf("this fetched project lacks %s, "+
				"and the cluster has no project of app %s to take it from",
				p.fetched.Omitted[at].Path, p.app.Name),
			Hint: fromOriginal,
		})
	}
}

// isCompletedByCluster reports whether the deployed revision supplies what the project lacks.
func (p *project) isCompletedByCluster() bool { return p.fetched != nil && p.deployed.Project != nil }

// lacks reports whether an entry stands for files that this copy may not have.
func (p *project) lacks(f keptproject.ProjectFile) bool {
	return f.Omitted != "" && (f.Directory || !p.folder.exists(filepath.Join(p.dir, f.Path)))
}

// deployedFiles returns the entries of the deployed project that a mount of rel covers.
func (p *project) deployedFiles(rel string) (files []keptproject.ProjectFile) {
	if p.deployed.Project == nil {
		return nil
	}
	nested := p.nestedRoots(rel)
	for _, f := range p.deployed.Project.Files {
		inNested := slices.ContainsFunc(nested, func(root string) bool { return inside(f.Path, root) })
		if inside(f.Path, rel) && !inNested && f.Path != VariablesFile {
			files = append(files, f)
		}
	}
	return files
}

// unfetched returns the paths that keep a fetched project's copy of rel from being complete.
func (p *project) unfetched(rel string) (paths []string) {
	if !p.isCompletedByCluster() {
		return nil
	}
	files := p.deployedFiles(rel)
	if len(files) == 0 { // the path was not mounted in the meantime
		files = p.fetched.Omitted
	}
	for _, f := range files {
		if inside(f.Path, rel) && p.lacks(f) {
			paths = append(paths, f.Path)
		}
	}
	for dir := rel; dir != "."; {
		dir = path.Dir(dir)
		if p.lacks(p.deployed.Project.File(dir)) {
			paths = append(paths, dir)
		}
	}
	return paths
}

// deleted returns the kept files below rel that the user has deleted, relative to rel.
func (p *project) deleted(rel string) (names []string) {
	for _, f := range p.deployedFiles(rel) {
		if f.Omitted == "" && !p.folder.exists(filepath.Join(p.dir, f.Path)) {
			names = append(names, below(f.Path, rel))
		}
	}
	return names
}

// isUntouched reports whether a fetched project has exactly the kept files at rel.
func (p *project) isUntouched(rel string) bool {
	if !p.isCompletedByCluster() || len(p.deleted(rel)) > 0 {
		return false
	}
	if !p.folder.exists(filepath.Join(p.dir, rel)) {
		return true
	}
	entries, err := p.listPath(rel)
	return err == nil && !slices.ContainsFunc(entries, p.differsFromDeployed)
}

func (p *project) differsFromDeployed(h *tar.Header) bool {
	if h.Typeflag == tar.TypeDir {
		within := func(f keptproject.ProjectFile) bool { return inside(f.Path, h.Name) }
		return !slices.ContainsFunc(p.deployed.Project.Files, within)
	}
	kept := p.deployed.Project.File(h.Name)
	local, _ := p.readText(h.Name)
	local.Writable = kept.Writable
	local.Changed = kept.Changed
	return !kept.HasText() || local != kept
}

// isPrivateInDeployed reports whether an entry below root is a kept file that must stay private, such as .env.
func (p *project) isPrivateInDeployed(root string, h *tar.Header) bool {
	if !p.isCompletedByCluster() {
		return false
	}
	return p.deployed.Project.File(root).Private || p.deployed.Project.File(path.Join(root, h.Name)).Private
}

// deployedConfigs returns the kept texts of the configs that a container takes over from the deployed revision.
func (p *project) deployedConfigs(s workload.Service) (texts []string) {
	for _, use := range s.Spec.Configs {
		if rel, ok := p.reused[use.Name]; ok {
			texts = append(texts, p.deployed.Project.File(rel).Text)
		}
	}
	return texts
}

// fileAt returns the secret or config that a service, which may be nil, has at target.
func fileAt(s *workload.Service, target string) (workload.SecretUse, workload.FileKind, bool) {
	if s == nil {
		return workload.SecretUse{}, "", false
	}
	for _, kind := range []workload.FileKind{workload.KindConfig, workload.KindSecret} {
		for _, use := range s.Spec.Files(kind) {
			if use.Target == target {
				use.Version = ""
				return use, kind, true
			}
		}
	}
	return workload.SecretUse{}, "", false
}

// deployedUpload returns the upload of a read-only path for a mount at target. The service or the target may be new.
func (s *service) deployedUpload(rel, target string) (workload.SecretUse, workload.FileKind, bool) {
	if !s.isCompletedByCluster() {
		return workload.SecretUse{}, "", false
	}
	uploads := s.deployed.Project.Uploads
	for _, key := range append([]string{s.out.Name + ":" + target}, slices.Sorted(maps.Keys(uploads))...) {
		service, formerTarget, _ := strings.Cut(key, ":")
		if use, kind, ok := fileAt(s.deployed.App.Service(service), formerTarget); ok && uploads[key] == rel {
			use.Target = target
			return use, kind, true
		}
	}
	return workload.SecretUse{}, "", false
}

// keepDeployedFile keeps the upload of a single read-only file that a fetched project lacks or has not changed.
func (s *service) keepDeployedFile(rel, target string) bool {
	use, kind, ok := s.deployedUpload(rel, target)
	if !ok || use.Directory || !s.isUntouched(rel) {
		return false
	}
	if kind == workload.KindSecret {
		s.out.Spec.Secrets = append(s.out.Spec.Secrets, use)
	} else {
		s.reused[use.Name] = rel
		s.keyOf(rel) // the keys of later files depend on it
		s.out.Spec.Configs = append(s.out.Spec.Configs, use)
	}
	return true
}

// completeDirectory mounts a read-only directory of a fetched project together with the files that were not fetched. It
// reports false if the directory is to be uploaded as it is.
func (s *service) completeDirectory(rel, target string) bool {
	base, _, _ := s.deployedUpload(rel, target)
	if base.Directory && s.isUntouched(rel) {
		s.useArchive(target, base.Name)
		return true
	}
	unfetched := s.unfetched(rel)
	if len(unfetched) == 0 && (!base.Private() || base.SingleFile()) {
		return false
	}
	if !base.Directory || base.Layers(s.app.Name) != "" {
		s.fail("cannot upload "+written(rel)+", because not all of it was fetched", fromOriginal, "volumes", "~"+target)
		return true
	}
	files := archive{dir: s.dir, rel: rel, hollow: s.space.nested(rel), adjust: s.reader()}
	var content []byte
	if s.folder.exists(filepath.Join(s.dir, rel)) {
		var err error
		if content, err = files.secret(); err != nil {
			s.refuseUpload(rel, err, target)
			return true
		}
	}
	list, _ := files.list() // empty if the user has deleted all that was fetched
	private := base.Private() || workload.SecretUse{Name: s.uploadName(rel, list)}.Private()
	name := s.mergedName(rel, target, private)
	s.addFile(File{
		Kind:    workload.KindSecret,
		Name:    name,
		Own:     true,
		Content: append([]byte{}, content...),
		Source:  written(rel),
		Base:    base.Name,
		Deleted: s.deleted(rel),
	})
	s.useArchive(target, name)
	return true
}

// mergedName returns the name of the secret that the master merges from a fetched directory and the deployed one. It
// cannot depend on the files, because the client does not have them all.
func (s *service) mergedName(rel, target string, private bool) string {
	mark := workload.UploadMark + only(private, workload.PrivateMark)
	return fmt.Sprintf("%s_%.16s%s%.6x", s.app.Name, readable(rel), mark, sha256.Sum256([]byte(s.out.Name+target)))
}

// equalsMerged reports whether a complete directory has the same files as a secret that the running service has got
// from a fetched project.
func (s *service) equalsMerged(secret, target string, private bool, files archive) bool {
	before := s.deployed.App.Service(s.out.Name)
	running, _, _ := fileAt(before, target)
	isMerged := running.Name == secret && strings.HasPrefix(secret, s.mergedName(files.rel, target, private)+"-")
	if s.space.Includes == nil || !isMerged || before.Spec.User != s.out.Spec.User {
		return false
	}
	// The secret may have further files. The kept project lists them, or marks a directory as incomplete.
	mayBeDeleted := func(f keptproject.ProjectFile) bool {
		return s.lacks(f) || !s.folder.exists(filepath.Join(s.dir, f.Path))
	}
	kept := s.deployedFiles(files.rel)
	if len(kept) == 0 || slices.ContainsFunc(kept, mayBeDeleted) {
		return false
	}
	content, err := files.secret()
	return err == nil && s.space.Includes(secret, content)
}

// deployedObject returns the cluster's name for a secret or config whose file or variable a fetched project lacks.
func (p *project) deployedObject(f File, o types.FileObjectConfig) (string, bool) {
	if !p.isCompletedByCluster() {
		return "", false
	}
	_, isSet := p.env[o.Environment]
	lacksVariable := o.Environment != "" && o.Content == "" && !isSet
	rel := p.projectPath(o.File)
	wasOmitted := rel == "" || p.deployed.Project.File(rel).Omitted != ""
	lacksFile := o.File != "" && wasOmitted && !p.folder.exists(o.File)
	if !lacksVariable && !lacksFile {
		return "", false
	}
	for _, name := range fileNames(p.deployed.App, f.Kind) {
		withoutVersion := name[:max(0, strings.LastIndex(name, "-"))]
		if f.Own && withoutVersion == f.Name || !f.Own && name == f.Name {
			return name, true
		}
	}
	return "", false
}

// fileNames returns the secrets or configs that an app may have got from its Compose files.
func fileNames(app workload.App, kind workload.FileKind) (names []string) {
	for _, s := range app.Services {
		for _, use := range s.Spec.Files(kind) {
			names = append(names, use.Name)
		}
		if s.Web != nil && kind == workload.KindSecret {
			names = append(names, s.Web.Access.BasicAuth)
		}
	}
	if app.Broker != nil && kind == workload.KindSecret {
		names = append(names, app.Broker.Secret)
	}
	return names
}

// keepDeployedMode gives a secret or config the owner and mode that it got from the original of a fetched file.
func (s *service) keepDeployedMode(use *workload.SecretUse, file string) bool {
	before, _, ok := fileAt(s.deployed.App.Service(s.out.Name), use.Target)
	if !ok || !s.isCompletedByCluster() {
		return false
	}
	if s.folder == "" && s.folder.exists(file) && !s.isUntouched(s.relativePath(file)) {
		return false
	}
	use.UID = before.UID
	use.GID = before.GID
	use.Mode = before.Mode
	return true
}

// keepBuiltImage gives a service the image that was built from the original, because build contexts are not fetched.
func (s *service) keepBuiltImage() bool {
	if !s.isCompletedByCluster() || s.buildAll || s.in.Build == nil || s.in.Image != "" {
		return false
	}
	before := s.deployed.App.Service(s.out.Name)
	if before == nil || !slices.Contains(s.deployed.Project.Built, s.out.Name) {
		return false
	}
	s.out.Spec.Image = before.Spec.Image
	s.architectures = before.Placement.Constraints[len(before.OwnConstraints()):]
	s.warnAt("the service keeps its image, because a fetched project has no build context",
		"to build it, add the sources and run `piccolo deploy --build`", "build")
	return true
}

// dependsOnLocation matches a path outside the project that differs between its copies.
var dependsOnLocation = lean.Regexp(`^((\./)?\.\.|~|\$\{?HOME\b)`)

// keepOutsidePaths makes mounts such as ../media and ~/media refer to the host paths that they got from the original.
func (p *project) keepOutsidePaths() {
	for name, s := range p.compose.Services {
		before := p.deployed.App.Service(p.names[name])
		for i, v := range s.Volumes {
			mount := p.spelledSource(name, v.Target)
			if before == nil || v.Type != types.VolumeTypeBind {
				continue
			}
			if !dependsOnLocation.MatchString(mount) && !dependsOnLocation.MatchString(p.expand(mount)) {
				continue
			}
			source, _, _ := strings.Cut(p.expand(mount), ":")
			suffix := strings.TrimLeft(strings.TrimPrefix(path.Clean(source), p.env["HOME"]), "./~")
			for _, m := range before.Spec.Mounts {
				onHost := m.Type == workload.MountBind && !workload.PathWithin(m.Source, workload.AppsDir)
				if onHost && m.Target == clean(v.Target) && strings.HasSuffix(m.Source, suffix) {
					s.Volumes[i].Source = m.Source
				}
			}
		}
	}
}

// fromDeployed returns past with the deployed revision as the latest, which it is not after an automatic rollback.
// That matters to a fetched project, and after a conversion.
func (p *project) fromDeployed(past Past) Past {
	failed := p.conversionFailed(past)
	if !failed && !p.isCompletedByCluster() {
		return past
	}
	if failed && p.keep != nil {
		p.keep = p.deployedHome
	}
	app := p.deployed.App
	others := slices.DeleteFunc(slices.Clone(past.Services), func(s workload.Service) bool {
		return app.Service(s.Name) != nil
	})
	past.Services = slices.Concat(app.Services, others)
	past.Partial = past.Partial && !p.isCompletedByCluster() // a kept file that is missing was deleted
	past.Current = map[string]string{}
	for _, s := range app.Services {
		for _, path := range s.Spec.WrittenPaths() {
			past.Current[path] = app.FirstContents(path)
		}
	}
	return past
}

package compose

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// The values of keptproject.ProjectFile.Omitted.
const (
	omittedSecret     = "secret"
	omittedPrivate    = "not readable for everyone"
	omittedBinary     = "not a text file"
	omittedLarge      = "too large"
	omittedUnreadable = "unreadable"
	omittedAbsent     = "not in the last deploy"
	omittedRest       = "has more files than are kept"
)

// collector selects the files that the cluster keeps of a project.
type collector struct {
	*project
	out     keptproject.Project
	entries map[string]keptproject.ProjectFile
	// size is that of the texts in JSON.
	size    int
	secrets []fs.FileInfo
	paths   []mountedPath
}

// mountedPath is a path of the project that reaches a service through the cluster.
type mountedPath struct {
	rel               string
	writable, layered bool
	// skipped means that the deploy leaves the service as it is.
	skipped bool
}

// collect returns the project for the cluster to keep, or nil if a Compose file cannot be read again or the project
// exceeds the limits. selected lists the services that are deployed, or is empty for all.
func (p *project) collect(selected []string) *keptproject.Project {
	isPipe := func(s *source) bool { return s.path != "-" && !p.isRegular(s.path) }
	if p.askDeployed == nil || p.compose == nil || slices.ContainsFunc(p.sources, isPipe) {
		return nil
	}
	// The output of `piccolo app config` only refers to the files of the kept project, and must not take its place.
	if strings.Contains(p.stdin, "project_files:") {
		return nil
	}
	c := &collector{project: p, entries: map[string]keptproject.ProjectFile{}}
	c.out.Options = keptproject.ProjectOptions{Name: p.compose.Name, Named: p.explicit}
	c.findMounts(selected)
	c.addSecrets()
	c.addComposeFiles()
	c.addEnvFiles()
	for _, key := range slices.Sorted(maps.Keys(p.compose.Configs)) {
		if rel := c.projectPath(p.compose.Configs[key].File); rel != "" && !c.addFile(rel) {
			c.carry(rel, true)
		}
	}
	c.addMounts()
	c.listEntries()
	c.out.Built = p.built
	if c.out.Validate() != nil || !c.fitsInRequest() {
		return nil
	}
	return &c.out
}

// listEntries sets the project's files to the entries.
func (c *collector) listEntries() {
	c.out.Files = nil
	for _, name := range slices.Sorted(maps.Keys(c.entries)) {
		f := c.entries[name]
		f.Writable = slices.ContainsFunc(c.paths, func(m mountedPath) bool { return m.writable && inside(name, m.rel) })
		c.out.Files = append(c.out.Files, f)
	}
}

// fitsInRequest reports whether a deploy can carry the project beside the app.
func (c *collector) fitsInRequest() bool {
	const spare = 64 << 10                                  // for the names that the cluster gives to files
	encoded, _ := json.Marshal([]any{c.app, c.text, c.out}) // plain data always marshals
	return len(encoded) < workload.MaxAppBytes-spare
}

func (p *project) isRegular(file string) bool {
	info, err := p.folder.stat(file)
	return err == nil && info.Mode().IsRegular()
}

// projectPath returns the path of a file in the project, or "" if a kept project cannot have it.
func (p *project) projectPath(file string) string {
	rel := filepath.ToSlash(display(file, p.dir))
	return only(keptproject.ValidProjectPath(rel), rel)
}

// relativePath is like projectPath, but the result may leave the project.
func (p *project) relativePath(file string) string {
	rel, _ := filepath.Rel(p.dir, file) // empty on error
	return filepath.ToSlash(cmp.Or(rel, file))
}

func (c *collector) findMounts(selected []string) {
	for _, name := range slices.Sorted(maps.Keys(c.compose.Services)) {
		s := c.app.Service(c.names[name])
		for _, v := range c.compose.Services[name].Volumes {
			rel := c.projectPath(clean(v.Source))
			if v.Type != types.VolumeTypeBind || rel == "" {
				continue
			}
			target := clean(v.Target)
			use, _, uploaded := fileAt(s, target)
			writable := slices.ContainsFunc(s.Spec.Mounts, func(m workload.Mount) bool {
				return m.Target == target && workload.PathWithin(m.Source, workload.AppsDir)
			})
			if uploaded {
				if c.out.Uploads == nil {
					c.out.Uploads = map[string]string{}
				}
				c.out.Uploads[s.Name+":"+target] = rel
			}
			if uploaded || writable {
				c.paths = append(c.paths, mountedPath{
					rel:      rel,
					writable: writable,
					layered:  use.Layers(c.app.Name) != "" && !use.SingleFile(),
					skipped:  len(selected) > 0 && !slices.Contains(selected, s.Name),
				})
			}
		}
	}
}

// addSecrets must be called first, so that no other use of a secret's file keeps its content.
func (c *collector) addSecrets() {
	for _, secret := range c.compose.Secrets {
		if info, err := c.folder.stat(secret.File); err == nil {
			c.secrets = append(c.secrets, info)
		}
		if rel := c.projectPath(secret.File); rel != "" {
			c.add(keptproject.ProjectFile{Path: rel, Omitted: omittedSecret})
		}
	}
}

func (c *collector) addComposeFiles() {
	var main, relative []string
	for _, s := range c.sources {
		if s.path == "-" {
			main = append(main, s.path)
			relative = append(relative, c.addStdin())
			continue
		}
		c.require(s.path)
		if s.main {
			main = append(main, s.path)
			relative = append(relative, c.relativePath(s.path))
		}
	}
	c.out.Main = relative[0]
	plain := project{folder: c.folder, dir: c.dir}
	defaults, _ := plain.defaults() // empty if the directory has no default file
	if !slices.Equal(main, defaults) || c.env["COMPOSE_FILE"] != "" {
		c.out.Options.ComposeFiles = relative
	}
}

// addStdin adds the Compose file from standard input, and returns the path that it gets in the project.
func (c *collector) addStdin() string {
	name := defaultFiles[0]
	isSource := slices.ContainsFunc(c.sources, func(s *source) bool { return c.projectPath(s.path) == name })
	isMounted := slices.ContainsFunc(c.paths, func(m mountedPath) bool { return inside(name, m.rel) })
	if isSource || isMounted {
		name = "compose.stdin.yaml"
	}
	c.add(keptproject.ProjectFile{Path: name, Text: c.stdin})
	return name
}

// require adds a file without which the project cannot be read.
func (c *collector) require(file string) {
	if rel := c.projectPath(file); rel != "" {
		c.addFile(rel)
	}
	rel := c.relativePath(file)
	if !c.entries[rel].HasText() && !slices.Contains(c.out.Options.Needs, rel) {
		c.out.Options.Needs = append(c.out.Options.Needs, rel)
	}
}

// addFile adds a file that the Compose files name, and reports whether it exists.
func (c *collector) addFile(rel string) bool {
	f := c.read(rel)
	if f.Omitted == omittedAbsent {
		return false
	}
	c.add(f)
	return true
}

// read is like readText, but omits the files of secrets, under any name.
func (c *collector) read(rel string) keptproject.ProjectFile {
	f, info := c.readText(rel)
	if slices.ContainsFunc(c.secrets, func(secret fs.FileInfo) bool { return os.SameFile(secret, info) }) {
		return keptproject.ProjectFile{Path: rel, Omitted: omittedSecret}
	}
	return f
}

func (p *project) readText(rel string) (keptproject.ProjectFile, fs.FileInfo) {
	file := filepath.Join(p.dir, rel)
	f := keptproject.ProjectFile{Path: rel}
	info, err := p.folder.stat(file)
	switch {
	case err != nil:
		f.Omitted = omittedAbsent
	case !info.Mode().IsRegular():
		f.Omitted = omittedBinary
	case info.Size() > keptproject.MaxProjectFile:
		f.Omitted = omittedLarge
	}
	if f.Omitted != "" {
		return f, info
	}
	content, err := os.ReadFile(file)
	if !keptproject.IsText(string(content)) && p.onlyParses(file) {
		content = textfile.Decode(content)
	}
	switch {
	case err != nil:
		f.Omitted = omittedUnreadable
	case !keptproject.IsText(string(content)):
		f.Omitted = omittedBinary
	default:
		f.Text = string(content)
		f.Executable = info.Mode()&0o100 != 0
		f.Private = info.Mode()&0o004 == 0
	}
	return f, info
}

// onlyParses reports whether a file is a Compose or env file of which no container gets the bytes, so that its encoding
// does not matter.
func (p *project) onlyParses(file string) bool {
	parsed := slices.Concat(p.inputs.envFiles, p.inputs.serviceFiles)
	for _, s := range p.sources {
		parsed = append(parsed, s.path)
	}
	isFile := func(name string) bool {
		name, _ = filepath.Abs(name) // empty on error
		return name == file
	}
	if p.compose == nil || !slices.ContainsFunc(parsed, isFile) {
		return false
	}
	for _, config := range p.compose.Configs {
		if config.File == file {
			return false
		}
	}
	mountsFile := func(v types.ServiceVolumeConfig) bool {
		return v.Type == types.VolumeTypeBind && workload.PathWithin(file, v.Source)
	}
	for _, s := range p.compose.Services {
		if slices.ContainsFunc(s.Volumes, mountsFile) {
			return false
		}
	}
	return true
}

// add adds an entry unless its path has one. It omits a text that does not fit.
func (c *collector) add(f keptproject.ProjectFile) {
	if _, ok := c.entries[f.Path]; ok {
		return
	}
	encoded, _ := json.Marshal(f.Text) // cannot fail
	if f.Text != "" && c.size+len(encoded) > keptproject.MaxProjectText {
		f = keptproject.ProjectFile{Path: f.Path, Omitted: omittedLarge}
	} else if f.Text != "" {
		c.size += len(encoded)
	}
	c.entries[f.Path] = f
}

func (c *collector) omitDirectory(rel, why string) {
	c.entries[rel] = keptproject.ProjectFile{Path: rel, Directory: true, Omitted: why}
}

// carry takes over the deployed project's entries for a path, and reports whether there are any. Unless all is set,
// it takes only those without content.
func (c *collector) carry(rel string, all bool) (found bool) {
	for _, f := range c.deployedFiles(rel) {
		if all || f.Omitted != "" {
			c.add(f)
			found = true
		}
	}
	return found
}

// addMounts adds the mounted paths. The smallest come first, so that a directory of data leaves room for configuration.
func (c *collector) addMounts() {
	type listing struct {
		rel     string
		entries []*tar.Header
	}
	var listings []listing
	var unchanged []mountedPath
	for _, m := range c.paths {
		switch {
		case m.layered:
			c.omitDirectory(m.rel, omittedLarge)
		case m.skipped, !c.folder.exists(filepath.Join(c.dir, m.rel)), c.isUntouched(m.rel):
			unchanged = append(unchanged, m)
		default:
			entries, err := c.listPath(m.rel)
			if err != nil {
				c.omitDirectory(m.rel, omittedUnreadable)
			}
			listings = append(listings, listing{rel: m.rel, entries: entries})
		}
	}
	lean.SortStableFunc(listings, func(a, b listing) int { return len(a.entries) - len(b.entries) })
	for _, l := range listings {
		c.addEntries(l.rel, l.entries)
		if c.fetched != nil {
			c.carry(l.rel, false)
		}
	}
	for _, m := range unchanged {
		listed := slices.ContainsFunc(listings, func(l listing) bool { return l.rel == m.rel })
		if !listed && !c.carry(m.rel, true) && !m.writable {
			c.add(keptproject.ProjectFile{Path: m.rel, Directory: true, Omitted: omittedAbsent})
		}
	}
}

// listPath returns the entries of a mounted path, named relative to the project, with the deepest last.
func (p *project) listPath(rel string) (entries []*tar.Header, _ error) {
	if info, err := p.folder.stat(filepath.Join(p.dir, rel)); err != nil {
		return nil, err
	} else if !info.IsDir() {
		return []*tar.Header{{Name: rel, Typeflag: tar.TypeReg, Mode: int64(info.Mode().Perm())}}, nil
	}
	files := archive{dir: p.dir, rel: rel, hollow: p.nestedRoots(rel), adjust: func(*tar.Header) {}}
	err := files.walk(func(h *tar.Header, file string) error {
		if file != "" { // not a mount point
			h.Name = path.Join(rel, h.Name)
			entries = append(entries, h)
		}
		if len(entries) > maxImportFiles {
			return fmt.Errorf("%s: %w", rel, errTooLarge)
		}
		return nil
	})
	lean.SortStableFunc(entries, func(a, b *tar.Header) int {
		return strings.Count(a.Name, "/") - strings.Count(b.Name, "/")
	})
	return entries, err
}

func (p *project) nestedRoots(rel string) []string {
	if p.space == nil {
		return nil
	}
	return p.space.nested(rel)
}

func (c *collector) addEntries(root string, entries []*tar.Header) {
	hasEntries := map[string]bool{}
	for _, h := range entries {
		hasEntries[path.Dir(h.Name)] = true
	}
	hidden := map[string]bool{}
	for _, h := range entries {
		isDir := h.Typeflag == tar.TypeDir
		private := h.Mode&0o004 == 0 && (!isDir || c.folder == "") // an upload's directories have no modes
		full := len(c.entries) >= keptproject.MaxProjectFiles && h.Name != root
		switch {
		case hidden[path.Dir(h.Name)]:
			hidden[h.Name] = true
		case full, !keptproject.ValidProjectPath(h.Name):
			c.omitDirectory(root, omittedRest)
		case private:
			hidden[h.Name] = true
			c.add(keptproject.ProjectFile{Path: h.Name, Directory: isDir, Omitted: omittedPrivate})
		case isDir && hasEntries[h.Name]:
		case isDir:
			c.add(keptproject.ProjectFile{Path: h.Name, Directory: true})
		case h.Typeflag != tar.TypeReg:
			c.add(keptproject.ProjectFile{Path: h.Name, Omitted: omittedBinary})
		default:
			f := c.read(h.Name)
			if privateKey.MatchString(f.Text) {
				f = keptproject.ProjectFile{Path: h.Name, Omitted: omittedSecret}
			}
			c.add(f)
		}
	}
}

var privateKey = lean.Regexp(`-----BEGIN [A-Z ]*PRIVATE KEY`)

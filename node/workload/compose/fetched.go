package compose

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/topology/textfile"
)

// The files that Piccolo adds to a fetched project. They reach no container.
const (
	// FetchedFile marks a copy that lacks what the cluster does not keep. It has the options of the deploy.
	FetchedFile = ".piccolo-project.json"
	// VariablesFile has the variables that the deploy took from outside the project, such as the shell.
	VariablesFile = ".piccolo-project.env"
)

// fetchedProject is the content of a FetchedFile.
type fetchedProject struct {
	keptproject.ProjectOptions
	Main string `json:"main"`
	// Omitted lists the entries that have no content.
	Omitted []keptproject.ProjectFile `json:"omitted,omitempty"`
}

// WriteProject writes a kept project to an empty directory, from which Load reads the same app.
func WriteProject(dir *os.Root, p keptproject.Project) error {
	if err := p.Validate(); err != nil {
		return err
	}
	mark := fetchedProject{ProjectOptions: p.Options, Main: p.Main}
	for _, f := range p.Files {
		if f.Omitted != "" {
			f.Changed = keptproject.ProjectChange{}
			mark.Omitted = append(mark.Omitted, f)
		}
	}
	// The mark comes first, so that an interrupted copy never passes for a complete project.
	text, _ := json.MarshalIndent(mark, "", "  ") // plain data always marshals
	if err := WriteFile(dir, keptproject.ProjectFile{Path: FetchedFile, Text: string(text) + "\n"}); err != nil {
		return err
	}
	for _, f := range p.Files {
		if f.Omitted != "" {
			continue
		}
		if err := WriteFile(dir, f); err != nil {
			return err
		}
	}
	return nil
}

// WriteFile creates a file of a project, and fails if it exists. It ignores the umask, because containers get the
// modes.
func WriteFile(dir *os.Root, f keptproject.ProjectFile) error {
	if f.Directory {
		return makeDirectory(dir, f.Path)
	}
	if err := makeDirectory(dir, path.Dir(f.Path)); err != nil {
		return err
	}
	mode := fs.FileMode(0o644)
	if f.Executable {
		mode = 0o755
	}
	if f.Private {
		mode &= 0o700
	}
	file, err := dir.OpenFile(f.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = file.WriteString(f.Text)
	giveToOwner(dir, f.Path)
	return errors.Join(err, file.Chmod(mode), file.Close())
}

func makeDirectory(dir *os.Root, name string) error {
	if info, err := dir.Stat(name); name == "." || err == nil && info.IsDir() {
		return nil
	}
	if err := makeDirectory(dir, path.Dir(name)); err != nil {
		return err
	}
	if err := dir.Mkdir(name, 0o755); err != nil {
		return err
	}
	giveToOwner(dir, name)
	return dir.Chmod(name, 0o755)
}

// giveToOwner gives a new file the owner of the project's directory, so that it does not belong to root after sudo.
func giveToOwner(dir *os.Root, name string) {
	if info, err := dir.Stat("."); err == nil && os.Geteuid() == 0 {
		uid, gid := OwnerOf(info)
		_ = dir.Lchown(name, uid, gid) // some file systems have no owners
	}
}

// OwnerOf returns the user and group of a regular file or a directory.
func OwnerOf(info fs.FileInfo) (uid, gid int) {
	h, _ := tar.FileInfoHeader(info, "") // cannot fail for these
	return h.Uid, h.Gid
}

// fetchedDirectory returns the project's directory if it has a FetchedFile, or else "".
func (p *project) fetchedDirectory(o Options) string {
	searchesParents := o.Dir == "" && len(o.Files) == 0 && p.folder == ""
	for dir := p.dir; ; dir = filepath.Dir(dir) {
		has := func(name string) bool { return p.isRegular(filepath.Join(dir, name)) }
		if has(FetchedFile) {
			return dir
		}
		if !searchesParents || slices.ContainsFunc(defaultFiles, has) || dir == filepath.Dir(dir) {
			return ""
		}
	}
}

// openFetched reads the FetchedFile, if there is one, and returns o with the defaults that it provides.
func (p *project) openFetched(o Options) (Options, error) {
	dir := p.fetchedDirectory(o)
	if dir == "" {
		return o, nil
	}
	p.dir = dir
	o.Dir = dir
	if err := p.readFetched(); err != nil {
		return o, err
	}
	if len(o.Files) == 0 && o.Env["COMPOSE_FILE"] == "" {
		o.Files = p.absolute(p.fetched.ComposeFiles)
	}
	if len(o.Profiles) == 0 && o.Env["COMPOSE_PROFILES"] == "" {
		o.Profiles = p.fetched.Profiles
	}
	if len(p.envFiles(o)) == 0 {
		o.EnvFiles = p.absolute(p.fetched.EnvFiles)
	}
	if p.folder != "" { // an upload has no shell
		o.Env = map[string]string{"PWD": dir}
	}
	return o, nil
}

func (p *project) readFetched() error {
	file := filepath.Join(p.dir, FetchedFile)
	if err := p.checkSize(file); err != nil {
		return err
	}
	p.fetched = &fetchedProject{}
	text, err := os.ReadFile(file)
	if err := cmp.Or(err, json.Unmarshal(textfile.Decode(text), p.fetched)); err != nil {
		return fmt.Errorf("%s: %w; fetch the project again into an empty directory", FetchedFile, err)
	}
	for _, name := range slices.Concat(p.fetched.ComposeFiles, p.fetched.EnvFiles) {
		if !p.folder.has(filepath.Join(p.dir, name)) {
			return outside(name)
		}
	}
	for _, name := range p.fetched.Needs {
		if !p.folder.exists(filepath.Join(p.dir, name)) {
			return fmt.Errorf("the project needs %s, which the cluster does not keep: copy it from the original", name)
		}
	}
	return nil
}

func (p *project) absolute(names []string) (files []string) {
	for _, name := range names {
		files = append(files, filepath.Join(p.dir, name))
	}
	return files
}

// nameFetched gives a fetched project the name of its original, unless the caller has chosen another name or file.
func (p *project) nameFetched(o Options) {
	if p.fetched == nil || cmp.Or(o.ProjectName, o.Env["COMPOSE_PROJECT_NAME"]) != "" {
		return
	}
	isMain := func(s *source) bool { return s.main && s.path == filepath.Join(p.dir, p.fetched.Main) }
	if slices.ContainsFunc(p.sources, isMain) && (p.fetched.Named || !p.explicit) {
		p.name = p.fetched.Name
		p.explicit = p.fetched.Named
	}
}

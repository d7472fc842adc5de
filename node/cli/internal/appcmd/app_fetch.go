package appcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/renameio/v2"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/topology/textfile"
)

// AppFetchCommand returns `piccolo app fetch`.
func (a *Commands) AppFetchCommand() kit.Command {
	return kit.Command{
		Path:  "app fetch",
		Args:  "APP [DIR]",
		Usage: "get an app's project from the cluster, or compare a directory with it",
		Help: "Writes the Compose files, " +
			"env files and small text files of the running revision to a new or empty DIR. " +
			"Deploying them changes nothing: secrets and other files stay as they are in the cluster. " +
			"To get those and the data too, use `piccolo app export`.\n" +
			"If DIR has files, shows how they differ. " +
			"DIR defaults to the current directory if that is empty or has the project, and otherwise to ./APP.",
		Examples: []string{"piccolo app fetch home", "piccolo app fetch home . --update"},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "update", Usage: "apply the cluster's changes to the files that you have not edited"},
		},
		Run: a.fetchApp,
	}
}

// The states of a fetchedFile.
const (
	fileFetched     = "fetched"
	fileUpdated     = "updated"
	fileOutdated    = "changed in the cluster"
	fileEdited      = "changed here"
	fileBothChanged = "changed here and in the cluster"
	fileDiffers     = "differs"
	fileMissing     = "missing here, and cannot be fetched"
	fileDropped     = "no longer in the cluster's project"
)

// fetchResult is the output of `piccolo app fetch`.
type fetchResult struct {
	App      string `json:"app"`
	Revision int    `json:"revision"`
	Dir      string `json:"dir"`
	// Compared means that the directory was not empty. Files then has only those that differ.
	Compared bool          `json:"compared"`
	Files    []fetchedFile `json:"files"`
	// Omitted has the reason for each path that the cluster does not keep.
	Omitted map[string]string `json:"omitted,omitempty"`

	// directories lists the keys of Omitted that are always shown.
	directories []string
}

type fetchedFile struct {
	Path    string                    `json:"path"`
	State   string                    `json:"state"`
	Changed keptproject.ProjectChange `json:"changed,omitzero"`
	// Lines is a unified diff from the local file to the cluster's.
	Lines []string `json:"lines,omitempty"`
}

func (a *Commands) fetchApp(c *ucli.Context, conn *client.HTTP, args []string) error {
	name := args[0]
	kept, err := keptProject(c.Context, conn, name, 0)
	if err != nil {
		return err
	}
	if kept.Project == nil {
		if _, err := conn.App(c.Context, name); err != nil {
			return err
		}
		return api.NotFoundf("the cluster has no project of app %s: it was deployed with an earlier release, "+
			"or not from a project's directory", name).
			WithHint("deploy it again from its directory, or run `piccolo app config %s` for one Compose file", name)
	}
	project := *kept.Project
	out := fetchResult{
		App:      name,
		Revision: kept.Spec.Revision,
		Dir:      cmp.Or(args[1], a.defaultFetchDir(name, project)),
		Files:    []fetchedFile{},
		Omitted:  omittedFiles(project, kept.Spec),

		directories: omittedDirectories(project, kept.Spec),
	}
	if err := a.fetchInto(&out, project, c.Bool("update")); err != nil {
		return api.Invalidf("cannot fetch app %s into %s: %w", name, out.Dir, err).WithHint("choose a new directory")
	}
	return a.Print(out, func(w io.Writer) { a.fetchPage(w, out) })
}

func (a *Commands) defaultFetchDir(name string, project keptproject.Project) string {
	here, _ := compose.Identify(compose.Options{Dir: ".", Env: a.Environment()}) // zero if there is no project
	if here.App == name || a.projectBaseline(".", project).Version != 0 || isEmptyProject(".") {
		return "."
	}
	return name
}

// isEmptyProject reports whether a directory has nothing but a Git repository.
func isEmptyProject(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != ".git" })
}

func omittedFiles(project keptproject.Project, app workload.App) map[string]string {
	omitted := mountedFromNodes(app)
	for _, f := range project.Files {
		if f.Omitted != "" {
			omitted[f.Path] = cmp.Or(omitted[f.Path], f.Omitted)
		}
	}
	for _, path := range project.Options.Needs {
		omitted[path] = cmp.Or(omitted[path], "outside the project") + "; copy it from the original before you deploy"
	}
	for _, service := range project.Built {
		omitted[buildContextOf(service)] = "the service keeps its image"
	}
	return omitted
}

// mountedFromNodes returns a reason for each path whose files an app's services get from their nodes.
func mountedFromNodes(app workload.App) map[string]string {
	paths := map[string]string{}
	for _, s := range app.Services {
		for _, m := range s.Spec.Mounts {
			source := m.HostPath(app.Volumes)
			if rel := compose.ProjectPath(app.Name, source); rel != "" {
				paths[rel] = "what the services have written there"
			} else if source != "" {
				paths[source] = "a path on the node"
			}
		}
	}
	return paths
}

// omittedDirectories returns those of omittedFiles that may stand for any number of files.
func omittedDirectories(project keptproject.Project, app workload.App) []string {
	dirs := slices.Collect(maps.Keys(mountedFromNodes(app)))
	for _, f := range project.Files {
		if f.Directory && f.Omitted != "" {
			dirs = append(dirs, f.Path)
		}
	}
	for _, service := range project.Built {
		dirs = append(dirs, buildContextOf(service))
	}
	return dirs
}

func buildContextOf(service string) string { return "the build context of " + service }

func (a *Commands) fetchInto(out *fetchResult, project keptproject.Project, update bool) error {
	if err := project.Validate(); err != nil {
		return err
	}
	if err := os.MkdirAll(out.Dir, 0o755); err != nil {
		return err
	}
	dir, err := os.OpenRoot(out.Dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	out.Compared = !isEmptyProject(out.Dir)
	if out.Compared {
		return a.compareProject(out, dir, compose.WithoutUnusedVariables(project), update)
	}
	if err := compose.WriteProject(dir, project); err != nil {
		return err
	}
	for _, f := range project.Files {
		if f.HasText() {
			out.Files = append(out.Files, fetchedFile{Path: f.Path, State: fileFetched, Changed: f.Changed})
		}
	}
	a.saveProjectBaseline(out.Dir, project)
	return nil
}

// compareProject lists the files that differ, and updates those that have changed only in the cluster.
func (a *Commands) compareProject(out *fetchResult, dir *os.Root, project keptproject.Project, update bool) error {
	baseline := a.projectBaseline(out.Dir, project)
	_, err := dir.Stat(compose.FetchedFile)
	isOriginal := err != nil
	env := readLocalEnv(dir, project)
	for _, f := range project.Files {
		local := readLocalFile(dir, project, f.Path)
		if f.HasText() && local.HasText() && slices.Contains(env.files, f.Path) {
			compared, err := env.compare(dir, local, f, baseline, update)
			if err != nil {
				return err
			}
			if compared.State != "" {
				out.Files = append(out.Files, compared)
			}
			continue
		}
		addedWithoutText := f.Omitted != "" && !f.Directory && f.Changed.Version > baseline.Version
		if addedWithoutText && local.Path == "" && isOriginal && !f.Writable { // a deploy would remove it
			out.Files = append(out.Files, fetchedFile{Path: f.Path, State: fileMissing, Changed: f.Changed})
		}
		localText := compose.WithoutSecrets(local.Text, f.Text)
		if !f.HasText() || local.HasText() && localText == f.Text {
			continue
		}
		state := compareFile(local, f, baseline)
		if f.Path == compose.VariablesFile && isOriginal { // an original takes these variables from the shell
			if state == fileEdited {
				continue
			}
			state = fileDiffers
		}
		if state == fileOutdated && lacksDirectoryOf(dir, project, f.Path) && isOriginal {
			state = fileDiffers
		}
		if state == fileOutdated && update {
			if err := replaceLocalFile(dir, local, f); err != nil {
				return err
			}
			state = fileUpdated
		}
		lines := deploy.ChangedLines(localText, f.Text)
		out.Files = append(out.Files, fetchedFile{Path: f.Path, State: state, Changed: f.Changed, Lines: lines})
	}
	for _, path := range slices.Sorted(maps.Keys(baseline.Sums)) {
		if _, err := dir.Lstat(path); err == nil && project.File(path).Path == "" {
			out.Files = append(out.Files, fetchedFile{Path: path, State: fileDropped})
		}
	}
	lacksChange := func(f fetchedFile) bool { return f.State != fileUpdated && f.State != fileEdited }
	if !slices.ContainsFunc(out.Files, lacksChange) {
		a.saveProjectBaseline(out.Dir, project)
	}
	return nil
}

// lacksDirectoryOf reports whether a file is in a read-only directory that dir lacks, and that was not kept whole.
// A deploy would take a part of that directory for all of it.
func lacksDirectoryOf(dir *os.Root, project keptproject.Project, path string) bool {
	for _, mounted := range project.Uploads {
		if _, err := dir.Stat(mounted); err == nil || !workload.PathWithin(path, mounted) {
			continue
		}
		omitted := func(f keptproject.ProjectFile) bool { return f.Omitted != "" && workload.PathWithin(f.Path, mounted) }
		if slices.ContainsFunc(project.Files, omitted) {
			return true
		}
	}
	return false
}

// compareFile decides which side has changed a file that differs.
func compareFile(local, kept keptproject.ProjectFile, baseline deploy.Baseline) string {
	neverHere := local.Path == "" && baseline.Sums[kept.Path] == ""
	unedited := neverHere || local.HasText() && baseline.Has(kept.Path, local.Text)
	switch {
	case baseline.Version == 0:
		return fileDiffers
	case kept.Changed.Version <= baseline.Version, baseline.Has(kept.Path, kept.Text):
		return fileEdited // this includes an edit that was rolled back, which may exist nowhere else
	case unedited:
		return fileOutdated
	}
	return fileBothChanged
}

// readLocalFile returns the zero value for a missing file, and no text for one that the cluster would not keep.
func readLocalFile(dir *os.Root, project keptproject.Project, path string) keptproject.ProjectFile {
	if _, err := dir.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return keptproject.ProjectFile{}
	}
	other := keptproject.ProjectFile{Path: path, Omitted: "not a small text file"}
	if info, err := dir.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > keptproject.MaxProjectFile {
		return other
	}
	text, err := dir.ReadFile(path)
	if !keptproject.IsText(string(text)) && !isMounted(project, path) { // a deploy keeps UTF-16 as UTF-8
		text = textfile.Decode(text)
	}
	if err != nil || !keptproject.IsText(string(text)) {
		return other
	}
	return keptproject.ProjectFile{Path: path, Text: string(text)}
}

// isMounted reports whether a container gets the bytes of a file through a mount.
func isMounted(project keptproject.Project, path string) bool {
	for _, mounted := range project.Uploads {
		if mounted == "." || workload.PathWithin(path, mounted) {
			return true
		}
	}
	return project.File(path).Writable
}

// replaceLocalFile writes the cluster's version of a file. It keeps the owner and mode of an existing one.
func replaceLocalFile(dir *os.Root, local, kept keptproject.ProjectFile) error {
	if local.Path == "" {
		return compose.WriteFile(dir, kept)
	}
	path, err := filepath.EvalSymlinks(filepath.Join(dir.Name(), kept.Path)) // readLocalFile has found it inside dir
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	file, err := renameio.NewPendingFile(path, renameio.WithExistingPermissions())
	if err != nil {
		return err
	}
	defer func() { _ = file.Cleanup() }() // no-op after a successful replace
	_ = file.Chown(compose.OwnerOf(info)) // only root may give a file away, and only root needs to
	if _, err := file.WriteString(kept.Text); err != nil {
		return err
	}
	return file.CloseAtomicallyReplace()
}

func (a *Commands) fetchPage(w io.Writer, r fetchResult) {
	const maxListed = 10
	line := func(format string, args ...any) { fmt.Fprintln(w, display.Sanitize(fmt.Sprintf(format, args...))) }
	heading := "Not compared:"
	switch {
	case !r.Compared:
		line("Fetched revision %d of app %s into %s", r.Revision, r.App, filepath.Clean(r.Dir)+"/")
		heading = "Not fetched; a deploy from this directory keeps them:"
	case len(r.Files) == 0:
		line("The directory has the files of app %s, revision %d.", r.App, r.Revision)
	default:
		line("Differences between the directory (-) and revision %d of app %s (+):", r.Revision, r.App)
		a.differingFiles(w, r.Files)
	}
	if len(r.Omitted) > 0 {
		line("%s", heading)
	}
	files := 0
	for _, path := range slices.Sorted(maps.Keys(r.Omitted)) {
		isFile := !slices.Contains(r.directories, path)
		if isFile {
			files++
		}
		if !isFile || files <= maxListed || a.Wide() {
			line("  %s (%s)", path, r.Omitted[path])
		}
	}
	if files > maxListed && !a.Wide() {
		line("  and %d more; use -o wide to list them", files-maxListed)
	}
	if slices.ContainsFunc(r.Files, func(f fetchedFile) bool { return f.State == fileOutdated }) {
		line("Add --update to apply the cluster's changes to the files that you have not edited.")
	}
}

func (a *Commands) differingFiles(w io.Writer, files []fetchedFile) {
	for _, f := range files {
		text := f.Path + ": " + f.State
		if f.State != fileEdited && f.State != fileDropped {
			text += " (" + deploy.Author(f.Changed, time.Local) + ")"
		}
		fmt.Fprintln(w, display.Sanitize(text))
		for _, changed := range f.Lines {
			fmt.Fprintln(w, "  "+escapeInvisible(changed))
		}
	}
}

package deploy

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"maps"
	"mime/multipart"
	"os"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/envfile"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

const editHint = "the console edits small text files inside the project; for others, use `piccolo deploy`"

// Edit makes an upload a change to a kept project: its files replace or add to those of Project.
type Edit struct {
	Project keptproject.Project
	// Deleted lists the files to delete.
	Deleted []string

	// uploaded lists the files that save has received.
	uploaded []keptproject.ProjectFile
}

// save writes the edited project as `piccolo app fetch` would.
func (e *Edit) save(u upload, parts *multipart.Reader) error {
	project, err := e.apply(parts)
	if err != nil {
		return api.Invalidf("deploy: %w", err).WithHint(editHint)
	}
	if err := os.MkdirAll(u.files(), 0o700); err != nil {
		return err
	}
	if err := os.Chmod(u.files(), 0o755); err != nil { // a service may mount it; its parents are private
		return err
	}
	dir, err := os.OpenRoot(u.files())
	if err != nil {
		return err
	}
	defer dir.Close()
	err = compose.WriteProject(dir, project)
	if errors.Is(err, fs.ErrExist) {
		return api.Invalidf("deploy: the path of a new file is already in use: %w", err).WithHint("choose another path")
	}
	return err
}

func (e *Edit) apply(parts *multipart.Reader) (keptproject.Project, error) {
	project := e.Project
	files := map[string]keptproject.ProjectFile{}
	for _, f := range project.Files {
		files[f.Path] = f
	}
	for _, name := range e.Deleted {
		if !files[name].HasText() {
			return project, topology.Invalidf("the project has no text file %q", topology.Shorten(name))
		}
		delete(files, name)
		if dir := path.Dir(name); files[dir].Path == "" { // the directory stays, even if it is now empty
			files[dir] = keptproject.ProjectFile{Path: dir, Directory: true}
		}
	}
	for {
		part, err := parts.NextRawPart()
		if err == io.EOF { // a wrapped io.EOF means that the body is truncated
			break
		} else if err != nil {
			return project, err
		}
		f, err := e.readPart(part)
		if err != nil {
			return project, err
		}
		files[f.Path] = f
		e.uploaded = append(e.uploaded, f)
	}
	project.Files = nil
	for _, name := range slices.Sorted(maps.Keys(files)) {
		project.Files = append(project.Files, files[name])
	}
	return project, project.Validate()
}

func (e *Edit) readPart(part *multipart.Part) (keptproject.ProjectFile, error) {
	f := e.Project.File(part.FormName())
	if f.Path != "" && !f.HasText() {
		return f, topology.Invalidf("%s cannot be edited, because the cluster does not keep it as text", f.Path)
	}
	text, err := io.ReadAll(io.LimitReader(part, keptproject.MaxProjectFile+1))
	if err != nil {
		return f, err
	}
	f.Text = string(text)
	if f.Path == "" {
		f.Path = part.FormName()
		f.Executable = strings.HasPrefix(f.Text, "#!")
	}
	return f, f.Validate()
}

// check refuses a result that would lose a new file, or the project.
func (e *Edit) check(read compose.Result) error {
	if read.Project == nil {
		return api.Invalidf("deploy: the edited project is too large to keep").WithHint(editHint)
	}
	for _, f := range e.uploaded {
		name := f.Path
		if e.Project.File(name).Path == "" && read.Project.File(name).Path == "" {
			return api.Invalidf("deploy: the new file %s is not used, or the project has too many files", name).
				WithHint("mount it or name it in the Compose file, or delete it")
		}
	}
	return nil
}

// dropped warns about the lines of edited env files that the cluster does not keep, because they exist nowhere else.
func (e *Edit) dropped(next keptproject.Project) (warnings []compose.Finding) {
	for _, f := range e.uploaded {
		kept := next.File(f.Path)
		if !kept.HasText() || kept.Text == f.Text {
			continue
		}
		seen := map[string]bool{"": true}
		for _, s := range envfile.Split(kept.Text) {
			seen[strings.TrimSpace(s.Text)] = true
		}
		lost := map[string]bool{}
		for _, s := range envfile.Split(compose.WithoutSecrets(f.Text, kept.Text)) {
			if !seen[strings.TrimSpace(s.Text)] {
				lost[cmp.Or(s.Name, "the comments")] = true
			}
		}
		names := strings.Join(slices.Sorted(maps.Keys(lost)), ", ")
		if len(lost) > 0 {
			warnings = append(warnings, compose.Finding{
				File:    f.Path,
				Message: "the cluster keeps only the variables that the project uses, so it drops " + names,
				Warning: true,
			})
		}
	}
	return warnings
}

// warnOfLeft reports the files that stay on a node although the project no longer has them. In a fetched project, those
// are only the files that the user has deleted.
func (d *Deliveries) warnOfLeft(w compose.Writable, left tree.Summary) {
	what := describe(w, left)
	paths := []string{w.Source}
	if len(w.Unfetched) > 0 {
		paths = nil
		chosen := d.request("", w).Choices()
		for _, name := range w.Secret.Deleted {
			if !chosen.Removes(name) && !chosen.Keeps(name) {
				paths = append(paths, w.Source+"/"+name)
			}
		}
		what = "the files (" + strings.Join(paths, ", ") + ")"
	}
	if left.Files == 0 || len(paths) == 0 {
		return
	}
	d.Removable = append(d.Removable, paths...)
	d.Warnings = append(d.Warnings, "the node keeps "+what+" that the project no longer has; "+
		"to remove such files, run `"+d.command()+"` with --remove-files=PATH")
}

// checkUnfetched refuses a removal that would include files which a fetched project merely lacks.
func checkUnfetched(w compose.Writable, r FilesRequest) error {
	for _, name := range inside(w, w.Unfetched...) {
		if r.Choices().Removes(name) {
			return api.Invalidf("cannot remove files from %s, because not all of its files were fetched", w.Source).
				WithHint("name each file with --remove-files=PATH, or deploy from a complete copy of the project")
		}
	}
	return nil
}

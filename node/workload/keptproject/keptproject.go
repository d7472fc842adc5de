package keptproject

import (
	"encoding/json"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"piccolo.io/piccolo/topology"
)

// Limits on what the masters keep of a project.
const (
	// MaxProjectFile limits the text of one file, and MaxProjectText that of all files, in bytes.
	MaxProjectFile = 64 << 10
	MaxProjectText = 256 << 10
	// MaxProjectFiles limits the files that are listed one by one.
	MaxProjectFiles = 200
	// maxProjectJSON and maxProjectEntries leave room for the entries of omitted files.
	maxProjectJSON    = 2 * MaxProjectText
	maxProjectEntries = 2 * MaxProjectFiles
	maxProjectPath    = 255
)

// Project holds the text files that a revision was deployed from. It never has the content of a secret.
type Project struct {
	// Main is the path of the first Compose file.
	Main    string         `json:"main"`
	Options ProjectOptions `json:"options"`
	// Files is sorted by path.
	Files []ProjectFile `json:"files"`
	// Uploads maps "SERVICE:TARGET" to the read-only path of the project that is mounted there.
	Uploads map[string]string `json:"uploads,omitempty"`
	// Built lists the services whose images were built from the project.
	Built []string `json:"built,omitempty"`
	// Series is the same for all versions of an app's project in one cluster. The masters set it.
	Series string `json:"series,omitempty"`
	// Changed describes the deploy that stored this version.
	Changed ProjectChange `json:"changed,omitzero"`
}

// ProjectOptions holds what a deploy needs besides the files. Its paths are relative to the project's directory.
type ProjectOptions struct {
	// Name stands for the name of the directory. If Named is set, it also overrides a name in the files, as -p does.
	Name  string `json:"name"`
	Named bool   `json:"named,omitempty"`
	// ComposeFiles, EnvFiles and Profiles are set if the deploy did not use the defaults.
	ComposeFiles []string `json:"compose_files,omitempty"`
	EnvFiles     []string `json:"env_files,omitempty"`
	Profiles     []string `json:"profiles,omitempty"`
	// Needs lists the Compose and env files that were not kept. The project cannot be read without them.
	Needs []string `json:"needs,omitempty"`
}

// ProjectFile is a file of a Project.
type ProjectFile struct {
	// Path is relative to the project's directory.
	Path string `json:"path"`
	Text string `json:"text,omitempty"`
	// Omitted is the reason why the content is not kept, for the user.
	Omitted string `json:"omitted,omitempty"`
	// Directory marks an empty directory or, with Omitted, one that has files which are not listed.
	Directory  bool `json:"directory,omitempty"`
	Executable bool `json:"executable,omitempty"`
	Private    bool `json:"private,omitempty"`
	// Writable means that the file is delivered to a path that a service writes to.
	Writable bool `json:"writable,omitempty"`
	// Changed describes the deploy that last changed the text. The masters set it.
	Changed ProjectChange `json:"changed,omitzero"`
}

// ProjectChange describes a deploy that changed a project.
type ProjectChange struct {
	// Version grows with each change in a series.
	Version int64     `json:"version,omitempty"`
	By      string    `json:"by,omitempty"`
	At      time.Time `json:"at,omitzero"`
	Console bool      `json:"console,omitempty"`
}

// HasText reports whether Text is the file's content.
func (f ProjectFile) HasText() bool { return f.Path != "" && f.Omitted == "" && !f.Directory }

// File returns the entry with the given path, or the zero value.
func (p Project) File(path string) ProjectFile {
	for _, f := range p.Files {
		if f.Path == path {
			return f
		}
	}
	return ProjectFile{}
}

// Texts returns the contents of the text files, by path.
func (p Project) Texts() map[string]string {
	texts := map[string]string{}
	for _, f := range p.Files {
		if f.HasText() {
			texts[f.Path] = f.Text
		}
	}
	return texts
}

// IsText reports whether content can be shown in an editor.
func IsText(content string) bool {
	return utf8.ValidString(content) && !strings.ContainsRune(content, 0)
}

// ValidProjectPath reports whether a path stays inside a project, and outside the data of Git, which can run commands.
func ValidProjectPath(path string) bool {
	unusual := strings.ContainsFunc(path, func(r rune) bool { return r == '\\' || unicode.IsControl(r) })
	inGit := strings.Contains("/"+strings.ToLower(path)+"/", "/.git/")
	return fs.ValidPath(path) && len(path) <= maxProjectPath && !unusual && !inGit
}

// Validate checks the file's path and text.
func (f ProjectFile) Validate() error {
	switch {
	case !ValidProjectPath(f.Path), f.Path == "." && !f.Directory:
		return topology.Invalidf("%q is not a path inside the project", topology.Shorten(f.Path))
	case len(f.Text) > MaxProjectFile:
		return topology.Invalidf("%s is too large: the limit is %d KiB", f.Path, MaxProjectFile>>10)
	case !IsText(f.Text):
		return topology.Invalidf("%s is not a UTF-8 text file", f.Path)
	}
	return nil
}

// Validate checks the project's paths and limits.
func (p Project) Validate() error {
	if len(p.Files) > maxProjectEntries {
		return topology.Invalidf("the project has too many files: the limit is %d", MaxProjectFiles)
	}
	size := 0
	for i, f := range p.Files {
		if err := f.Validate(); err != nil {
			return err
		}
		if i > 0 && p.Files[i-1].Path >= f.Path {
			return topology.Invalidf("the project lists %s twice or out of order", f.Path)
		}
		size += len(f.Text)
	}
	encoded, _ := json.Marshal(p.withoutChanges()) // plain data always marshals
	if size > MaxProjectText || len(encoded) > maxProjectJSON {
		return topology.Invalidf("the project's text files are too large: the limit is %d KiB", MaxProjectText>>10)
	}
	return nil
}

// Same reports whether two projects are equal apart from what the masters set.
func (p Project) Same(other Project) bool {
	return reflect.DeepEqual(p.withoutChanges(), other.withoutChanges())
}

func (p Project) withoutChanges() Project {
	p.Series = ""
	p.Changed = ProjectChange{}
	p.Files = slices.Clone(p.Files)
	for i := range p.Files {
		p.Files[i].Changed = ProjectChange{}
	}
	return p
}

// After returns p as the successor of previous. The files that differ are attributed to change.
func (p Project) After(previous Project, change ProjectChange) Project {
	p.Series = previous.Series
	p.Changed = change
	p.Files = slices.Clone(p.Files)
	for i, f := range p.Files {
		p.Files[i].Changed = change
		if before := previous.File(f.Path); before.Path != "" && before.Text == f.Text {
			p.Files[i].Changed = before.Changed
		}
	}
	return p
}

package deploy

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/diff"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
)

// Limits on what a plan shows: the files of one mount, the lines of one file and of all, and the characters of a line.
const (
	maxEditedFiles = 20
	maxFileLines   = 60
	maxPlanLines   = 400
	maxLineLength  = 200
)

// Edits knows which files of a project a deploy changes. All paths are relative to the project directory.
type Edits struct {
	Mounted []compose.MountedPath
	// Delivered lists the files that change in writable paths.
	Delivered []string
	// Dropped lists the files without a kept text that read-only mounts lose.
	Dropped []string
	// Before and After have the text files whose lines the user may see, by path. Both are empty if Before is unknown.
	Before, After map[string]string
}

// EditsOf compares a project with the kept one, which is nil if there is none or the user may not read it.
func EditsOf(kept *keptproject.Project, read compose.Result, planned *Deliveries) Edits {
	edits := Edits{Mounted: read.Mounted, Delivered: planned.Files}
	if kept != nil && read.Project != nil {
		edits.Dropped = Dropped(kept, read.Project).Paths()
		edits.Before = kept.Texts()
		edits.After = read.Project.Texts()
	}
	return edits
}

// Name returns the result of compose.Summary with the project's files in place of the mounts that contain them.
func (e Edits) Name(summary []workload.Difference) (named []workload.Difference) {
	add := func(key string, files ...string) {
		for _, file := range files {
			if d := (workload.Difference{Key: key, Content: file}); !slices.Contains(named, d) {
				named = append(named, d)
			}
		}
	}
	edited := append(e.editedTexts(), e.Dropped...)
	for _, d := range summary {
		service, _ := d.Service()
		mount := slices.IndexFunc(e.Mounted, func(m compose.MountedPath) bool {
			return m.Service == service && m.Target == d.Content
		})
		switch {
		case strings.HasPrefix(d.Content, "."): // a writable path
			add(d.Key, filesIn(path.Clean(d.Content), e.Delivered)...)
		case mount >= 0:
			add(d.Key, filesIn(e.Mounted[mount].Path, edited)...)
		default:
			named = append(named, d)
		}
	}
	for _, m := range e.Mounted {
		if m.Shared && slices.Contains(edited, m.Path) {
			add("services."+m.Service, m.Path)
		}
	}
	return named
}

// Show is like Name, and adds the changed lines to the first mention of each file. It has no lines for a file that is
// only in Before or only in After, because the other version may be a secret.
func (e Edits) Show(summary []workload.Difference) []workload.Difference {
	named := e.Name(summary)
	shown := map[string]bool{}
	room := maxPlanLines
	for i, d := range named {
		before, hadText := e.Before[d.Content]
		after, hasText := e.After[d.Content]
		if !hadText || !hasText || shown[d.Content] {
			continue
		}
		shown[d.Content] = true
		lines := changedLines(before, after, min(room, maxFileLines))
		room = max(0, room-len(lines))
		named[i].Lines = strings.Join(lines, "\n")
	}
	return named
}

// ChangedFile is a text file that differs between two versions of a project.
type ChangedFile struct {
	Path string `json:"path"`
	// Change is "added", "removed" or "edited".
	Change string `json:"change"`
	// Lines has the hunks of a unified diff for an edited file. It may be truncated.
	Lines string `json:"lines,omitempty"`
}

// Files returns the text files that differ, sorted by path. Like Show, it has lines only for files that both have.
func (e Edits) Files() []ChangedFile {
	files := []ChangedFile{}
	room := maxPlanLines
	for _, name := range e.editedTexts() {
		before, hadText := e.Before[name]
		after, hasText := e.After[name]
		switch {
		case !hadText:
			files = append(files, ChangedFile{Path: name, Change: "added"})
		case !hasText:
			files = append(files, ChangedFile{Path: name, Change: "removed"})
		default:
			lines := changedLines(before, after, min(room, maxFileLines))
			room = max(0, room-len(lines))
			files = append(files, ChangedFile{Path: name, Change: "edited", Lines: strings.Join(lines, "\n")})
		}
	}
	return files
}

// editedTexts returns the text files that are added, changed or removed, sorted.
func (e Edits) editedTexts() []string {
	all := map[string]string{}
	maps.Copy(all, e.Before)
	maps.Copy(all, e.After)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(file string) bool {
		before, hadText := e.Before[file]
		after, hasText := e.After[file]
		return hadText && hasText && before == after
	})
}

// filesIn returns the files that are in dir, or dir itself if there are none.
func filesIn(dir string, files []string) []string {
	inside := slices.DeleteFunc(slices.Clone(files), func(file string) bool {
		return dir != "." && !workload.PathWithin(file, dir)
	})
	if len(inside) == 0 {
		return []string{dir}
	}
	if len(inside) > maxEditedFiles {
		return []string{fmt.Sprintf("%d files in %s", len(inside), dir)}
	}
	return inside
}

// changedLines returns the hunks of a unified diff. If they have more than limit lines, a last line counts the rest.
func changedLines(before, after string, limit int) []string {
	const headerLines = 3
	if before == after {
		return nil
	}
	text := string(diff.Diff("before", []byte(before), "after", []byte(after)))
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")[headerLines:]
	if len(lines) > limit {
		lines = append(lines[:limit], fmt.Sprintf("… and %d more lines", len(lines)-limit))
	}
	for i, line := range lines {
		if characters := []rune(line); len(characters) > maxLineLength {
			lines[i] = string(characters[:maxLineLength]) + "…"
		}
	}
	return lines
}

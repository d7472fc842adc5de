package deploy

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/node/workload/tree"
)

// Baseline is the version of a project that a directory has last deployed or fetched. It is zero if that is unknown.
type Baseline struct {
	Version int64 `json:"version"`
	// Sums has the checksum of each text file.
	Sums map[string]string `json:"sums"`
	// Fetched means that the directory had a compose.FetchedFile, so it may lack the files without a text.
	Fetched bool `json:"fetched,omitempty"`
}

// BaselineOf returns the baseline of a directory that has all changes of a kept project.
func BaselineOf(p keptproject.Project) Baseline {
	b := Baseline{Version: p.Changed.Version, Sums: map[string]string{}}
	for _, f := range p.Files {
		if f.HasText() {
			b.Sums[f.Path] = checksum(f.Text)
		}
	}
	return b
}

func checksum(text string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(text))) }

// Has reports whether the baseline has this text at path.
func (b Baseline) Has(path, text string) bool { return b.Sums[path] == checksum(text) }

// Undone describes the changes, made elsewhere since the baseline, that a deploy of next would undo. It returns one
// sentence for each change, oldest first. Without a baseline, the caller's own deploys count as made here.
func (k KeptProject) Undone(next *keptproject.Project, since Baseline, zone *time.Location) (warnings []string) {
	if k.Project == nil || next == nil {
		return nil
	}
	k.Project = new(compose.WithoutUnusedVariables(*k.Project)) // next lacks them anyway
	changes := map[int64]keptproject.ProjectChange{}
	files := map[int64]tree.Tree{}
	add := func(path string, c keptproject.ProjectChange) {
		presumedOwn := since.Version == 0 && c.By == k.Caller && !c.Console
		if c.Version > since.Version && !presumedOwn {
			changes[c.Version] = c
			files[c.Version] = files[c.Version].With(tree.Tree{path: {}})
		}
	}
	for _, f := range k.Project.Files {
		local := next.File(f.Path)
		replaced := f.HasText() && local.Path != "" && local.Text != f.Text
		removed := local.Path == "" && !f.Writable // a node keeps a writable file that the project lacks
		if !f.Directory && (replaced || removed) && !since.Has(f.Path, f.Text) {
			add(f.Path, f.Changed)
		}
	}
	for _, f := range next.Files {
		deletedElsewhere := since.Sums[f.Path] != "" && k.Project.File(f.Path).Path == ""
		if deletedElsewhere && (!f.Writable || k.Project.Changed.Console) {
			add(f.Path, k.Project.Changed)
		}
	}
	for _, version := range slices.Sorted(maps.Keys(changes)) {
		warnings = append(warnings, fmt.Sprintf("this deploy undoes the change to %s by %s",
			files[version].List(""), Author(changes[version], zone)))
	}
	return warnings
}

// Removed returns the files and directories of read-only mounts that kept has and next lacks.
func Removed(kept, next *keptproject.Project) tree.Tree {
	removed := tree.Tree{}
	if kept == nil || next == nil {
		return removed
	}
	mounts := slices.Collect(maps.Values(next.Uploads))
	for _, f := range kept.Files {
		contains := func(dir string) bool { return dir == "." || workload.PathWithin(f.Path, dir) }
		// A directory that is not listed in full may still have the file.
		mayHave := func(dir keptproject.ProjectFile) bool {
			return dir.Directory && dir.Omitted != "" && contains(dir.Path)
		}
		wasMounted := slices.ContainsFunc(slices.Collect(maps.Values(kept.Uploads)), contains)
		isEmptyDirectory := f.Directory && f.Omitted == ""
		stays := f.Writable || next.File(f.Path).Path != "" || slices.ContainsFunc(next.Files, mayHave)
		if wasMounted && slices.ContainsFunc(mounts, contains) && !isEmptyDirectory && !stays {
			removed[f.Path] = tree.Entry{}
		}
	}
	return removed
}

// Dropped returns the part of Removed that kept lists without its content, so that no fetched project has it.
func Dropped(kept, next *keptproject.Project) tree.Tree {
	dropped := Removed(kept, next)
	maps.DeleteFunc(dropped, func(name string, _ tree.Entry) bool { return kept.File(name).Omitted == "" })
	return dropped
}

// ChangedLines returns the first lines of a unified diff between two versions of a file.
func ChangedLines(before, after string) []string { return changedLines(before, after, maxFileLines) }

// Author returns who made a change, where and when.
func Author(c keptproject.ProjectChange, zone *time.Location) string {
	where := ""
	if c.Console {
		where = " in the console"
	}
	return c.By + where + " on " + c.At.In(zone).Format("2006-01-02 at 15:04 MST")
}

package deploy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
)

// Overrides finds the rollbacks and scales that a deploy would undo. They change an app, but not its project.
type Overrides struct {
	// Revisions lists the app's revisions, newest first, with Failed set.
	Revisions []workload.App
	// Project returns the kept project of a revision, or nil.
	Project func(revision int) *keptproject.Project
	// Changes reports whether the deploy would change the app at all.
	Changes func() bool
	Zone    *time.Location
}

// Undone returns one sentence for each rollback or scale that a deploy of next would undo.
func (o Overrides) Undone(next compose.Result) (warnings []string) {
	if at := o.activeRollback(); at >= 0 && o.bringsBack(next.Project, at) {
		r := o.Revisions[at]
		warnings = append(warnings, fmt.Sprintf("this deploy undoes the %s by %s", r.Reason, o.author(r)))
	}
	for _, s := range next.App.Services {
		selected := next.Selected == nil || slices.Contains(next.Selected, s.Name)
		if r, undone := o.undoneScale(s); undone && selected {
			warnings = append(warnings, fmt.Sprintf("this deploy undoes the scale of %s to %d by %s: the file has %d",
				s.Name, r.Service(s.Name).Replicas, o.author(r), s.Replicas))
		}
	}
	return warnings
}

func (o Overrides) author(r workload.App) string {
	return Author(keptproject.ProjectChange{By: r.By, At: r.CreatedAt}, o.Zone)
}

// activeRollback returns the index of the latest rollback, or -1 if there is none or a deploy has followed it.
func (o Overrides) activeRollback() int {
	for i, r := range o.Revisions {
		switch {
		case r.Failed:
		case isRollback(r):
			return i
		case isDeploy(r):
			return -1
		}
	}
	return -1
}

// bringsBack reports whether next has a part of what the rollback at an index has undone. If the projects do not show
// what that was, as with a new image under the same tag, any change may be it.
func (o Overrides) bringsBack(next *keptproject.Project, rollback int) bool {
	if next == nil || rollback+1 == len(o.Revisions) {
		return o.Changes()
	}
	restored := o.Project(o.Revisions[rollback].Revision)
	undone := o.Project(o.Revisions[rollback+1].Revision)
	if restored == nil || undone == nil {
		return o.Changes()
	}
	edited := Edits{Before: restored.Texts(), After: undone.Texts()}.editedTexts()
	if len(edited) == 0 {
		return o.Changes()
	}
	return slices.ContainsFunc(edited, func(path string) bool {
		return repeatsEdit(restored.File(path).Text, undone.File(path).Text, next.File(path).Text)
	})
}

// repeatsEdit reports whether next has a line that the edit from before to after has added. If the edit has only deleted
// lines, it reports whether next lacks one of them too.
func repeatsEdit(before, after, next string) bool {
	beforeLines, afterLines, nextLines := lineSet(before), lineSet(after), lineSet(next)
	addsLines := false
	for line := range afterLines {
		if !beforeLines[line] && nextLines[line] {
			return true
		}
		addsLines = addsLines || !beforeLines[line]
	}
	for line := range beforeLines {
		if !addsLines && !afterLines[line] && !nextLines[line] {
			return true
		}
	}
	return next == after
}

func lineSet(text string) map[string]bool {
	lines := map[string]bool{}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			lines[line] = true
		}
	}
	return lines
}

// undoneScale returns the scale that has given a service its replicas, if next has the number from before. A file with
// a third number was edited on purpose.
func (o Overrides) undoneScale(next workload.Service) (scale workload.App, undone bool) {
	const unknown = -1
	current, inFile := unknown, unknown
	for _, r := range slices.Backward(o.Revisions) {
		// The oldest revision that is kept may itself be a scale. The file's number is then unknown.
		s := r.Service(next.Name)
		switch {
		case r.Failed:
		case s == nil:
			current, inFile, scale = unknown, unknown, workload.App{}
		case s.Replicas == current:
		case isScale(r) && (current != unknown || namesService(r, next.Name)):
			current, scale = s.Replicas, r
		default:
			current, inFile, scale = s.Replicas, s.Replicas, workload.App{}
		}
	}
	isUnedited := next.Replicas == inFile || inFile == unknown
	return scale, scale.Revision != 0 && isUnedited && next.Replicas != current
}

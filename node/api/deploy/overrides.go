package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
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

// OverridesOn returns the overrides of an app as p sees them on a master. changes becomes Changes.
func OverridesOn(
	ctx context.Context, r *op.Router, p auth.Principal, app string, changes func() bool,
) (Overrides, error) {
	revisions, err := api.ListRevisions.Run(ctx, r, p, app)
	if err != nil && api.Classify(err).Kind != api.KindNotFound {
		return Overrides{}, err
	}
	project := func(revision int) *keptproject.Project {
		kept, _ := GetProject.Run(ctx, r, p, api.AppConfigQuery{App: app, Revision: revision}) // zero on error
		return kept.Project
	}
	return Overrides{Revisions: revisions, Project: project, Changes: changes, Zone: time.UTC}, nil
}

// RefuseUndoing returns the error for a deploy that lacks the consent to undo changes. consent says how to give it.
func RefuseUndoing(undone []string, consent string) error {
	return api.Conflictf("nothing was deployed, because %s", strings.Join(undone, ", and ")).
		WithHint("to keep the change, make it in the project too; to undo it, %s", consent)
}

// Undone returns one sentence for each rollback or scale that a deploy of next would undo.
func (o Overrides) Undone(next compose.Result) (warnings []string) {
	rollback, isActive := o.activeRollback()
	if isActive && o.bringsBack(next.Project, rollback) {
		r := o.Revisions[rollback]
		warnings = append(warnings, fmt.Sprintf("this deploy undoes the %s by %s", r.Reason, o.author(r)))
	}
	for _, s := range next.App.Services {
		selected := next.Selected == nil || slices.Contains(next.Selected, s.Name)
		count := o.replicasOf(s.Name)
		if selected && count.isUndoneBy(s.Replicas) {
			warnings = append(warnings, fmt.Sprintf("this deploy undoes the scale of %s to %d by %s: the file has %d",
				s.Name, count.current, o.author(*count.scale), s.Replicas))
		}
	}
	return warnings
}

func (o Overrides) author(r workload.App) string {
	return Author(keptproject.ProjectChange{By: r.By, At: r.CreatedAt}, o.Zone)
}

// activeRollback returns the index of the latest rollback, unless a deploy has followed it.
func (o Overrides) activeRollback() (index int, isActive bool) {
	for i, r := range o.Revisions {
		if r.Failed {
			continue
		}
		if isRollback(r) {
			return i, true
		}
		if isDeploy(r) {
			break
		}
	}
	return 0, false
}

// bringsBack reports whether next has a part of what the rollback at an index has undone. If the projects do not show
// what that was, as with a new image under the same tag, any change may be it.
func (o Overrides) bringsBack(next *keptproject.Project, rollback int) bool {
	undoneIsKept := rollback+1 < len(o.Revisions)
	if next == nil || !undoneIsKept {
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
	added := linesOnlyIn(after, before)
	deleted := linesOnlyIn(before, after)
	nextLines := lineSet(next)
	has := func(line string) bool { return nextLines[line] }
	lacks := func(line string) bool { return !nextLines[line] }
	switch {
	case len(added) > 0:
		return slices.ContainsFunc(added, has)
	case len(deleted) > 0:
		return slices.ContainsFunc(deleted, lacks)
	}
	return next == after // the edit has only moved or indented lines
}

// linesOnlyIn returns the lines of text that other lacks.
func linesOnlyIn(text, other string) (lines []string) {
	others := lineSet(other)
	for line := range lineSet(text) {
		if !others[line] {
			lines = append(lines, line)
		}
	}
	return lines
}

func lineSet(text string) map[string]bool {
	lines := map[string]bool{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line != "" {
			lines[line] = true
		}
	}
	return lines
}

// unknownCount is a number of replicas that the kept revisions do not show.
const unknownCount = -1

// replicas describes how a service got its number of replicas.
type replicas struct {
	// current is that number, and inFile the one from before any scale.
	current, inFile int
	// scale is the revision that has set current, or nil if that was no scale.
	scale *workload.App
}

// replicasOf follows the replicas of a service through the revisions.
func (o Overrides) replicasOf(service string) replicas {
	unknown := replicas{current: unknownCount, inFile: unknownCount}
	count := unknown
	for _, r := range slices.Backward(o.Revisions) {
		if r.Failed {
			continue
		}
		s := r.Service(service)
		if s == nil {
			count = unknown
			continue
		}
		if s.Replicas == count.current {
			continue
		}
		// The oldest revision that is kept may be a scale of any service. Only its reason then shows which.
		isFirst := count.current == unknownCount
		scalesService := isScale(r) && (!isFirst || namesService(r, service))
		if scalesService {
			count.current = s.Replicas
			count.scale = &r
		} else {
			count = replicas{current: s.Replicas, inFile: s.Replicas}
		}
	}
	return count
}

// isUndoneBy reports whether a file with the number from before a scale replaces that scale. A file with a third number
// was edited on purpose.
func (r replicas) isUndoneBy(inNextFile int) bool {
	isUnedited := inNextFile == r.inFile || r.inFile == unknownCount
	return r.scale != nil && isUnedited && inNextFile != r.current
}

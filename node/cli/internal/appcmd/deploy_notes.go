package appcmd

import (
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/feature/listening"
	"piccolo.io/piccolo/node/feature/notes"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// notesTimeout limits the request that finds the new notes, which is also made after Ctrl-C or the loss of the master.
const notesTimeout = 3 * time.Second

// remarks collects what a deploy prints after its result. A note explains how Piccolo treats the app, and appears once.
// A warning needs the user's attention, and appears whenever it applies.
type remarks struct {
	// app is empty if all notes are to be shown.
	app      string
	notes    []compose.Finding
	warnings []string
}

func (r *remarks) note(text string) {
	note := compose.Finding{Message: text}
	if !slices.Contains(r.notes, note) {
		r.notes = append(r.notes, note)
	}
}

func (r *remarks) warn(text string) {
	if !slices.Contains(r.warnings, text) {
		r.warnings = append(r.warnings, text)
	}
}

func (r *remarks) addFindings(findings []compose.Finding) {
	for _, f := range findings {
		if f.Warning {
			r.warn(f.String())
		} else {
			r.notes = append(r.notes, f)
		}
	}
}

// addAnonymousVolumeNotes turns the master's warnings about an app's anonymous volumes into notes. It adds the volumes
// that the images declare, which are known only once the containers exist. It does nothing outside a deploy.
func (a *Commands) addAnonymousVolumeNotes(app api.AppDetail) {
	r := a.remarks
	if r == nil {
		return
	}
	for _, text := range deploy.AnonymousNotes(app.Spec) {
		if at := slices.Index(r.warnings, text); at >= 0 {
			r.warnings = slices.Delete(r.warnings, at, at+1)
			r.note(text)
		}
	}
	for _, instance := range app.Instances {
		for _, target := range instance.Anonymous {
			declared := declaredByImage(app.Spec.Service(instance.Service), target)
			if declared && app.Spec.StaysWithAnonymous(instance.Service, target) {
				r.note(workload.AnonymousNote(instance.Service, target))
			}
		}
	}
}

// declaredByImage reports whether a service, which may have been removed, leaves a container's volume to its image.
func declaredByImage(service *workload.Service, target string) bool {
	mountsTarget := func(m workload.Mount) bool { return m.Target == target }
	return service != nil && !slices.ContainsFunc(service.Spec.Mounts, mountsTarget)
}

// newNotes returns the notes that no deploy of the app has shown, or all of them if the cluster does not say which.
func (r *remarks) newNotes(ctx context.Context, conn op.Doer) []compose.Finding {
	request := notes.ShownNotes{App: r.app}
	for _, note := range r.notes {
		if !note.Minor && len(request.IDs) < notes.MaxNotes {
			request.IDs = append(request.IDs, notes.ID(note))
		}
	}
	if r.app == "" || len(request.IDs) == 0 {
		return r.notes
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), notesTimeout)
	defer cancel()
	repeated, err := notes.MarkShown.Call(ctx, conn, request)
	if err != nil {
		return r.notes
	}
	return slices.DeleteFunc(slices.Clone(r.notes), func(note compose.Finding) bool {
		return slices.Contains(repeated, notes.ID(note))
	})
}

// printRemarks ends the collection of remarks, and prints the notes and then the warnings.
func (a *Commands) printRemarks(ctx context.Context, conn op.Doer) {
	r := a.remarks
	if r == nil {
		return
	}
	a.remarks = nil
	shown := r.notes
	switch a.Format() {
	case "table":
		shown = r.newNotes(ctx, conn)
	case "wide":
		r.newNotes(ctx, conn) // they count as shown
	}
	if printed := a.PrintNotes(shown); printed > 0 && len(r.warnings) > 0 {
		a.Notef("")
	}
	a.warnings(r.warnings)
}

// PrintNotes prints one line per kind of note, or one per note with -o wide. It returns the number of lines.
func (a *Commands) PrintNotes(all []compose.Finding) int {
	var lines []string
	if a.Wide() {
		for _, f := range all {
			lines = append(lines, f.String())
		}
	} else {
		lines = deploy.Notes(all, "; use -o wide to list them")
	}
	for _, line := range lines {
		a.Notef("note: %s", display.Sanitize(line))
	}
	return len(lines)
}

// warnings prints warnings. During a deploy, it keeps them for the end.
func (a *Commands) warnings(texts []string) {
	if a.remarks == nil {
		a.PrintWarnings(texts)
		return
	}
	for _, text := range texts {
		a.remarks.warn(text)
	}
}

// portCheckTimeout ends the client's retries, because the command has already done its work.
const portCheckTimeout = 2 * time.Second

// portWarnings warns about the published ports of an app on which nothing listens.
func (a *Commands) portWarnings(ctx context.Context, conn *client.HTTP, app api.AppDetail) {
	forPeople := a.Format() == "table" || a.Wide()
	if !forPeople || len(app.Endpoints) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, portCheckTimeout)
	defer cancel()
	problems, _ := listening.Check.Call(ctx, conn, app.Name) // the warnings are optional
	for _, p := range problems {
		switch text := display.Sanitize(p.Message + "; " + p.Hint); {
		case p.Severity != workload.SeverityInfo:
			a.warnings([]string{text})
		case a.remarks != nil:
			a.remarks.note(text)
		default:
			a.Notef("note: %s", text)
		}
	}
}

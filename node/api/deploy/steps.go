package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// maxAlike is how many further findings of the same kind are listed after the first.
const maxAlike = 2

// Notes summarizes the findings about Compose features that behave differently in Piccolo, one line per kind. If a line
// only counts further findings, rest is appended to explain where to see them.
func Notes(all []compose.Finding, rest string) []string {
	var order []string
	places := map[string][]string{}
	keys := map[string]bool{}
	repeated := map[string]bool{} // a key that occurs twice does not identify a finding
	for _, f := range all {
		kind := f.Kind()
		if !f.Minor {
			repeated[kind] = repeated[kind] || keys[kind+f.Key]
			keys[kind+f.Key] = true
		}
		switch {
		case f.Minor:
		case places[kind] == nil:
			order = append(order, kind)
			places[kind] = []string{f.String()}
		default:
			places[kind] = append(places[kind], strings.TrimPrefix(f.Key, "services."))
		}
	}
	var lines []string
	for _, kind := range order {
		more := ""
		others := places[kind][1:]
		if len(others) > maxAlike || repeated[kind] {
			more = fmt.Sprintf(" (and %d more like it%s)", len(others), rest)
		} else if len(others) > 0 {
			more = " (also " + strings.Join(others, ", ") + ")"
		}
		lines = append(lines, places[kind][0]+more)
	}
	return lines
}

// AnonymousNotes returns the texts in Deployment.Notes that may describe an app's anonymous volumes. Unlike the others,
// they are not about the effect of one deploy.
func AnonymousNotes(app workload.App) (texts []string) {
	for _, service := range app.Services {
		for _, mount := range service.Spec.Mounts {
			if mount.Type == workload.MountVolume && mount.Source == "" {
				texts = append(texts, workload.AnonymousNote(service.Name, mount.Target))
			}
		}
	}
	return texts
}

// PutFile stores a secret or config or, in a dry run, only reports what would change.
type PutFile func(ctx context.Context, kind workload.FileKind, name string, in api.FileContent) (api.FileChanged, error)

// FileChange describes a secret or config that is added or updated.
type FileChange struct {
	// What is the kind and name, in the form that a dry-run deploy accepts.
	What string
	// Shown is What for the user: the path for files of the project.
	Shown string
	// Verb and Why are accurate only after a dry run.
	Verb, Why string
	// Own means that no other app can use the file.
	Own bool
}

// PutFiles calls put for each config and secret whose content comes from the Compose files. It returns the app, updated
// with their names in the cluster, and the list of changes. Both are valid even on error.
func PutFiles(
	ctx context.Context,
	put PutFile,
	app workload.App,
	files []compose.File,
) (workload.App, []FileChange, error) {
	var changes []FileChange
	for _, f := range files {
		content := api.FileContent{Content: f.Content, Base: f.Base, Deleted: f.Deleted}
		if f.Own {
			content.App = app.Name
		}
		have, err := put(ctx, f.Kind, f.Name, content)
		if err != nil {
			return app, changes, err
		}
		if have.Changed {
			changes = append(changes, fileChange(app, f, have))
		}
		app = app.Renamed(f.Kind, f.Name, have.Name)
	}
	return app, changes, nil
}

func fileChange(app workload.App, f compose.File, have api.FileChanged) FileChange {
	c := FileChange{
		What: string(f.Kind) + " " + f.Name,
		Verb: "adds",
		Why:  "for " + strings.Join(app.Uses(f.Kind, f.Name), ", "),
	}
	c.Own = f.Own
	c.Shown = cmp.Or(f.Source, c.What)
	if have.Version != "" {
		c.Verb = "changes"
		c.Why = "new content " + c.Why
	}
	isThisApp := func(name string) bool { return name == app.Name }
	if others := slices.DeleteFunc(slices.Clone(have.UsedBy), isThisApp); len(others) > 0 {
		c.Why += "; also used by app " + strings.Join(others, ", ")
	}
	return c
}

// Home returns the node that a service with bind mounts is pinned to. An existing service keeps its pin, or the lack of
// one, and the paths of its data, no matter where it is deployed from. A new service is
// pinned to self, the node where the files are read, if any.
func Home(
	revisions []workload.App,
	service, self string,
	find func(ref string) (topology.Node, error),
) (compose.Home, error) {
	for _, r := range revisions {
		s := r.Service(service)
		if s == nil {
			continue
		}
		home := compose.Home{Node: s.Placement.Node, Paths: map[string]string{}}
		for _, m := range s.Spec.Mounts {
			written := func(d workload.Data) bool { return workload.PathsOverlap(d.Path, m.Source) }
			if m.Type == workload.MountBind && (home.Node != "" || slices.ContainsFunc(r.Data(), written)) {
				home.Paths[m.Target] = m.Source
			}
		}
		if home.Node == "" {
			return home, nil
		}
		node, err := find(home.Node)
		if err != nil && api.Classify(err).Kind == api.KindNotFound {
			break // the node was removed from the cluster
		}
		home.Here = node.Name == self
		return home, err
	}
	return compose.Home{Node: self, Here: self != ""}, nil
}

// LooseNote returns the note for an image listed in Deployment.Loose.
func LooseNote(image string) string {
	return "image " + image + " is not pinned because the lookup in its registry failed, " +
		"so nodes may run different versions: " +
		"run `piccolo events` for details, or `piccolo deploy --pull always` to retry"
}

// Without returns the notes that are not among the others.
func Without(notes, others []string) []string {
	return slices.DeleteFunc(slices.Clone(notes), func(note string) bool { return slices.Contains(others, note) })
}

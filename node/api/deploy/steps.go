package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// maxAlike is how many notes of one kind are named beside the first.
const maxAlike = 2

// Notes tells what a Compose file has that is different here, in a line for each kind. rest says where those are
// that a line only counts.
func Notes(all []compose.Finding, rest string) []string {
	var order []string
	places := map[string][]string{}
	for _, f := range all {
		switch kind := f.Kind(); {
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
		if others := places[kind][1:]; len(others) > maxAlike {
			more = fmt.Sprintf(" (and %d more like it%s)", len(others), rest)
		} else if len(others) > 0 {
			more = " (" + strings.Join(others, ", ") + " too)"
		}
		lines = append(lines, places[kind][0]+more)
	}
	return lines
}

// PutFile keeps a secret or a config, or only tells what that would change.
type PutFile func(ctx context.Context, kind workload.FileKind, name string, in api.FileContent) (api.FileChanged, error)

// FileChange is a secret or a config that gets a content.
type FileChange struct {
	// What is its kind and name, as a dry run is told of them.
	What string
	// Verb and Why are right only after a dry run.
	Verb, Why string
}

// PutFiles gives put the configs and secrets whose content the Compose files have. It returns the app with the names
// that they have in the cluster, and those that change, also with an error.
func PutFiles(ctx context.Context, put PutFile, app workload.App, files []compose.File) (workload.App, []FileChange, error) {
	var changes []FileChange
	for _, f := range files {
		content := api.FileContent{Content: f.Content}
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
	c := FileChange{What: string(f.Kind) + " " + f.Name, Verb: "adds", Why: "for " + strings.Join(app.Uses(f.Kind, f.Name), ", ")}
	if have.Version != "" {
		c.Verb, c.Why = "changes", "another content "+c.Why
	}
	if others := slices.DeleteFunc(slices.Clone(have.UsedBy), func(name string) bool { return name == app.Name }); len(others) > 0 {
		c.Why += "; and for what uses it in app " + strings.Join(others, ", ")
	}
	return c
}

// Home tells on which node a service stays that mounts files of a board: where it has been in the app's revisions,
// whoever deploys it, and a new one on self, the node on which the files are read, if there is one. One that has been
// deployed without that goes on as it is.
func Home(revisions []workload.App, service, self string, find func(ref string) (topology.Node, error)) (compose.Home, error) {
	for _, r := range revisions {
		s := r.Service(service)
		if s == nil {
			continue
		}
		if s.Placement.Node == "" {
			return compose.Home{}, nil
		}
		node, err := find(s.Placement.Node)
		if err != nil && api.Classify(err).Kind == api.KindNotFound {
			break // the cluster has lost it for good
		}
		home := compose.Home{Node: s.Placement.Node, Here: node.Name == self, Paths: map[string]string{}}
		for _, m := range s.Spec.Mounts {
			if m.Type == workload.MountBind {
				home.Paths[m.Target] = m.Source
			}
		}
		return home, err
	}
	return compose.Home{Node: self, Here: self != ""}, nil
}

// LooseNote tells of an image that a Deployment lists as loose.
func LooseNote(image string) string {
	return "the content of " + image + " is not fixed, since its registry could not be asked, so that nodes may run different ones: " +
		"`piccolo events` tells why; `piccolo deploy --pull always` asks again"
}

package appcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology/lean"
)

// maxNamedChanges is the number of changes that a service's line names, unless the output is wide.
const maxNamedChanges = 3

// baseline is what a deploy compares its result with.
type baseline struct {
	// before is zero for a new app.
	before api.AppDetail
	edits  deploy.Edits
}

// readBaseline returns the app as it runs before a deploy, or nil if that is unknown.
func readBaseline(ctx context.Context, conn *client.HTTP, name string, edits deploy.Edits) *baseline {
	answer, err := conn.App(ctx, name)
	if err != nil && !kit.NotFound(err) {
		return nil
	}
	b := &baseline{before: answer.Value, edits: edits}
	if b.before.State != workload.AppRolledBack {
		return b
	}
	revisions, _ := conn.Revisions(ctx, name) // on error, there is no baseline
	for _, revision := range revisions.Value {
		if revision.Revision == b.before.Running {
			b.before.Spec = revision
			return b
		}
	}
	return nil
}

// changes describes what the deploy has changed, by service. The key "" stands for the app's own settings.
func (b *baseline) changes(now api.AppDetail, all bool) map[string][]string {
	names := map[string][]string{}
	for _, d := range b.edits.Name(compose.Summary(b.before.Spec, now.Spec)) {
		service, key := d.Service()
		names[service] = append(names[service], cmp.Or(d.Content, key))
	}
	lines := map[string][]string{}
	for service, list := range names {
		switch {
		case len(b.before.Spec.Services) == 0: // everything is new
		case service != "" && now.Spec.Service(service) == nil:
			lines[service] = []string{"removed"}
		case service != "" && b.before.Spec.Service(service) == nil:
			lines[service] = []string{"added"}
		case len(list) > maxNamedChanges && !all:
			first := strings.Join(list[:maxNamedChanges], ", ")
			lines[service] = []string{fmt.Sprintf("%s and %d more changed", first, len(list)-maxNamedChanges)}
		default:
			lines[service] = []string{strings.Join(list, ", ") + " changed"}
		}
	}
	return lines
}

// started describes where a service has new containers, or returns "".
func (b *baseline) started(now api.AppDetail, service string) string {
	verb := "started"
	var nodes []string
	before := startedInstances(b.before, service)
	for slot, instance := range startedInstances(now, service) {
		old, existed := before[slot]
		// An instance keeps its ID when its volume becomes protected or plain, but it gets a new container.
		remounted := old.Homes != instance.Homes && old.Container != instance.Container
		if old.ID == instance.ID && old.Node == instance.Node && !remounted {
			continue
		}
		if existed {
			verb = "restarted"
		}
		nodes = append(nodes, instance.NodeName)
	}
	if len(nodes) == 0 {
		return ""
	}
	slices.Sort(nodes)
	return verb + " on " + strings.Join(slices.Compact(nodes), ", ")
}

// startedInstances returns a service's newest running or completed instance in each slot.
func startedInstances(app api.AppDetail, service string) map[string]workload.InstanceStatus {
	slots := map[string]workload.InstanceStatus{}
	for _, instance := range app.Instances {
		running := instance.State.Runs() && instance.State != workload.StateStopping
		newest := instance.Revision >= slots[instance.Slot].Revision
		if instance.Service == service && newest && (running || instance.Completed) {
			slots[instance.Slot] = instance
		}
	}
	return slots
}

// changeLines writes one line for each service that a deploy has changed, and returns the endpoints worth showing after
// it. succeeded means that the new revision is running.
func (a *Commands) changeLines(w io.Writer, now api.AppDetail, succeeded bool) []api.Endpoint {
	if a.baseline == nil || len(now.Spec.Services) == 0 {
		return now.Endpoints
	}
	lines := a.baseline.changes(now, a.Wide())
	for _, service := range now.Spec.Services {
		if text := a.baseline.started(now, service.Name); text != "" && succeeded {
			lines[service.Name] = append(lines[service.Name], text)
		}
	}
	label := func(service string) string { return display.Sanitize(cmp.Or(service, "(app)")) }
	width := 0
	for service := range lines {
		width = max(width, len(label(service)))
	}
	for _, service := range slices.Sorted(maps.Keys(lines)) {
		fmt.Fprintf(w, "%-*s  %s\n", width, label(service), display.Sanitize(strings.Join(lines[service], "; ")))
	}
	if a.Wide() || a.baseline.before.State != workload.AppRunning {
		return now.Endpoints
	}
	return slices.DeleteFunc(slices.Clone(now.Endpoints), func(e api.Endpoint) bool {
		changedBehindPort := func(s workload.Service) bool {
			return s.Spec.SharesNetwork() == e.Service && lines[s.Name] != nil
		}
		changed := lines[e.Service] != nil || slices.ContainsFunc(now.Spec.Services, changedBehindPort)
		return !changed && len(e.Silent) == 0
	})
}

// appAfterChange returns the app for the description of a change, or zero if it cannot be read. During a deploy, it
// also collects the app's notes.
func (a *Commands) appAfterChange(ctx context.Context, conn *client.HTTP, name string) api.AppDetail {
	now, _ := conn.App(ctx, name) // the change has succeeded anyway
	a.addAnonymousVolumeNotes(now.Value)
	return now.Value
}

// serviceAndSlot matches an instance ID without its app. The slot of a global service is a node ID, and is not
// captured.
var serviceAndSlot = lean.Regexp(`^(.+?)-(?:n-[0-9a-f]{12}|(\d+))-[0-9a-f]{8}$`)

// plannedName returns the name of an instance in the dry run of a deploy, such as web/1. It returns the ID if the
// output is wide, or if the instance's owner is another app.
func (a *Commands) plannedName(deployed, owner, id string) string {
	parts := serviceAndSlot.FindStringSubmatch(strings.TrimPrefix(id, deployed+"-"))
	if parts == nil || a.Wide() || cmp.Or(owner, deployed) != deployed {
		return id
	}
	return path.Join(parts[1], parts[2])
}

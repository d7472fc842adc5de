package upgrade

import (
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// failoverChanges returns the lines that name the services which an upgrade ties to their nodes, because anonymous
// volumes become data. It uses only what the masters of earlier releases report.
func failoverChanges(ctx context.Context, c op.Doer) ([]string, error) {
	nodes, err := api.ListNodes.Call(ctx, c, op.None{})
	if err != nil || topology.Understood(nodes, workload.AnonymousFormat, "") == nil {
		return nil, err
	}
	instances, err := api.ListInstances.Call(ctx, c, api.AppQuery{})
	if err != nil {
		return nil, err
	}
	apps := map[string]workload.App{}
	for _, i := range instances {
		if _, known := apps[i.App]; known || len(i.Anonymous) == 0 {
			continue
		}
		detail, err := api.GetApp.Call(ctx, c, i.App)
		if err != nil && !isKind(err, api.KindNotFound) {
			return nil, err
		}
		apps[i.App] = detail.Spec
	}
	return describeFailoverChanges(apps, instances), nil
}

func describeFailoverChanges(apps map[string]workload.App, instances []workload.InstanceStatus) (lines []string) {
	for _, i := range instances {
		app := apps[i.App]
		service := app.Service(i.Service)
		targets := service.AnonymousData(i)
		if len(targets) == 0 {
			continue
		}
		effect := "stays on " + i.NodeName + " instead of starting empty elsewhere"
		if app.ProtectionOf(service) != (workload.Protection{}) {
			effect = "restarts once, and its copies or backups then include these files"
		}
		line := "  " + i.App + "/" + i.Service + " (" + strings.Join(targets, ", ") + ") " + effect
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		return nil
	}
	const title = "An anonymous volume becomes data. These services fail over differently if they write to theirs:"
	return slices.Concat(
		[]string{title},
		lines,
		[]string{"For a cache, set `" + workload.DisposableLine("PATH") + "` on the service after the upgrade."},
	)
}

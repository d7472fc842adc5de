package wiring

import (
	"context"

	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

// requests implements api.Apps. Any master may serve a request, so its changes have no term.
type requests struct{ *apps.Manager }

func (r requests) PutApp(ctx context.Context, app workload.App, by, reason string) (workload.App, bool, error) {
	return r.Manager.PutApp(ctx, app, apps.Change{By: by, Reason: reason})
}

func (r requests) PutServices(
	ctx context.Context,
	app workload.App,
	by string,
	start, recreate []string,
) (workload.App, bool, error) {
	return r.Manager.PutApp(ctx, app, apps.Change{By: by, Reason: "deploy", Start: start, Recreate: recreate})
}

func (r requests) ReviseApp(
	ctx context.Context,
	name, by, reason string,
	edit func(*workload.App) error,
) (workload.App, bool, error) {
	return r.Manager.ReviseApp(ctx, name, apps.Change{By: by, Reason: reason}, edit)
}

func (r requests) EditApp(
	ctx context.Context,
	name string,
	edit func(*workload.AppRecord, workload.Rollout) error,
) (workload.AppRecord, error) {
	return r.Manager.EditApp(ctx, name, apps.Change{}, edit)
}

func (r requests) RemoveApp(ctx context.Context, name string) error {
	return r.Manager.RemoveApp(ctx, name, apps.Change{})
}

func (r requests) StartWithout(ctx context.Context, name string) (bool, error) {
	return r.Manager.StartWithout(ctx, name, apps.Change{})
}

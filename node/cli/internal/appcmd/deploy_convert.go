package appcmd

import (
	"context"
	"slices"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// startAgainTimeout is the deadline of the request that starts the services after a conversion has failed. That request
// ignores Ctrl-C, so without a deadline an unreachable master would keep an interrupted command from exiting.
const startAgainTimeout = 10 * time.Second

// convertAndDeploy is deployProject for a project whose host paths must be copied first. The services that use them stay
// stopped from the copy until the deploy, so that the copy has their last write.
func (a *Commands) convertAndDeploy(
	c *ucli.Context, conn *client.HTTP, read compose.Result,
) (d api.Deployment, err error) {
	if read.Selected != nil {
		return d, api.Invalidf("flag --convert-paths deploys a whole app").WithHint("omit the services")
	}
	if err := a.convertPaths(c.Context, conn, read, true); err != nil {
		return d, err
	}
	if c.Bool("dry-run") {
		for _, path := range read.Conversions {
			a.remarks.note(path.Source + " would be copied from " + path.From + " on its node first")
		}
		return a.deployProject(c, conn, beforeCopy(read))
	}
	if err := a.prepareConversion(c.Context, conn, &read); err != nil {
		return d, err
	}

	users, err := runningUsers(c.Context, conn, read)
	if err != nil {
		return d, err
	}
	if len(users) > 0 {
		defer func() {
			if err != nil {
				a.startAgain(c.Context, conn, read.App.Name, users)
			}
		}()
		if _, err := api.StopApp.Call(c.Context, conn, api.StopRequest{App: read.App.Name, Services: users}); err != nil {
			return d, err
		}
	}
	if err := a.convertPaths(c.Context, conn, read, false); err != nil {
		return d, err
	}
	read.Relist() // the host paths may be the project's own directories
	return a.deployProject(c, conn, read)
}

// prepareConversion does the steps of a deploy that take long or may be refused, while the services still run.
func (a *Commands) prepareConversion(ctx context.Context, conn *client.HTTP, read *compose.Result) error {
	if err := a.build(ctx, conn, read.App, read.Builds); err != nil {
		return err
	}
	if err := a.pushLayers(ctx, conn, read); err != nil {
		return err
	}
	read.Builds = nil
	read.Layered = nil
	_, err := a.preview(ctx, conn, beforeCopy(*read))
	return err
}

// beforeCopy returns the project for a dry run. The masters refuse to protect a path that its node does not have yet,
// or to mount it in the place of data.
func beforeCopy(read compose.Result) compose.Result {
	read.App = read.App.Clone()
	for _, path := range read.Conversions {
		own := workload.OwnPath(read.App.Name, path.Name)
		delete(read.App.Protections, own)
		for n := range read.App.Services {
			s := &read.App.Services[n]
			for _, m := range s.Spec.Mounts {
				if workload.PathWithin(m.Source, own) {
					s.Disposable = append(s.Disposable, m.Target)
				}
			}
		}
	}
	return read
}

func (a *Commands) convertPaths(ctx context.Context, conn *client.HTTP, read compose.Result, dryRun bool) error {
	shown := &kit.StepPrinter{Session: a.Session}
	defer shown.Show(op.Progress{})
	for _, path := range read.Conversions {
		r := deploy.ConvertRequest{App: read.App.Name, Name: path.Name, From: path.From, DryRun: dryRun}
		if _, err := deploy.ConvertPath.Call(op.WithProgress(ctx, shown.Show), conn, r); err != nil {
			return err
		}
	}
	return nil
}

// runningUsers returns the services that mount one of the converted host paths, and are not stopped.
func runningUsers(ctx context.Context, conn *client.HTTP, read compose.Result) (services []string, _ error) {
	now, err := conn.App(ctx, read.App.Name)
	if err != nil && kit.NotFound(err) { // the app was removed
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	running, err := keptProject(ctx, conn, read.App.Name, 0)
	if err != nil || now.Value.State == workload.AppStopped {
		return nil, err
	}
	isConverted := func(m workload.Mount) bool {
		return slices.ContainsFunc(read.Conversions, func(path compose.Conversion) bool {
			return workload.PathWithin(m.Source, path.From)
		})
	}
	for _, status := range now.Value.Services {
		s := running.Spec.Service(status.Name)
		if s != nil && !status.Stopped && slices.ContainsFunc(s.Spec.Mounts, isConverted) {
			services = append(services, s.Name)
		}
	}
	return services, nil
}

// startAgain starts the services that a failed conversion has stopped, even if the user has interrupted it.
func (a *Commands) startAgain(ctx context.Context, conn *client.HTTP, app string, services []string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startAgainTimeout)
	defer cancel()
	if _, err := api.StartApp.Call(ctx, conn, api.StartRequest{App: app, Services: services}); err != nil {
		a.Notef("Some services may still be stopped. Run `piccolo app start %s`.", display.Sanitize(app))
	}
}

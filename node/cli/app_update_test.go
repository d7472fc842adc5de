package cli

import (
	"context"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	imageupdate "piccolo.io/piccolo/node/feature/rules/update"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

// serveFakeUpdates reports fixed states, and updates the requested services to the image localhost/APP:new.
func serveFakeUpdates(h *feature.Host) {
	check := func(context.Context, auth.Principal, op.None) ([]imageupdate.ServiceImage, error) {
		return []imageupdate.ServiceImage{
			{App: "blog", Service: "web", Image: "nginx:1", State: imageupdate.StateOutdated},
			{App: "shop", Service: "web", Image: "nginx:1", State: imageupdate.StateOutdated},
			{App: "wiki", Service: "db", Image: "redis:7", State: imageupdate.StateCurrent},
			{
				App: "wiki", Service: "web", Image: "a.example/w:1", State: imageupdate.StateUnknown,
				Registry: "a.example", Reason: "timeout",
			},
		}, nil
	}
	pull := func(ctx context.Context, _ auth.Principal, r imageupdate.PullRequest) (api.Deployment, error) {
		next, changed, err := h.Deployer().ReviseApp(ctx, r.App, apps.Change{By: "test"}, func(app *workload.App) error {
			for _, name := range r.Services {
				app.Service(name).Spec.Image = "localhost/" + r.App + ":new"
			}
			return nil
		})
		return h.Cluster.Deployment(next, changed), err
	}
	op.Handle(h.Router, imageupdate.Check, check)
	op.Handle(h.Router, imageupdate.Pull, pull)
}

func TestOutdatedListsServicesAndNamesFailedRegistries(t *testing.T) {
	t.Parallel()
	b, _ := benchWith(t, serveFakeUpdates)
	want := "SERVICE    IMAGE           STATE      REASON\n" +
		"blog/web   nginx:1         outdated   -\n" +
		"shop/web   nginx:1         outdated   -\n" +
		"wiki/web   a.example/w:1   unknown    timeout\n" +
		"Services: 1 current, 2 outdated, 1 unknown.\n" +
		"Run `piccolo app update --all`, or name an app or a service.\n"
	b.expect("app outdated", 5, want, "cannot check some images at a.example")
	b.expect("app outdated -o wide", 5, "wiki/db", "")
}

func TestUpdateAllContinuesAfterFailedApp(t *testing.T) {
	t.Parallel()
	b, c := benchWith(t, serveFakeUpdates)
	c.Main.Run().Report(func(p workload.Plan, r *workload.Report) {
		for _, i := range p.Instances {
			s := workload.InstanceStatus{ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision}
			s.State = workload.StateHealthy
			if strings.HasSuffix(i.Spec.Image, "blog:new") {
				s.State = workload.StateFailed
			}
			r.Instances = append(r.Instances, s)
		}
	})
	b.in = "services: {web: {image: 'localhost/web:1', network_mode: none, healthcheck: {test: [CMD, ok]}}}"
	b.expect("deploy -p blog -f -", 0, "", "")
	b.expect("deploy -p shop -f -", 0, "", "")
	b.expect("app update", 2, "", "APP is missing")
	b.expect("app update --all shop", 2, "", "unexpected argument")
	b.expect("app update --all", 4, "Updated apps: 1.", "the update of blog failed")
	b.expect("app update shop/web", 0, "revision 2", "")
	b.expect("app update blog/web", 4, "", "rolled back")
}

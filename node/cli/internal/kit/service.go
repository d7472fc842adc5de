package kit

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// appsWith returns the apps that have the named service, according to the queried node.
func appsWith(ctx context.Context, conn *client.HTTP, service string) ([]string, error) {
	var apps []string
	add := func(app, has string) {
		if has == service && !slices.Contains(apps, app) {
			apps = append(apps, app)
		}
	}
	answer, err := conn.Apps(ctx)
	for _, app := range answer.Value {
		for _, s := range app.Services {
			add(app.Name, s.Name)
		}
	}
	if err != nil && Classify(err).Kind == api.KindUnavailable { // a sub can still list its own instances
		var own client.Answer[[]workload.InstanceStatus]
		own, err = conn.Instances(ctx, "")
		for _, i := range own.Value {
			add(i.App, i.Service)
		}
	}
	return apps, err
}

// appWith returns the only app that has the named service.
func appWith(ctx context.Context, conn *client.HTTP, service string) (string, error) {
	apps, err := appsWith(ctx, conn, service)
	switch {
	case err != nil:
		return "", err
	case len(apps) == 0:
		return "", api.NotFoundf("app or service %q not found", topology.Shorten(service)).
			WithHint("run `piccolo app ls` to list the apps")
	case len(apps) > 1:
		return "", api.Conflictf("apps %s each have a service named %s", strings.Join(apps, ", "), service).
			WithHint("specify the app, as in %s/%s", apps[0], service)
	}
	return apps[0], nil
}

// HasApp reports whether the named app exists and the user may see it, according to the queried node.
func HasApp(ctx context.Context, conn *client.HTTP, name string) bool {
	_, err := conn.App(ctx, name)
	if err != nil && Classify(err).Kind == api.KindUnavailable { // a sub can still list its own instances
		own, err := conn.Instances(ctx, name)
		return err != nil || len(own.Value) > 0
	}
	return !NotVisible(err)
}

// NotVisible is like NotFound, but includes a denial: a key that is limited to some apps gets one for every other name.
func NotVisible(err error) bool {
	return NotFound(err) || err != nil && Classify(err).Kind == api.KindDenied
}

// NotFound reports whether err is of the kind api.KindNotFound.
func NotFound(err error) bool { return err != nil && Classify(err).Kind == api.KindNotFound }

// explainApp adds a hint to a not-found error if word names a service instead of an app.
func explainApp(ctx context.Context, conn *client.HTTP, word string, err error) error {
	if !NotFound(err) || word == "" || strings.Contains(word, "/") {
		return err
	}
	app, other := appWith(ctx, conn, word)
	if other != nil || app == word {
		return err
	}
	e := *Classify(err)
	return e.WithHint("%s is a service of app %s", word, app)
}

// ServicesOf resolves APP [SERVICE…] or [APP/]SERVICE… to an app and its services. An app takes precedence over a
// service with the same name, and an unknown name is returned as an app. No names mean the project's app.
func (a *Session) ServicesOf(
	ctx context.Context,
	conn *client.HTTP,
	names []string,
) (app string, services []string, err error) {
	if len(names) == 0 {
		return a.Project.App, nil, nil
	}
	app, _, qualified := strings.Cut(names[0], "/")
	if !qualified {
		if !a.Project.Explicit && HasApp(ctx, conn, app) {
			names = names[1:]
		} else if app, _, err = a.FindService(ctx, conn, app); NotFound(err) {
			app, names = names[0], names[1:]
		} else if err != nil {
			return "", nil, err
		}
	}
	for _, name := range names {
		service := strings.TrimPrefix(name, app+"/")
		if app == "" || service == "" || strings.Contains(service, "/") {
			return "", nil, api.Invalidf("invalid service %q", topology.Shorten(name)).
				WithHint("use APP/SERVICE, and name services of only one app")
		}
		if app == a.Project.App {
			service = cmp.Or(a.Project.Services[service], service)
		}
		services = append(services, service)
	}
	return app, services, nil
}

// Qualify returns APP/SERVICE if name is a service without its app, and otherwise name.
func (a *Session) Qualify(ctx context.Context, conn *client.HTTP, name string) (string, error) {
	if name == "" {
		return "", nil
	}
	app, services, err := a.ServicesOf(ctx, conn, []string{name})
	return strings.Join(append([]string{app}, services...), "/"), err
}

// Named returns the containers that match word by name, by ID prefix or, if running, by the Compose-style name
// APP-SERVICE-SLOT.
func Named(list []workload.Container, word string) (found []workload.Container) {
	for _, c := range list {
		app := c.Labels[workload.LabelApp]
		composeName := app + "-" + c.Labels[workload.LabelService] + "-" + c.Labels[workload.LabelSlot]
		byID := len(word) >= 4 && strings.HasPrefix(c.ID, word)
		byComposeName := app != "" && c.State == "running" && composeName == word
		if c.Name == word || byID || byComposeName {
			found = append(found, c)
		}
	}
	return found
}

// RequireOne returns an error if word matched more than one container.
func RequireOne(found []workload.Container, word string) error {
	if len(found) < 2 {
		return nil
	}
	var nodes []string
	for _, c := range found {
		nodes = append(nodes, c.NodeName)
	}
	return api.Conflictf("container %s exists on several nodes: %s", topology.Shorten(word), strings.Join(nodes, ", ")).
		WithHint("select one with --node")
}

package appcmd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// withProjectApp adds the project's app to the arguments "[APP] [REVISION]…" if they name no app. revisions is the
// most that the command takes.
func (a *Commands) withProjectApp(revisions int, do kit.ServerFunc) kit.ServerFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		app := a.Project.App
		withApp := make([]string, 1+revisions) // omitted arguments are empty
		withApp[0] = app
		copy(withApp[1:], args)
		if len(args) == 0 {
			return do(c, conn, withApp)
		}
		if app == "" || args[0] == app {
			return do(c, conn, args)
		}
		_, err := strconv.Atoi(args[0])
		mayBeRevision := err == nil && c.NArg() <= revisions
		if mayBeRevision && (a.Project.Explicit || !kit.HasApp(c.Context, conn, args[0])) {
			return do(c, conn, withApp)
		}
		if a.Project.Explicit {
			return api.Invalidf("the flags select app %s, not %q", app, topology.Shorten(args[0])).
				WithHint("omit one of them")
		}
		return do(c, conn, args)
	}
}

// downProject returns the app that `piccolo down` removes. A script must name it, so that an unset variable cannot
// remove the app of the working directory.
func (a *Commands) downProject(c *ucli.Context, args []string) ([]string, error) {
	name := a.Project.App
	typed := c.Lineage()[1].Args().First()
	switch {
	case len(args) > 0 && a.Project.Explicit && args[0] != name:
		return nil, api.Invalidf("%s removes a whole app, not %q", typed, topology.Shorten(args[0])).
			WithHint("to stop a service, run `piccolo stop %s/SERVICE`", name)
	case len(args) > 0:
		return args, nil
	case typed != "down" || !a.Project.Explicit && !a.IsTerminal(a.Streams.In):
		// `docker compose rm` removes only stopped containers.
		return nil, api.Invalidf("piccolo %s: APP is missing", typed).
			WithHint("to remove this project's app, run `piccolo %s %s`", typed, name)
	}
	return []string{name}, nil
}

// deployOptions adds the arguments of deploy to ComposeOptions. An argument is a file or a project's directory if there
// is one with that name, and otherwise a service.
func (a *Commands) deployOptions(c *ucli.Context, args []string) compose.Options {
	o := a.ComposeOptions(c)
	o.Build = c.Bool("build")
	o.NoDeps = c.Bool("no-deps")
	alone := len(args) == 1 && len(o.Files) == 0 && o.Dir == ""
	for _, arg := range args {
		info, err := os.Stat(arg)
		path := looksLikePath(arg)
		switch dir := err == nil && info.IsDir(); {
		case dir && alone && (path || a.hasProject(arg)):
			o.Dir = arg
		case path || err == nil && !dir:
			o.Files = append(o.Files, arg)
		default:
			o.Services = append(o.Services, arg)
		}
	}
	return o
}

// looksLikePath reports whether the spelling of an argument shows that it is a file or directory, and not a service.
func looksLikePath(arg string) bool {
	if arg == "" || arg == "-" {
		return true
	}
	hasExtension := slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(arg))
	return arg[0] == '.' || strings.Contains(arg, "/") || hasExtension
}

// hasProject reports whether dir has a Compose file, valid or not.
func (a *Commands) hasProject(dir string) bool {
	file := a.Environment()["COMPOSE_FILE"]
	first, _, _ := strings.Cut(file, string(os.PathListSeparator))
	if _, err := os.Stat(filepath.Join(dir, first)); err != nil {
		return false
	}
	_, err := compose.Identify(compose.Options{Dir: dir, Env: map[string]string{"COMPOSE_FILE": file}})
	return !errors.Is(err, compose.ErrNoFile)
}

// selectServices sets a.selection, and warns if the deploy removes the services of a profile.
func (a *Commands) selectServices(c *ucli.Context, conn *client.HTTP, read compose.Result) {
	a.selection.Services = read.Selected
	for _, s := range read.App.Services {
		if c.Bool("force-recreate") && (read.Named == nil || slices.Contains(read.Named, s.Name)) {
			a.selection.Recreate = append(a.selection.Recreate, s.Name)
		}
	}
	if len(read.Disabled) > 0 && read.Selected == nil {
		now, _ := conn.App(c.Context, read.App.Name) // a new app has no services
		for _, s := range now.Value.Services {
			if slices.Contains(read.Disabled, s.Name) {
				a.remarks.warn("this deploy removes service " + s.Name + ", whose profile is not enabled; " +
					"use --profile or COMPOSE_PROFILES to keep it")
			}
		}
	}
}

// submit deploys the selected services of app.
func (a *Commands) submit(
	ctx context.Context,
	conn *client.HTTP,
	app workload.App,
	dryRun bool,
	changes ...string,
) (api.Deployment, error) {
	r := a.selection
	r.App = app
	r.DryRun = dryRun
	r.Changes = changes
	return conn.Submit(ctx, r)
}

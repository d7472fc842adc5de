package cli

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
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// project is the Compose project that a command applies to. It is zero if there is none.
type project struct {
	compose.Identity
	// explicit means that flags selected it. Its services then take precedence over apps and containers.
	explicit bool
}

const projectHelp = "In a Compose project's directory or below it, or after `piccolo -f FILE` or `piccolo -p NAME`, uses that project."

// projectFlags returns the flags that select a project. As in Docker Compose, they may precede the command. Only
// deploy also has their short forms, because `logs -f` and `logs -p` mean something else.
func projectFlags(deploy bool) []ucli.Flag {
	var f, p []string
	if deploy {
		f, p = []string{"f"}, []string{"p"}
	}
	return []ucli.Flag{
		&ucli.StringSliceFlag{Name: "file", Aliases: f, Hidden: !deploy, Usage: "Compose `FILE`; multiple files are merged in order; - for standard input"},
		&ucli.StringFlag{Name: "project-name", Aliases: p, Hidden: !deploy, Usage: "`NAME` of the app", DefaultText: "from the file, or the directory name"},
		&ucli.StringFlag{Name: "project-directory", Hidden: !deploy, Usage: "base `DIR` for relative paths in the file", DefaultText: "the directory of the first file"},
		&ucli.StringSliceFlag{Name: "env-file", Hidden: !deploy, Usage: "read variables from `FILE` instead of .env"},
		&ucli.StringSliceFlag{Name: "profile", Hidden: !deploy, Usage: "also deploy the services in `PROFILE`"},
	}
}

// leadingFlag returns the project flag at the start of args as --NAME=VALUE, and the number of arguments that it takes.
// The number is 0 if there is no such flag.
func leadingFlag(args []string) (string, int) {
	typed, value, hasValue := strings.Cut(strings.TrimLeft(args[0], "-"), "=")
	for _, f := range projectFlags(true) {
		switch long := "--" + f.Names()[0] + "="; {
		case !slices.Contains(f.Names(), typed):
		case hasValue:
			return long + value, 1
		case len(args) > 1:
			return long + args[1], 2
		}
	}
	return "", 0
}

// composeOptions returns the options that projectFlags and the environment select.
func (a *app) composeOptions(c *ucli.Context) compose.Options {
	return compose.Options{
		Files: c.StringSlice("file"), Stdin: a.streams.In, Dir: c.String("project-directory"), ProjectName: c.String("project-name"),
		EnvFiles: c.StringSlice("env-file"), Env: a.environment(), Profiles: c.StringSlice("profile"),
	}
}

// findProject sets a.project. A broken project in the working directory is no error, because the arguments may not need it.
func (a *app) findProject(c *ucli.Context) error {
	for _, name := range []string{"file", "project-name", "project-directory"} {
		if c.IsSet(name) && c.String(name) == "" { // the working directory must not replace an unset variable
			return api.Invalidf("flag --%s is empty", name)
		}
		a.project.explicit = a.project.explicit || c.IsSet(name)
	}
	o := a.composeOptions(c)
	if !a.project.explicit {
		o.Stdin = nil
	}
	var err error
	if a.project.Identity, err = compose.Identify(o); err != nil && (a.project.explicit || c.IsSet("env-file")) {
		return api.Invalidf("%w", err)
	}
	if err := topology.ValidateName(a.project.App); err != nil && a.project.explicit {
		return api.Invalidf("cannot determine the app name: %w", err)
	}
	return nil
}

// nameDirectoryApp adds a hint about the working directory's project to the error for a missing APP argument.
func (a *app) nameDirectoryApp(c *ucli.Context, missing error) error {
	found, err := compose.Identify(compose.Options{Env: a.environment()})
	switch {
	case err != nil && !errors.Is(err, compose.ErrNoFile):
		return classify(missing).WithHint("the Compose project in this directory cannot be read: %v", err)
	case found.App == "":
		return missing
	}
	return classify(missing).WithHint("the Compose file in this directory defines app %s; try: %s %s", found.App, c.Command.HelpName, found.App)
}

// withProjectApp adds the project's app to the arguments "[APP] [REVISION]…" if they name no app. revisions is the
// most that the command takes.
func (a *app) withProjectApp(revisions int, do serverFunc) serverFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		app := a.project.App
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
		if mayBeRevision && (a.project.explicit || !hasApp(c.Context, conn, args[0])) {
			return do(c, conn, withApp)
		}
		if a.project.explicit {
			return api.Invalidf("the flags select app %s, not %q", app, topology.Shorten(args[0])).WithHint("omit one of them")
		}
		return do(c, conn, args)
	}
}

// findService resolves the name of a service without its app. The project's services and container names take
// precedence if they are deployed; otherwise, exactly one app must have the service.
func (a *app) findService(ctx context.Context, conn *client.HTTP, name string) (app, service string, err error) {
	if service = a.project.Services[name]; service == "" && a.project.explicit {
		service = name
	}
	if service != "" {
		if apps, _ := appsWith(ctx, conn, service); a.project.explicit || slices.Contains(apps, a.project.App) { // appWith reports the error
			return a.project.App, service, nil
		}
	}
	if app, err = appWith(ctx, conn, name); service != "" && notFound(err) {
		err = api.NotFoundf("service %s of app %s is not deployed", service, a.project.App).WithHint("run `piccolo up %s` first", service)
	}
	return app, name, err
}

// downProject returns the app that `piccolo down` removes. A script must name it, so that an unset variable cannot
// remove the app of the working directory.
func (a *app) downProject(c *ucli.Context, args []string) ([]string, error) {
	name, typed := a.project.App, c.Lineage()[1].Args().First()
	switch {
	case len(args) > 0 && a.project.explicit && args[0] != name:
		return nil, api.Invalidf("%s removes a whole app, not %q", typed, topology.Shorten(args[0])).WithHint("to stop a service, run `piccolo stop %s/SERVICE`", name)
	case len(args) > 0:
		return args, nil
	case typed != "down" || !a.project.explicit && !a.terminal(a.streams.In): // `docker compose rm` removes only stopped containers
		return nil, api.Invalidf("piccolo %s: APP is missing", typed).WithHint("to remove this project's app, run `piccolo %s %s`", typed, name)
	}
	return []string{name}, nil
}

// deployOptions adds the arguments of deploy to composeOptions. An argument is a file or a project's directory if there
// is one with that name, and otherwise a service.
func (a *app) deployOptions(c *ucli.Context, args []string) compose.Options {
	o := a.composeOptions(c)
	o.Build, o.NoDeps = c.Bool("build"), c.Bool("no-deps")
	alone := len(args) == 1 && len(o.Files) == 0 && o.Dir == ""
	for _, arg := range args {
		info, err := os.Stat(arg)
		path := arg == "" || arg == "-" || arg[0] == '.' || strings.Contains(arg, "/") || slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(arg))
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

// hasProject reports whether dir has a Compose file, valid or not.
func (a *app) hasProject(dir string) bool {
	file := a.environment()["COMPOSE_FILE"]
	first, _, _ := strings.Cut(file, string(os.PathListSeparator))
	if _, err := os.Stat(filepath.Join(dir, first)); err != nil {
		return false
	}
	_, err := compose.Identify(compose.Options{Dir: dir, Env: map[string]string{"COMPOSE_FILE": file}})
	return !errors.Is(err, compose.ErrNoFile)
}

// deployedFromHere reports whether o's files, which COMPOSE_FILE places in another directory, were deployed with the
// working directory as the project directory, as releases up to format 3 did. That app must keep its name and its data.
func deployedFromHere(ctx context.Context, conn *client.HTTP, o compose.Options, read compose.Result) bool {
	if here, _ := os.Getwd(); o.Dir != "" || len(o.Files) > 0 || read.Dir == here {
		return false
	}
	o.Dir, o.Stdin = ".", nil
	old, err := compose.Identify(o)
	if err != nil || read.App.Name != "" && hasApp(ctx, conn, read.App.Name) {
		return false
	}
	app, err := conn.App(ctx, old.App)
	return err == nil && !slices.ContainsFunc(app.Value.Spec.Services, func(s workload.Service) bool { return old.Services[s.Name] == "" })
}

// selectServices sets a.selection, and warns if the deploy removes the services of a profile.
func (a *app) selectServices(c *ucli.Context, conn *client.HTTP, read compose.Result) error {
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
	if a.selection.Services == nil && a.selection.Recreate == nil {
		return nil
	}
	nodes, err := conn.Nodes(c.Context)
	if err != nil {
		return err
	}
	masters := slices.DeleteFunc(nodes.Value, func(n topology.Node) bool { return n.Role != topology.RoleMaster })
	return topology.Understood(masters, api.SelectionFormat, "a deploy of single services or with --force-recreate")
}

// submit deploys the selected services of app.
func (a *app) submit(ctx context.Context, conn *client.HTTP, app workload.App, dryRun bool, changes ...string) (api.Deployment, error) {
	r := a.selection
	r.App, r.DryRun, r.Changes = app, dryRun, changes
	return conn.Submit(ctx, r)
}

package kit

import (
	"context"
	"errors"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// project is the Compose project that a command applies to. It is zero if there is none.
type project struct {
	compose.Identity
	// Explicit means that flags selected it. Its services then take precedence over apps and containers.
	Explicit bool
}

// ProjectHelp is added to the help of the commands that use a project.
const ProjectHelp = "In a Compose project's directory or below it, or after `piccolo -f FILE` or `piccolo -p NAME`, " +
	"uses that project."

// ProjectFlags returns the flags that select a project. As in Docker Compose, they may precede the command. Only
// deploy also has their short forms, because `logs -f` and `logs -p` mean something else.
func ProjectFlags(deploy bool) []ucli.Flag {
	var f, p []string
	if deploy {
		f = []string{"f"}
		p = []string{"p"}
	}
	return []ucli.Flag{
		&ucli.StringSliceFlag{
			Name:    "file",
			Aliases: f,
			Hidden:  !deploy,
			Usage:   "Compose `FILE`; multiple files are merged in order; - for standard input",
		},
		&ucli.StringFlag{
			Name:        "project-name",
			Aliases:     p,
			Hidden:      !deploy,
			Usage:       "`NAME` of the app",
			DefaultText: "from the file, or the directory name",
		},
		&ucli.StringFlag{
			Name:        "project-directory",
			Hidden:      !deploy,
			Usage:       "base `DIR` for relative paths in the file",
			DefaultText: "the directory of the first file",
		},
		&ucli.StringSliceFlag{Name: "env-file", Hidden: !deploy, Usage: "read variables from `FILE` instead of .env"},
		&ucli.StringSliceFlag{Name: "profile", Hidden: !deploy, Usage: "also deploy the services in `PROFILE`"},
	}
}

// LeadingFlag returns the project flag at the start of args as --NAME=VALUE, and the number of arguments that it takes.
// The number is 0 if there is no such flag.
func LeadingFlag(args []string) (string, int) {
	typed, value, hasValue := strings.Cut(strings.TrimLeft(args[0], "-"), "=")
	for _, f := range ProjectFlags(true) {
		long := "--" + f.Names()[0] + "="
		switch {
		case !slices.Contains(f.Names(), typed):
		case hasValue:
			return long + value, 1
		case len(args) > 1:
			return long + args[1], 2
		}
	}
	return "", 0
}

// ComposeOptions returns the options that ProjectFlags and the environment select.
func (a *Session) ComposeOptions(c *ucli.Context) compose.Options {
	return compose.Options{
		Files:       c.StringSlice("file"),
		Stdin:       a.Streams.In,
		Dir:         c.String("project-directory"),
		ProjectName: c.String("project-name"),
		EnvFiles:    c.StringSlice("env-file"),
		Env:         a.Environment(),
		Profiles:    c.StringSlice("profile"),
	}
}

// FindProject sets a.Project. A broken project in the working directory is no error, because the arguments may not need
// it.
func (a *Session) FindProject(c *ucli.Context) error {
	for _, name := range []string{"file", "project-name", "project-directory"} {
		if c.IsSet(name) && c.String(name) == "" { // the working directory must not replace an unset variable
			return api.Invalidf("flag --%s is empty", name)
		}
		a.Project.Explicit = a.Project.Explicit || c.IsSet(name)
	}
	o := a.ComposeOptions(c)
	if !a.Project.Explicit {
		o.Stdin = nil
	}
	var err error
	a.Project.Identity, err = compose.Identify(o)
	required := a.Project.Explicit || c.IsSet("env-file")
	if err != nil && required {
		return api.Invalidf("%w", err)
	}
	if err := topology.ValidateName(a.Project.App); err != nil && a.Project.Explicit {
		return api.Invalidf("cannot determine the app name: %w", err)
	}
	return nil
}

// nameDirectoryApp adds a hint about the working directory's project to the error for a missing APP argument.
func (a *Session) nameDirectoryApp(c *ucli.Context, missing error) error {
	found, err := compose.Identify(compose.Options{Env: a.Environment()})
	switch {
	case err != nil && !errors.Is(err, compose.ErrNoFile):
		return Classify(missing).WithHint("the Compose project in this directory cannot be read: %v", err)
	case found.App == "":
		return missing
	}
	return Classify(missing).
		WithHint("the Compose file in this directory defines app %s; try: %s %s",
			found.App, c.Command.HelpName, found.App)
}

// FindService resolves the name of a service without its app. The project's services and container names take
// precedence if they are deployed; otherwise, exactly one app must have the service.
func (a *Session) FindService(ctx context.Context, conn *client.HTTP, name string) (app, service string, err error) {
	service = a.Project.Services[name]
	if service == "" && a.Project.Explicit {
		service = name
	}
	if service != "" {
		// appWith reports the error.
		apps, _ := appsWith(ctx, conn, service)
		if a.Project.Explicit || slices.Contains(apps, a.Project.App) {
			return a.Project.App, service, nil
		}
	}
	app, err = appWith(ctx, conn, name)
	if service != "" && NotFound(err) {
		err = api.NotFoundf("service %s of app %s is not deployed", service, a.Project.App).
			WithHint("run `piccolo up %s` first", service)
	}
	return app, name, err
}

// Environment returns the environment variables, for interpolation in Compose files.
func (a *Session) Environment() map[string]string {
	env := map[string]string{}
	for _, line := range a.Env.All() {
		name, value, _ := strings.Cut(line, "=")
		env[name] = value
	}
	return env
}

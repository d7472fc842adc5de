package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) appCommand() *ucli.Command {
	return &ucli.Command{
		Name: "app", Usage: "list, show and change what `piccolo deploy` has made",
		Description: examples("piccolo app ls", "piccolo app show shop", "piccolo app scale shop web=3", "piccolo app rollback shop"),
		Subcommands: []*ucli.Command{
			a.appListCommand(), a.appShowCommand(), a.appHistoryCommand(), a.appScaleCommand(), a.appRollbackCommand(),
			a.appRestartCommand(), a.appStopCommand(), a.appStartCommand(), a.appRemoveCommand(),
		},
	}
}

func detachFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until it is done"}
}

func (a *app) appListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the apps", Description: examples("piccolo app ls", "piccolo app ls -o json"),
		Flags: []ucli.Flag{staleFlag()},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			answer, err := look(a, c, conn, (*client.HTTP).Apps)
			if err != nil {
				return a.ownInstances(c, conn, "", err)
			}
			g := &grid{app: a, head: []string{"APP", "REVISION", "STATE", "SERVICES", "AGE", "REASON"}}
			g.tint = map[int]func(string) colour{2: func(state string) colour { return appColour(workload.AppState(state)) }}
			for _, s := range answer.Value {
				g.add(s.Name, strconv.Itoa(s.Revision), s.Word(), servicesCell(s), age(s.CreatedAt, a.now()), clipText(s.Reason, 80))
			}
			return a.printTable(answer.Value, g, "There is no app yet: `piccolo deploy` makes one of a Compose file.")
		}),
	}
}

func (a *app) appShowCommand() *ucli.Command {
	return &ucli.Command{
		Name: "show", Usage: "show an app with its instances, and why they are as they are", ArgsUsage: "APP",
		Description: examples("piccolo app show shop", "piccolo app show shop -o yaml"),
		Flags:       []ucli.Flag{staleFlag()},
		Action: a.serverAction([]string{"APP"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			answer, err := look(a, c, conn, func(conn *client.HTTP, ctx context.Context) (client.Answer[api.AppDetail], error) {
				return conn.App(ctx, arg[0])
			})
			if err != nil {
				return a.ownInstances(c, conn, arg[0], err)
			}
			return a.print(answer.Value, func(w io.Writer) { a.appPage(w, answer.Value) })
		}),
	}
}

func (a *app) appPage(w io.Writer, d api.AppDetail) {
	fmt.Fprintf(w, "%s  %s, revision %d by %s, %s\n", a.paint(bold, plain(d.Name)), a.paint(appColour(d.State), d.Word()), d.Revision, plain(d.By), ago(d.CreatedAt, a.now()))
	if d.Running > 0 && d.Running != d.Revision {
		fmt.Fprintf(w, "  revision %d was the last that was well\n", d.Running)
	}
	if d.Reason != "" {
		fmt.Fprintf(w, "  %s\n", plain(d.Reason))
	}
	for _, line := range d.Log {
		fmt.Fprintf(w, "    %s\n", plain(line))
	}
	a.instanceTable(d.Instances).write(w)
	a.endpointLines(w, d.Endpoints)
	a.unreachableWarnings(d.AppStatus)
}

// maxEndpoints keeps the page on one screen.
const maxEndpoints = 10

// endpointLines tell where an app can be reached.
func (a *app) endpointLines(w io.Writer, list []api.Endpoint) {
	for i, e := range list {
		if i == maxEndpoints && !a.wide() {
			fmt.Fprintf(w, "  … and %d more (-o wide)\n", len(list)-i)
			return
		}
		on := e.NodeName
		if on == "" {
			on = "every board"
		}
		if len(e.Silent) > 0 {
			on += " but " + strings.Join(e.Silent, ", ") + ": `piccolo status` says why"
		}
		fmt.Fprintf(w, "%s  %s on %s\n", a.paint(bold, plain(e.URL)), plain(e.Service), plain(on))
		if e.Hint != "" {
			fmt.Fprintf(w, "  %s\n", plain(e.Hint))
		}
	}
}

// appChange is a command that changes an app and waits until that is done.
func (a *app) appChange(c *ucli.Context, names []string, change func(conn *client.HTTP, arg []string) (api.Deployment, error)) error {
	return a.ask(c, names, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		d, err := change(conn, arg)
		switch {
		case err != nil:
			return err
		case d.Node != "":
			return a.changedLocally(d)
		}
		return a.changed(c, conn, d)
	})
}

func (a *app) appScaleCommand() *ucli.Command {
	return &ucli.Command{
		Name: "scale", Usage: "change how many instances a service has", ArgsUsage: "[APP] SERVICE=NUMBER…",
		Description: "Makes a new revision: the next deploy of the file sets its own numbers again. A stopped app stays stopped. The app can be left out where no other has a service of that name.\n\n" + examples("piccolo app scale shop web=3", "piccolo app scale shop web=3 worker=0"),
		Flags:       []ucli.Flag{detachFlag()},
		Action: func(c *ucli.Context) error {
			return a.appChange(c, []string{"APP", "[SERVICE=NUMBER…]"}, func(conn *client.HTTP, arg []string) (api.Deployment, error) {
				app, numbers := arg[0], arg[1:]
				service, _, noApp := strings.Cut(app, "=")
				if noApp {
					numbers = arg
				}
				replicas, err := scaleArgs(numbers)
				if err == nil && noApp {
					app, err = appWith(c.Context, conn, service)
				}
				if err != nil {
					return api.Deployment{}, err
				}
				return conn.Scale(c.Context, app, replicas)
			})
		},
	}
}

func (a *app) appRollbackCommand() *ucli.Command {
	return &ucli.Command{
		Name: "rollback", Usage: "go back to an older revision", ArgsUsage: "APP [REVISION]",
		Description: "Makes the older revision a new one; without a number it is the one before. A stopped app stays stopped.\n\n" + examples("piccolo app rollback shop", "piccolo app rollback shop 3"),
		Flags:       []ucli.Flag{detachFlag()},
		Action: func(c *ucli.Context) error {
			return a.appChange(c, []string{"APP", "[REVISION]"}, func(conn *client.HTTP, arg []string) (api.Deployment, error) {
				revision := 0
				if arg[1] != "" {
					n, err := strconv.Atoi(arg[1])
					if err != nil || n < 1 {
						return api.Deployment{}, api.Invalidf("%q is not a revision's number: `piccolo app history %s` lists them", topology.Shorten(arg[1]), topology.Shorten(arg[0]))
					}
					revision = n
				}
				return conn.RollBack(c.Context, arg[0], revision)
			})
		},
	}
}

func (a *app) appRestartCommand() *ucli.Command {
	return &ucli.Command{
		Name: "restart", Usage: "recreate the containers of an app, or of some services", ArgsUsage: "APP [SERVICE…] | SERVICE…",
		Description: "One after the other, as an update does, and where a board has fewer containers, there: that is how work spreads again after a board came back. What has data, or is exclusive, stays where it is. What was written in the old containers is gone, also in nameless volumes, such as a VOLUME of the image where the file mounts nothing: to keep it, mount a named volume at that path. On a sub it starts that node's own containers again, also while no master is reached.\n\n" + examples("piccolo app restart shop", "piccolo app restart shop web", "piccolo app restart --all"),
		Flags:       []ucli.Flag{detachFlag(), &ucli.BoolFlag{Name: "all", Usage: "every app that is not stopped, one after the other"}},
		Action: func(c *ucli.Context) error {
			if c.Bool("all") {
				return a.ask(c, nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error { return a.restartAll(c, conn) })
			}
			return a.appChange(c, []string{"APP", "[SERVICE…]"}, func(conn *client.HTTP, arg []string) (api.Deployment, error) {
				d, err := conn.RestartApp(c.Context, arg[0], arg[1:])
				if !notFound(err) || hasApp(c.Context, conn, arg[0]) {
					return d, err
				}
				app, services, other := restartTarget(c.Context, conn, arg)
				if notFound(other) {
					return d, err
				} else if other != nil {
					return d, other
				}
				return conn.RestartApp(c.Context, app, services)
			})
		},
	}
}

// restartAll ends with the first app that does not come back well: the next one might not either.
func (a *app) restartAll(c *ucli.Context, conn *client.HTTP) error {
	apps, err := conn.Apps(c.Context)
	if err != nil {
		return err
	}
	restarted := []workload.AppStatus{}
	for n, app := range apps.Value {
		if app.State == workload.AppStopped {
			continue
		}
		d, err := conn.RestartApp(c.Context, app.Name, nil)
		if err != nil {
			return err
		}
		if !c.Bool("detach") {
			if app, err = a.followApp(c.Context, conn, d); errors.Is(err, errDetached) {
				a.say("App %s goes on restarting without this terminal; the apps after it were not restarted.", plain(d.App))
				return exitCode(exitInterrupted)
			} else if err != nil {
				return err
			}
			if err := settledError(app); err != nil {
				if n+1 < len(apps.Value) {
					a.say("The apps after %s were not restarted.", plain(d.App))
				}
				return err
			}
		}
		restarted = append(restarted, app)
	}
	return a.printLine(restarted,
		"Restarted apps: %d. `piccolo app ls` shows how they are.\n", len(restarted))
}

func (a *app) appStopCommand() *ucli.Command {
	return &ucli.Command{
		Name: "stop", Usage: "stop an app and keep its containers", ArgsUsage: "APP",
		Description: "On a sub it stops that node's own containers, also while no master is reached: until `piccolo app start` there, or until the masters' plan counts again.\n\n" + examples("piccolo app stop shop"),
		Action: a.serverAction([]string{"APP"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			d, err := conn.StopApp(c.Context, arg[0])
			switch {
			case err != nil:
				return err
			case d.Node != "":
				return a.changedLocally(d)
			}
			return a.printLine(d,
				"App %s is being stopped; `piccolo app start %s` starts it.\n", plain(d.App), plain(d.App))
		}),
	}
}

func (a *app) appStartCommand() *ucli.Command {
	return &ucli.Command{
		Name: "start", Usage: "start an app that was stopped", ArgsUsage: "APP",
		Description: "On a sub it starts those of that node's own containers that were stopped there. --empty also starts what waits for data that were on a removed board: without them.\n\n" + examples("piccolo app start shop", "piccolo app start shop --empty"),
		Flags:       []ucli.Flag{detachFlag(), &ucli.BoolFlag{Name: "empty", Usage: "start without the data that were on a removed board"}},
		Action: func(c *ucli.Context) error {
			return a.appChange(c, []string{"APP"}, func(conn *client.HTTP, arg []string) (api.Deployment, error) {
				if c.Bool("empty") {
					return conn.StartEmpty(c.Context, arg[0])
				}
				return conn.StartApp(c.Context, arg[0])
			})
		},
	}
}

func (a *app) appRemoveCommand() *ucli.Command {
	return &ucli.Command{
		Name: "rm", Aliases: []string{"remove"}, Usage: "stop an app and forget it; its volumes stay", ArgsUsage: "APP", Description: examples("piccolo app rm shop"),
		Flags:  []ucli.Flag{&ucli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "no effect: this command does not ask"}},
		Action: a.changeAction("APP", (*client.HTTP).RemoveApp, "removed", "App %s is removed: its containers are being stopped, its volumes stay.\n"),
	}
}

// instanceTable shows instances of one app.
func (a *app) instanceTable(list []workload.InstanceStatus) *grid {
	g := &grid{app: a, head: []string{"SERVICE", "SLOT", "NODE", "STATE", "REVISION", "RESTARTS", "SINCE", "REASON"}}
	for _, i := range list {
		since := ""
		if !i.Since.IsZero() {
			since = ago(i.Since, a.now())
		}
		g.add(i.Service, slotText(i), i.NodeName, string(i.State), strconv.Itoa(i.Revision), strconv.Itoa(i.Restarts), since, i.Reason)
	}
	return g
}

// ownInstances shows people the instances of the answering node where it is a sub,
// which knows no others and no apps; refusal is what it said about those, and all
// that a program is told.
func (a *app) ownInstances(c *ucli.Context, conn *client.HTTP, app string, refusal error) error {
	if f := a.format(); classify(refusal).Kind != api.KindUnavailable || f == "json" || f == "yaml" {
		return refusal
	}
	answer, err := conn.Instances(c.Context, app)
	if err != nil || answer.AsOf == nil {
		return refusal
	}
	a.markStale(answer.AsOf)
	a.say("a sub lists its own instances only: ask a master for the apps and the instances of the others")
	g := a.instanceTable(answer.Value)
	g.head = append([]string{"APP"}, g.head...)
	for n, i := range answer.Value {
		g.rows[n] = append([]string{plain(i.App)}, g.rows[n]...)
	}
	return a.print(answer.Value, func(w io.Writer) { g.write(w) })
}

func (a *app) appHistoryCommand() *ucli.Command {
	return &ucli.Command{
		Name: "history", Usage: "list the revisions of an app, the newest first", ArgsUsage: "APP", Description: examples("piccolo app history shop", "piccolo app history shop -o wide"),
		Action: a.serverAction([]string{"APP"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			answer, err := conn.Revisions(c.Context, arg[0])
			if err != nil {
				return err
			}
			return a.print(answer.Value, func(w io.Writer) {
				g := &grid{app: a, head: []string{"REVISION", "AGE", "BY", "REASON", "IMAGES"}}
				for _, r := range answer.Value {
					var images []string
					for _, s := range r.Services {
						image := s.Spec.Image
						if !a.wide() {
							image, _, _ = strings.Cut(image[strings.LastIndexByte(image, '/')+1:], "@")
						}
						if !slices.Contains(images, image) {
							images = append(images, image)
						}
					}
					reason, list := r.Reason, strings.Join(images, ", ")
					if !a.wide() {
						reason, list = clipText(reason, 40), clipText(list, 60)
					}
					g.add(strconv.Itoa(r.Revision), age(r.CreatedAt, a.now()), r.By, reason, list)
				}
				g.write(w)
			})
		}),
	}
}

// changedLocally tells what was done to the instances of this node alone.
func (a *app) changedLocally(d api.Deployment) error {
	if d.Unkept != "" {
		a.say("Warning: this holds only until the daemon or the board restarts: %s; `piccolo check` shows what is wrong with this machine, such as a full disk", plain(d.Unkept))
	}
	return a.print(d, func(w io.Writer) {
		if !d.Changed {
			fmt.Fprintf(w, "Nothing to change on %s: `piccolo app show %s` tells how its containers of app %s are, and why.\n", plain(d.Node), plain(d.App), plain(d.App))
			return
		}
		fmt.Fprintf(w, "Done on %s alone, because it is a sub: its containers of app %s (%d). `piccolo app show %s` tells how they are; a master does it on all nodes.\n",
			plain(d.Node), plain(d.App), len(d.Instances), plain(d.App))
		for _, i := range d.Instances {
			fmt.Fprintf(w, "  %s\n", plain(i.ID))
		}
	})
}

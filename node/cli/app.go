package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) appCommands() []command {
	return []command{{
		path: "app", usage: "manage deployed apps",
		examples: []string{"piccolo app ls", "piccolo app show shop", "piccolo app scale shop web=3", "piccolo app rollback shop"},
	}, {
		path: "app ls", usage: "list the apps",
		examples: []string{"piccolo app ls", "piccolo app ls -o json"},
		flags:    []ucli.Flag{staleFlag()},
		run:      a.listApps,
	}, {
		path: "app show", args: "APP", synopsis: "[APP]", project: true,
		usage:    "show the status of an app and its instances",
		examples: []string{"piccolo app show shop", "piccolo app show shop -o yaml"},
		flags:    []ucli.Flag{staleFlag()},
		run:      a.withProjectApp(0, a.showApp),
	}, {
		path: "app config", args: "APP [REVISION]", synopsis: "[APP] [REVISION]", project: true,
		usage: "print an app as a Compose file",
		help: "Deploying the output changes nothing. It has the values of environment variables, but only the names of secrets " +
			"and configs. REVISION defaults to the running one.",
		examples: []string{"piccolo app config shop > shop.yaml", "piccolo app config shop 3"},
		run: a.withProjectApp(1, showPage(a, appConfig, func(w io.Writer, c api.AppConfig) {
			if c.Source != "" {
				a.notef("Note: the app follows %s; deploying this file ends that.", sanitize(c.Source))
			}
			fmt.Fprint(w, sanitizeLines(c.Compose))
		})),
	}, {
		path: "app diff", args: "APP [FROM] [TO]", synopsis: "[APP] [FROM] [TO]", project: true,
		usage:    "show the values that differ between two revisions",
		help:     "TO defaults to the current revision, and FROM to the last revision before it that did not fail.",
		examples: []string{"piccolo app diff shop", "piccolo app diff shop 3 5"},
		run:      a.withProjectApp(2, showPage(a, appDiff, a.diffPage)),
	}, {
		path: "app history", args: "APP", synopsis: "[APP]", project: true,
		usage:    "list the revisions of an app and what each changed, newest first",
		examples: []string{"piccolo app history shop", "piccolo app history shop -o wide"},
		run:      a.withProjectApp(0, showPage(a, revisionsOf, a.historyPage)),
	}}
}

// appChangeCommands returns the app commands that also have a top-level shortcut.
func (a *app) appChangeCommands() []command {
	return []command{{
		path: "app scale", args: "APP [SERVICE=NUMBER…]", synopsis: "[APP/]SERVICE=NUMBER…", project: true,
		usage: "set the number of replicas of a service",
		help: "Creates a new revision. The next deploy resets the replica counts to those in the Compose file. A stopped app " +
			"stays stopped. APP is optional if only one app has a service with that name.",
		examples: []string{"piccolo app scale shop/web=3", "piccolo app scale shop web=3 worker=0"},
		flags:    []ucli.Flag{detachFlag()},
		run:      a.appChange(a.scaleApp, a.unchanged),
	}, {
		path: "app rollback", args: "APP [REVISION]", synopsis: "[APP] [REVISION]", project: true,
		usage:    "roll back to an earlier revision",
		help:     "Deploys a copy of REVISION, by default the previous one, as a new revision. A stopped app stays stopped.",
		examples: []string{"piccolo app rollback shop", "piccolo app rollback shop 3", "piccolo app rollback shop --with-data"},
		flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "with-data", Usage: "also restore the protected volumes as that revision left them"}, yesFlag(), detachFlag(),
			&ucli.BoolFlag{Name: "dry-run", Usage: "only show the values that would change"},
		},
		run: a.rollBack,
	}, {
		path: "app restart", synopsis: "[APP | [APP/]SERVICE…]", project: true,
		usage: "recreate the containers of an app, or of some services",
		help: "Replaces the containers one at a time, like an update. New containers go to the nodes with the fewest containers, " +
			"so a restart rebalances the app after a node returns. Instances that have data or are exclusive stay on their " +
			"node. Files outside volumes and bind mounts are lost. " +
			"On a sub, restarts only the local containers, even if no master is reachable.",
		examples: []string{"piccolo app restart shop", "piccolo app restart shop/web", "piccolo app restart --all"},
		flags:    []ucli.Flag{detachFlag(), &ucli.BoolFlag{Name: "all", Usage: "restart all apps that are not stopped, one at a time"}},
		local: func(c *ucli.Context) error {
			if c.Bool("all") && a.project.explicit {
				return api.Invalidf("flag --all restarts all apps, not only %s", a.project.App).WithHint("omit it")
			} else if c.Bool("all") {
				return a.request(c, nil, a.restartAll)
			}
			return a.request(c, []string{"APP", "[SERVICE…]"}, a.appChange(a.restartApp, a.unchanged))
		},
	}, {
		path: "app stop", args: "APP [SERVICE…]", synopsis: "[APP | [APP/]SERVICE…]", project: true,
		usage: "stop an app or some services, and keep the containers",
		help: "The next deploy starts them again.\n" +
			"On a sub, stops only the local containers, even if no master is reachable. They stay stopped until you run " +
			"`piccolo app start` there or the masters' plan applies again.",
		examples: []string{"piccolo app stop shop", "piccolo app stop shop/worker"},
		run:      a.stopApp,
	}, {
		path: "app start", args: "APP [SERVICE…]", synopsis: "[APP | [APP/]SERVICE…]", project: true,
		usage: "start a stopped app, or some services",
		help: "On a sub, starts only the containers that were stopped locally. With --empty, instances that are waiting for data " +
			"on a removed node start without that data.",
		examples: []string{"piccolo app start shop", "piccolo app start shop/worker", "piccolo app start shop --empty"},
		flags:    []ucli.Flag{detachFlag(), &ucli.BoolFlag{Name: "empty", Usage: "start without the data that was on a removed node"}},
		run:      a.appChange(a.startApp, a.alreadyStarted),
	}, {
		path: "app rm", args: "APP", usage: "stop and remove an app, keeping its volumes",
		help:     "Also deletes the app's revisions and the files that its deploys uploaded. On a terminal, prompts for confirmation.",
		examples: []string{"piccolo app rm shop"},
		flags:    []ucli.Flag{yesFlag()},
		run:      a.removeApp,
	}}
}

func (a *app) removeApp(c *ucli.Context, conn *client.HTTP, arg []string) error {
	if isTerminal(a.streams.In) && hasApp(c.Context, conn, arg[0]) { // scripts have never needed --yes
		if err := a.confirm(c, "Remove app "+sanitize(arg[0])+" with its revisions and uploaded files? Its volumes are kept."); err != nil {
			return err
		}
	}
	return a.change((*client.HTTP).RemoveApp, "removed", "App %s removed. Its containers are stopping; its volumes are kept.\n")(c, conn, arg)
}

func (a *app) listApps(c *ucli.Context, conn *client.HTTP, _ []string) error {
	answer, err := readState(a, c, conn, (*client.HTTP).Apps)
	if err != nil {
		return a.ownInstances(c, conn, "", err)
	}
	g := &grid{app: a, head: []string{"APP", "REVISION", "STATE", "SERVICES", "AGE", "REASON"}}
	g.tint = map[int]func(string) color{2: func(state string) color { return appColor(workload.AppState(state)) }}
	for _, s := range answer.Value {
		g.add(s.Name, strconv.Itoa(s.Revision), s.Word(), servicesCell(s), age(s.CreatedAt, a.now()), clipText(s.Reason, 80))
	}
	return a.printTable(answer.Value, g, "No apps found. Run `piccolo deploy` to deploy a Compose file.")
}

func (a *app) showApp(c *ucli.Context, conn *client.HTTP, arg []string) error {
	d, err := cachedByName(a, (*client.HTTP).App)(c, conn, arg)
	if err != nil {
		return a.ownInstances(c, conn, arg[0], err)
	}
	if err := a.print(d, func(w io.Writer) { a.appPage(w, d) }); err != nil {
		return err
	}
	a.portWarnings(c.Context, conn, d)
	return nil
}

func (a *app) stopApp(c *ucli.Context, conn *client.HTTP, arg []string) error {
	app, services, err := a.servicesOf(c.Context, conn, arg)
	if err != nil {
		return err
	}
	d, err := api.StopApp.Call(c.Context, conn, api.StopRequest{App: app, Services: services})
	switch {
	case err != nil:
		return err
	case d.Node != "":
		return a.changedLocally(d)
	case len(services) > 0:
		return a.printLine(d, "Stopping %s of app %s. Run `piccolo app start %[2]s %[1]s` to undo this.\n", strings.Join(services, " "), d.App)
	}
	return a.printLine(d, "App %s is stopping. Run `piccolo app start %[1]s` to start it again.\n", d.App)
}

func detachFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait for completion"}
}

func (a *app) appPage(w io.Writer, d api.AppDetail) {
	fmt.Fprintf(w, "%s  %s, revision %d by %s, %s\n", a.paint(bold, sanitize(d.Name)), a.paint(appColor(workload.AppState(d.Word())), d.Word()), d.Revision, sanitize(d.By), ago(d.CreatedAt, a.now()))
	if d.Source != "" {
		fmt.Fprintf(w, "  follows %s\n", sanitize(d.Source))
	}
	if d.Running > 0 && d.Running != d.Revision {
		fmt.Fprintf(w, "  last healthy revision: %d\n", d.Running)
	}
	if d.Reason != "" {
		fmt.Fprintf(w, "  %s\n", sanitize(d.Reason))
	}
	for _, line := range d.Log {
		fmt.Fprintf(w, "    %s\n", sanitize(line))
	}
	for _, s := range d.Services {
		if s.Stopped {
			fmt.Fprintf(w, "  %s is stopped; run `piccolo app start %s %[1]s` to start it\n", sanitize(s.Name), sanitize(d.Name))
		}
	}
	a.instanceTable(d.Instances).write(w)
	a.endpointLines(w, d.Endpoints)
	a.networkWarnings(d.AppStatus)
}

// maxEndpoints limits the list so that the page fits on one screen.
const maxEndpoints = 10

func (a *app) endpointLines(w io.Writer, list []api.Endpoint) {
	for i, e := range list {
		if i == maxEndpoints && !a.wide() {
			fmt.Fprintf(w, "  … and %d more (-o wide)\n", len(list)-i)
			return
		}
		on := cmp.Or(e.NodeName, "every node")
		if len(e.Silent) > 0 {
			on += " except " + strings.Join(e.Silent, ", ") + " (see `piccolo status`)"
		}
		fmt.Fprintf(w, "%s  %s on %s\n", a.paint(bold, sanitize(e.URL)), sanitize(e.Service), sanitize(on))
		if e.Hint != "" {
			fmt.Fprintf(w, "  %s\n", sanitize(e.Hint))
		}
	}
}

// appChange returns an action that changes an app and waits for the change to complete.
func (a *app) appChange(change query[api.Deployment], unchanged noChange) serverFunc {
	return func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		d, err := change(c, conn, arg)
		switch {
		case err != nil:
			return err
		case d.Node != "":
			return a.changedLocally(d)
		}
		return a.changed(c, conn, d, unchanged)
	}
}

func (a *app) scaleApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	if len(arg) == 0 {
		arg = []string{a.project.App} // scaleArgs reports what is missing
	}
	app, numbers := arg[0], arg[1:]
	service, _, noApp := strings.Cut(app, "=")
	if noApp {
		numbers = arg
	}
	if owner, _, qualified := strings.Cut(service, "/"); qualified && noApp {
		app, noApp = owner, false
	}
	for i := range numbers {
		numbers[i] = strings.TrimPrefix(numbers[i], app+"/")
	}
	replicas, err := scaleArgs(numbers)
	if err == nil && noApp {
		app, _, err = a.findService(c.Context, conn, service)
	}
	if err != nil {
		return api.Deployment{}, err
	}
	byService := map[string]int{}
	for name, n := range replicas {
		if own, ok := a.project.Services[name]; ok && app == a.project.App {
			name = own
		}
		byService[name] = n
	}
	return conn.Scale(c.Context, app, byService)
}

// rollBack runs `app rollback`. As for `down`, a script must name the app or select the project, so that an unset variable
// cannot roll back the app of the working directory.
func (a *app) rollBack(c *ucli.Context, conn *client.HTTP, arg []string) error {
	apply := a.appChange(a.rollBackApp, a.unchanged)
	switch {
	case c.Bool("dry-run"):
		return a.withProjectApp(1, showPage(a, rollbackDiff, a.diffPage))(c, conn, arg)
	case a.project.explicit || a.terminal(a.streams.In):
		return a.withProjectApp(1, apply)(c, conn, arg)
	case len(arg) == 0:
		return api.Invalidf("%s: APP is missing", c.Command.HelpName).
			WithHint("a script must name the app: %s %s", c.Command.HelpName, a.project.App)
	}
	return apply(c, conn, arg)
}

func (a *app) rollBackApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	revision, err := revisionArg(arg, 1)
	if err != nil {
		return api.Deployment{}, err
	}
	if !c.Bool("with-data") {
		return conn.RollBack(c.Context, arg[0], revision)
	}
	if err := a.confirm(c, "Replace the data of "+sanitize(arg[0])+" with its state before the update?"); err != nil {
		return api.Deployment{}, err
	}
	shown := &stepPrinter{a: a}
	defer shown.show(op.Progress{})
	return volume.RollBackWithData.Call(op.WithProgress(c.Context, shown.show), conn, api.RollbackRequest{App: arg[0], Revision: revision})
}

func (a *app) startApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	app, services, err := a.servicesOf(c.Context, conn, arg)
	if err != nil {
		return api.Deployment{}, err
	}
	return api.StartApp.Call(c.Context, conn, api.StartRequest{App: app, Services: services, Empty: c.Bool("empty")})
}

func (a *app) restartApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	app, services, err := a.servicesOf(c.Context, conn, arg)
	if err != nil {
		return api.Deployment{}, err
	}
	return conn.RestartApp(c.Context, app, services)
}

// restartAll stops at the first app that does not become healthy, because the next one might fail too.
func (a *app) restartAll(c *ucli.Context, conn *client.HTTP, _ []string) error {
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
				a.notef("App %s continues restarting in the background. The remaining apps were not restarted.", sanitize(d.App))
				return exitCode(exitInterrupted)
			} else if err != nil {
				return err
			}
			if err := settledError(app); err != nil {
				if n+1 < len(apps.Value) {
					a.notef("The apps after %s were not restarted.", sanitize(d.App))
				}
				return err
			}
		}
		restarted = append(restarted, app)
	}
	return a.printLine(restarted, "Restarted apps: %d. Run `piccolo app ls` to see their status.\n", len(restarted))
}

func (a *app) instanceTable(list []workload.InstanceStatus) *grid {
	g := &grid{app: a, head: []string{"SERVICE", "SLOT", "NODE", "STATE", "REVISION", "RESTARTS", "SINCE", "REASON"}}
	for _, i := range list {
		g.addValues(i.Service, slotText(i), i.NodeName, string(i.State), i.Revision, i.Restarts, i.Since, i.Reason)
	}
	return g
}

// ownInstances is the fallback for a sub, which cannot list apps: it prints the sub's local instances. refusal is the
// error of the original request. It is returned if the fallback does not apply, and always for JSON and YAML output.
func (a *app) ownInstances(c *ucli.Context, conn *client.HTTP, app string, refusal error) error {
	if f := a.format(); classify(refusal).Kind != api.KindUnavailable || f == "json" || f == "yaml" {
		return refusal
	}
	answer, err := conn.Instances(c.Context, app)
	if err != nil || answer.AsOf == nil {
		return refusal
	}
	a.printStaleNotice(answer.AsOf)
	a.notef("a sub lists only its own instances; query a master to see all apps and instances")
	g := a.instanceTable(answer.Value)
	g.head = append([]string{"APP"}, g.head...)
	for n, i := range answer.Value {
		g.rows[n] = append([]string{sanitize(i.App)}, g.rows[n]...)
	}
	return a.print(answer.Value, func(w io.Writer) { g.write(w) })
}

// changedLocally prints the result of a change that affected only this node's instances.
func (a *app) changedLocally(d api.Deployment) error {
	if d.Unkept != "" {
		a.notef("Warning: this change will be lost when the daemon or the node restarts: %s; run `piccolo check` to look for problems such as a full disk", sanitize(d.Unkept))
	}
	return a.print(d, func(w io.Writer) {
		if !d.Changed {
			fmt.Fprintf(w, "Nothing to change on %s. Run `piccolo app show %s` to see the status of the local containers of app %s.\n", sanitize(d.Node), sanitize(d.App), sanitize(d.App))
			return
		}
		fmt.Fprintf(w, "Applied only on %s, which is a sub, to its containers of app %s (%d). Run `piccolo app show %s` to see their status. To change all nodes, run the command on a master.\n",
			sanitize(d.Node), sanitize(d.App), len(d.Instances), sanitize(d.App))
		for _, i := range d.Instances {
			fmt.Fprintf(w, "  %s\n", sanitize(i.ID))
		}
	})
}

package appcmd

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
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
)

// AppCommands returns the commands that list and show apps.
func (a *Commands) AppCommands() []kit.Command {
	return []kit.Command{{
		Path:  "app",
		Usage: "manage deployed apps",
		Examples: []string{
			"piccolo app ls",
			"piccolo app show shop",
			"piccolo app scale shop web=3",
			"piccolo app rollback shop",
		},
	}, {
		Path:     "app ls",
		Usage:    "list the apps",
		Examples: []string{"piccolo app ls", "piccolo app ls -o json"},
		Flags:    []ucli.Flag{kit.StaleFlag()},
		Run:      a.listApps,
	}, {
		Path:     "app show",
		Args:     "APP",
		Synopsis: "[APP]",
		Project:  true,
		Usage:    "show the status of an app and its instances",
		Examples: []string{"piccolo app show shop", "piccolo app show shop -o yaml"},
		Flags:    []ucli.Flag{kit.StaleFlag()},
		Run:      a.withProjectApp(0, a.showApp),
	}, {
		Path:     "app config",
		Args:     "APP [REVISION]",
		Synopsis: "[APP] [REVISION]",
		Project:  true,
		Usage:    "print an app as a Compose file",
		Help: "Deploying the output changes nothing. " +
			"It has the values of environment variables, but only the names of secrets and configs. " +
			"REVISION defaults to the running one.",
		Examples: []string{"piccolo app config shop > shop.yaml", "piccolo app config shop 3"},
		Run: a.withProjectApp(1, kit.ShowPage(a.Session, appConfig, func(w io.Writer, c api.AppConfig) {
			if c.Source != "" {
				a.Notef("Note: the app follows %s; deploying this file ends that.", display.Sanitize(c.Source))
			}
			fmt.Fprint(w, display.SanitizeLines(c.Compose))
		})),
	}, {
		Path:     "app diff",
		Args:     "APP [FROM] [TO]",
		Synopsis: "[APP] [FROM] [TO]",
		Project:  true,
		Usage:    "show the values that differ between two revisions",
		Help:     "TO defaults to the current revision, and FROM to the last revision before it that did not fail.",
		Examples: []string{"piccolo app diff shop", "piccolo app diff shop 3 5"},
		Run:      a.withProjectApp(2, kit.ShowPage(a.Session, appDiff, a.diffPage)),
	}, {
		Path:     "app history",
		Args:     "APP",
		Synopsis: "[APP]",
		Project:  true,
		Usage:    "list the revisions of an app and what each changed, newest first",
		Examples: []string{"piccolo app history shop", "piccolo app history shop -o wide"},
		Run:      a.withProjectApp(0, kit.ShowPage(a.Session, revisionsOf, a.historyPage)),
	}}
}

// AppChangeCommands returns the app commands that also have a top-level shortcut.
func (a *Commands) AppChangeCommands() []kit.Command {
	return []kit.Command{{
		Path:     "app scale",
		Args:     "APP [SERVICE=NUMBER…]",
		Synopsis: "[APP/]SERVICE=NUMBER…",
		Project:  true,
		Usage:    "set the number of replicas of a service",
		Help: "Creates a new revision. The next deploy resets the replica counts to those in the Compose file. " +
			"A stopped app stays stopped. APP is optional if only one app has a service with that name.",
		Examples: []string{"piccolo app scale shop/web=3", "piccolo app scale shop web=3 worker=0"},
		Flags:    []ucli.Flag{detachFlag()},
		Run:      a.appChange(a.scaleApp, a.printUnchanged),
	}, {
		Path:     "app rollback",
		Args:     "APP [REVISION]",
		Synopsis: "[APP] [REVISION]",
		Project:  true,
		Usage:    "roll back to an earlier revision",
		Help: "Deploys a copy of REVISION, by default the previous one, as a new revision. " +
			"A secret keeps its current value, unless its replacement is what the rollback undoes. " +
			"A stopped app stays stopped. A script must name the app.",
		Examples: []string{
			"piccolo app rollback shop",
			"piccolo app rollback shop 3",
			"piccolo app rollback shop --with-data",
		},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "with-data", Usage: "also restore the protected volumes as that revision left them"},
			kit.YesFlag(),
			detachFlag(),
			&ucli.BoolFlag{Name: "dry-run", Usage: "only show the values that would change"},
		},
		Run: a.rollBack,
	}, {
		Path:     "app restart",
		Synopsis: "[APP | [APP/]SERVICE…]",
		Project:  true,
		Usage:    "recreate the containers of an app, or of some services",
		Help: "Replaces the containers one at a time, like an update. " +
			"New containers go to the nodes with the fewest containers, " +
			"so a restart rebalances the app after a node returns. " +
			"Instances that have data or are exclusive stay on their node. " +
			"Files outside volumes and bind mounts are lost. " +
			"On a sub, restarts only the local containers, even if no master is reachable.",
		Examples: []string{"piccolo app restart shop", "piccolo app restart shop/web", "piccolo app restart --all"},
		Flags: []ucli.Flag{
			detachFlag(),
			&ucli.BoolFlag{Name: "all", Usage: "restart all apps that are not stopped, one at a time"},
		},
		Local: func(c *ucli.Context) error {
			if c.Bool("all") && a.Project.Explicit {
				return api.Invalidf("flag --all restarts all apps, not only %s", a.Project.App).WithHint("omit it")
			} else if c.Bool("all") {
				return a.Request(c, nil, a.restartAll)
			}
			return a.Request(c, []string{"APP", "[SERVICE…]"}, a.appChange(a.restartApp, a.printUnchanged))
		},
	}, {
		Path:     "app stop",
		Args:     "APP [SERVICE…]",
		Synopsis: "[APP | [APP/]SERVICE…]",
		Project:  true,
		Usage:    "stop an app or some services, and keep the containers",
		Help: "The next deploy starts them again.\n" +
			"On a sub, stops only the local containers, even if no master is reachable. " +
			"They stay stopped until you run `piccolo app start` there or the masters' plan applies again.",
		Examples: []string{"piccolo app stop shop", "piccolo app stop shop/worker"},
		Run:      a.stopApp,
	}, {
		Path:     "app start",
		Args:     "APP [SERVICE…]",
		Synopsis: "[APP | [APP/]SERVICE…]",
		Project:  true,
		Usage:    "start a stopped app, or some services",
		Help: "On a sub, starts only the containers that were stopped locally. " +
			"With --empty, instances that are waiting for data on a removed node start without that data.",
		Examples: []string{"piccolo app start shop", "piccolo app start shop/worker", "piccolo app start shop --empty"},
		Flags: []ucli.Flag{
			detachFlag(),
			&ucli.BoolFlag{Name: "empty", Usage: "start without the data that was on a removed node"},
			&ucli.BoolFlag{Name: "ignore-newer", Usage: "with --empty, also if a backup or another node has that data"},
		},
		Run: a.appChange(a.startApp, a.alreadyStarted),
	}, {
		Path:  "app rm",
		Args:  "APP",
		Usage: "stop and remove an app, keeping its volumes",
		Help: "Also deletes the app's revisions and the cluster's copy of its project. " +
			"Writable bind mounts are kept, and anonymous volumes become old copies. " +
			"On a terminal, prompts for confirmation.",
		Examples: []string{"piccolo app rm shop"},
		Flags:    []ucli.Flag{kit.YesFlag()},
		Run:      a.removeApp,
	}}
}

func (a *Commands) removeApp(c *ucli.Context, conn *client.HTTP, arg []string) error {
	if display.IsTerminal(a.Streams.In) && kit.HasApp(c.Context, conn, arg[0]) { // scripts have never needed --yes
		question := "Remove app " + display.Sanitize(arg[0]) + " with its containers and revisions? " +
			"Its volumes and writable bind mounts are kept."
		if err := a.Confirm(c, question); err != nil {
			return err
		}
	}
	return a.Change((*client.HTTP).RemoveApp, "removed", "App %s removed. Its containers are stopping; "+
		"its volumes are kept.\n")(c, conn, arg)
}

func (a *Commands) listApps(c *ucli.Context, conn *client.HTTP, _ []string) error {
	answer, err := kit.ReadState(a.Session, c, conn, (*client.HTTP).Apps)
	if err != nil {
		return a.ownInstances(c, conn, "", err)
	}
	g := &kit.Grid{Session: a.Session, Head: []string{"APP", "REVISION", "STATE", "SERVICES", "AGE", "REASON"}}
	g.Tint = map[int]func(string) display.Color{
		2: func(state string) display.Color { return appColor(workload.AppState(state)) },
	}
	for _, s := range answer.Value {
		g.Add(
			s.Name,
			strconv.Itoa(s.Revision),
			s.Word(),
			servicesCell(s),
			display.Age(s.CreatedAt, a.Now()),
			clipText(s.Reason, 80),
		)
	}
	return a.PrintTable(answer.Value, g, "No apps found. Run `piccolo deploy` to deploy a Compose file.")
}

func (a *Commands) showApp(c *ucli.Context, conn *client.HTTP, arg []string) error {
	d, err := kit.CachedByName(a.Session, (*client.HTTP).App)(c, conn, arg)
	if err != nil {
		return a.ownInstances(c, conn, arg[0], err)
	}
	if err := a.Print(d, func(w io.Writer) { a.appPage(w, d) }); err != nil {
		return err
	}
	a.portWarnings(c.Context, conn, d)
	return nil
}

func (a *Commands) stopApp(c *ucli.Context, conn *client.HTTP, arg []string) error {
	app, services, err := a.ServicesOf(c.Context, conn, arg)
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
		return a.PrintLine(d, "Stopping %s of app %s. Run `piccolo app start %[2]s %[1]s` to undo this.\n",
			strings.Join(services, " "), d.App)
	}
	return a.PrintLine(d, "App %s is stopping. Run `piccolo app start %[1]s` to start it again.\n", d.App)
}

func detachFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait for completion"}
}

func (a *Commands) appPage(w io.Writer, d api.AppDetail) {
	name := a.Paint(display.Bold, display.Sanitize(d.Name))
	state := a.Paint(appColor(workload.AppState(d.Word())), d.Word())
	fmt.Fprintf(w, "%s  %s, revision %d by %s, %s\n",
		name, state, d.Revision, display.Sanitize(d.By), display.Ago(d.CreatedAt, a.Now()))
	if d.Source != "" {
		fmt.Fprintf(w, "  follows %s\n", display.Sanitize(d.Source))
	}
	if d.Running > 0 && d.Running != d.Revision {
		fmt.Fprintf(w, "  last healthy revision: %d\n", d.Running)
	}
	if d.Reason != "" {
		fmt.Fprintf(w, "  %s\n", display.Sanitize(BriefReason(d)))
	}
	for _, line := range d.Log {
		fmt.Fprintf(w, "    %s\n", display.Sanitize(line))
	}
	for _, s := range d.Services {
		if s.Stopped {
			fmt.Fprintf(w, "  %s is stopped; run `piccolo app start %s %[1]s` to start it\n",
				display.Sanitize(s.Name), display.Sanitize(d.Name))
		}
	}
	a.instanceTable(d.Instances).Write(w)
	a.endpointLines(w, d.Endpoints)
	a.networkWarnings(d.AppStatus)
}

// maxEndpoints limits the list so that the page fits on one screen.
const maxEndpoints = 10

func (a *Commands) endpointLines(w io.Writer, list []api.Endpoint) {
	for i, e := range list {
		if i == maxEndpoints && !a.Wide() {
			fmt.Fprintf(w, "  … and %d more (-o wide)\n", len(list)-i)
			return
		}
		on := cmp.Or(e.NodeName, "every node")
		if len(e.Silent) > 0 {
			on += " except " + strings.Join(e.Silent, ", ") + " (see `piccolo status`)"
		}
		fmt.Fprintf(w, "%s  %s on %s\n",
			a.Paint(display.Bold, display.Sanitize(e.URL)), display.Sanitize(e.Service), display.Sanitize(on))
		if e.Hint != "" {
			fmt.Fprintf(w, "  %s\n", display.Sanitize(e.Hint))
		}
	}
}

// appChange returns an action that changes an app and waits for the change to complete.
func (a *Commands) appChange(change kit.Query[api.Deployment], unchanged noChange) kit.ServerFunc {
	return func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		d, err := change(c, conn, arg)
		switch {
		case err != nil:
			return err
		case d.Node != "":
			return a.changedLocally(d)
		}
		return a.followChange(c, conn, d, unchanged)
	}
}

func (a *Commands) scaleApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	if len(arg) == 0 {
		arg = []string{a.Project.App} // scaleArgs reports what is missing
	}
	app := arg[0]
	numbers := arg[1:]
	service, _, noApp := strings.Cut(app, "=")
	if noApp {
		numbers = arg
	}
	if owner, _, qualified := strings.Cut(service, "/"); qualified && noApp {
		app = owner
		noApp = false
	}
	for i := range numbers {
		numbers[i] = strings.TrimPrefix(numbers[i], app+"/")
	}
	replicas, err := scaleArgs(numbers)
	if err == nil && noApp {
		app, _, err = a.FindService(c.Context, conn, service)
	}
	if err != nil {
		return api.Deployment{}, err
	}
	byService := map[string]int{}
	for name, n := range replicas {
		if own, ok := a.Project.Services[name]; ok && app == a.Project.App {
			name = own
		}
		byService[name] = n
	}
	return conn.Scale(c.Context, app, byService)
}

// rollBack runs `app rollback`. As for `down`, a script must name the app or select the project, so that an unset
// variable cannot roll back the app of the working directory.
func (a *Commands) rollBack(c *ucli.Context, conn *client.HTTP, arg []string) error {
	apply := a.appChange(a.rollBackApp, a.printUnchanged)
	switch {
	case c.Bool("dry-run"):
		return a.withProjectApp(1, kit.ShowPage(a.Session, rollbackDiff, a.diffPage))(c, conn, arg)
	case a.Project.Explicit || a.IsTerminal(a.Streams.In):
		return a.withProjectApp(1, apply)(c, conn, arg)
	case len(arg) == 0:
		return api.Invalidf("%s: APP is missing", c.Command.HelpName).
			WithHint("a script must name the app: %s %s", c.Command.HelpName, a.Project.App)
	}
	return apply(c, conn, arg)
}

func (a *Commands) rollBackApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	revision, err := revisionArg(arg, 1)
	if err != nil {
		return api.Deployment{}, err
	}
	if !c.Bool("with-data") {
		return conn.RollBack(c.Context, arg[0], revision)
	}
	question := "Replace the data of " + display.Sanitize(arg[0]) + " with its state before the update?"
	if err := a.Confirm(c, question); err != nil {
		return api.Deployment{}, err
	}
	shown := &kit.StepPrinter{Session: a.Session}
	defer shown.Show(op.Progress{})
	return volume.RollBackWithData.Call(op.WithProgress(c.Context, shown.Show), conn, volume.DataRollbackRequest{
		App:      arg[0],
		Revision: revision,
	})
}

func (a *Commands) startApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	app, services, err := a.ServicesOf(c.Context, conn, arg)
	if err != nil {
		return api.Deployment{}, err
	}
	r := api.StartRequest{App: app, Services: services, Empty: c.Bool("empty"), IgnoreNewer: c.Bool("ignore-newer")}
	return api.StartApp.Call(c.Context, conn, r)
}

func (a *Commands) restartApp(c *ucli.Context, conn *client.HTTP, arg []string) (api.Deployment, error) {
	app, services, err := a.ServicesOf(c.Context, conn, arg)
	if err != nil {
		return api.Deployment{}, err
	}
	return conn.RestartApp(c.Context, app, services)
}

// restartAll stops at the first app that does not become healthy, because the next one might fail too.
func (a *Commands) restartAll(c *ucli.Context, conn *client.HTTP, _ []string) error {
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
			settled, err := a.FollowApp(c.Context, conn, d)
			if errors.Is(err, errDetached) {
				a.Notef("App %s continues restarting in the background. The remaining apps were not restarted.",
					display.Sanitize(d.App))
				return kit.ExitCode(kit.ExitInterrupted)
			} else if err != nil {
				return err
			}
			if err := SettledError(settled); err != nil {
				if n+1 < len(apps.Value) {
					a.Notef("The apps after %s were not restarted.", display.Sanitize(d.App))
				}
				return err
			}
			app = settled.AppStatus
		}
		restarted = append(restarted, app)
	}
	return a.PrintLine(restarted, "Restarted apps: %d. Run `piccolo app ls` to see their status.\n", len(restarted))
}

func (a *Commands) instanceTable(list []workload.InstanceStatus) *kit.Grid {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"SERVICE", "SLOT", "NODE", "STATE", "REVISION", "RESTARTS", "SINCE", "REASON"},
	}
	for _, i := range list {
		g.AddValues(i.Service, slotText(i), i.NodeName, string(i.State), i.Revision, i.Restarts, i.Since, i.Reason)
	}
	return g
}

// ownInstances is the fallback for a sub, which cannot list apps: it prints the sub's local instances. refusal is the
// error of the original request. It is returned if the fallback does not apply, and always for JSON and YAML output.
func (a *Commands) ownInstances(c *ucli.Context, conn *client.HTTP, app string, refusal error) error {
	if f := a.Format(); kit.Classify(refusal).Kind != api.KindUnavailable || f == "json" || f == "yaml" {
		return refusal
	}
	answer, err := conn.Instances(c.Context, app)
	if err != nil || answer.AsOf == nil {
		return refusal
	}
	a.PrintStaleNotice(answer.AsOf)
	a.Notef("a sub lists only its own instances; query a master to see all apps and instances")
	g := a.instanceTable(answer.Value)
	g.Head = append([]string{"APP"}, g.Head...)
	for n, i := range answer.Value {
		g.Rows[n] = append([]string{display.Sanitize(i.App)}, g.Rows[n]...)
	}
	return a.Print(answer.Value, func(w io.Writer) { g.Write(w) })
}

// changedLocally prints the result of a change that affected only this node's instances.
func (a *Commands) changedLocally(d api.Deployment) error {
	if d.Unkept != "" {
		a.Notef("Warning: this change will be lost when the daemon or the node restarts: %s; "+
			"run `piccolo check` to look for problems such as a full disk", display.Sanitize(d.Unkept))
	}
	return a.Print(d, func(w io.Writer) {
		if !d.Changed {
			fmt.Fprintf(w, "Nothing to change on %s. "+
				"Run `piccolo app show %s` to see the status of the local containers of app %s.\n",
				display.Sanitize(d.Node), display.Sanitize(d.App), display.Sanitize(d.App))
			return
		}
		fmt.Fprintf(w, "Applied only on %s, which is a sub, to its containers of app %s (%d). "+
			"Run `piccolo app show %s` to see their status. To change all nodes, run the command on a master.\n",
			display.Sanitize(d.Node), display.Sanitize(d.App), len(d.Instances), display.Sanitize(d.App))
		for _, i := range d.Instances {
			fmt.Fprintf(w, "  %s\n", display.Sanitize(i.ID))
		}
	})
}

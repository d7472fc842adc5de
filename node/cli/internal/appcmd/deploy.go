package appcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// DeployCommand returns `piccolo deploy`.
func (a *Commands) DeployCommand() kit.Command {
	return kit.Command{
		Path:     "deploy",
		Args:     "[FILE…]",
		Synopsis: "[FILE…|DIR] [SERVICE…]",
		Alias:    "up",
		Usage:    "deploy or update an app from a Compose file",
		Help: "Reads the given Compose files, or the one in the current directory or above it, " +
			"and deploys them as a new revision of the app.\nUnchanged services keep running. " +
			"A revision that fails is rolled back. " +
			"With SERVICE, only that service and its dependencies are created, updated and started.",
		Examples: []string{
			"piccolo deploy",
			"piccolo deploy shop.yaml",
			"piccolo up -d",
			"piccolo up --no-deps --force-recreate web",
			"piccolo deploy -f compose.yaml -f compose.prod.yaml",
			"piccolo deploy --dry-run",
			"sudo piccolo up --from-docker",
			"piccolo deploy -p shop --detach < compose.yaml -f -",
			"piccolo deploy -p shop --from https://git.example.org/team/ops --branch main --path shop",
		},
		Flags: slices.Concat(kit.ProjectFlags(true), []ucli.Flag{
			&ucli.StringFlag{
				Name:        "pull",
				Usage:       "image pull `POLICY`: never, missing or always (resolves tags in the registry again)",
				DefaultText: "the file's pull_policy, or missing",
			},
			&ucli.BoolFlag{Name: "build", Usage: "also build services that have an image name in the file"},
			&ucli.BoolFlag{Name: "push", Usage: "push locally built images to the cluster first"},
			&ucli.BoolFlag{
				Name:  "dry-run",
				Usage: "show the changed values and lines, and what would start, stop and move, without deploying",
			},
			&ucli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until the app is running"},
			&ucli.BoolFlag{Name: "wait", Usage: "wait until the app is running, even with --detach"},
			&ucli.BoolFlag{Name: "force-recreate", Usage: "replace the containers even if nothing has changed"},
			&ucli.BoolFlag{Name: "no-deps", Usage: "do not deploy the dependencies of SERVICE"},
			&ucli.StringFlag{
				Name: "clusters",
				Usage: "deploy to the child clusters whose labels match `SELECTOR`, such as site=farm, " +
					"name=farm or all",
			},
			&ucli.BoolFlag{
				Name:    "yes",
				Aliases: []string{"y"},
				Usage:   "undo a rollback, a scale or a change made elsewhere, or move from Docker, without asking",
			},
			&ucli.BoolFlag{
				Name: fromDockerFlag,
				Usage: "move the project that Docker runs on this machine, with its data; " +
					"add =false to deploy without that data",
				DisableDefaultText: true,
			},
			&ucli.BoolFlag{
				Name:  "convert-paths",
				Usage: "copy the project paths that are still host paths to the cluster, so that edits arrive",
			},
			orphansFlag(),
		}, fileChoiceFlags(), fromFlags()),
		Run: a.deploy,
	}
}

func (a *Commands) deploy(c *ucli.Context, conn *client.HTTP, files []string) error {
	a.remarks = &remarks{}
	defer a.printRemarks(c.Context, conn)
	if c.Bool(fromDockerFlag) {
		return a.deployFromDocker(c, conn, files)
	}
	if slices.ContainsFunc(fromFlags(), func(f ucli.Flag) bool { return c.IsSet(f.Names()[0]) }) {
		return a.deployFrom(c, conn, files)
	}
	if c.IsSet("clusters") {
		return a.deployToChildren(c, conn, files)
	}
	read, err := a.readCompose(c, conn, files)
	if err != nil {
		return err
	}
	a.selectServices(c, conn, read)
	if err := a.confirmName(c, conn, read); err != nil {
		return err
	}
	if err := a.confirmWithoutDockerData(c, conn, read); err != nil {
		return err
	}
	if err := a.confirmUndoing(c, conn, read); err != nil {
		return err
	}
	send := a.deployProject
	if len(read.Conversions) > 0 {
		send = a.convertAndDeploy
	}
	d, err := send(c, conn, read)
	if err != nil || c.Bool("dry-run") {
		return err
	}
	return a.followDeploy(c, conn, d)
}

// deployProject sends a project to the cluster. A dry run prints its plan instead.
func (a *Commands) deployProject(c *ucli.Context, conn *client.HTTP, read compose.Result) (d api.Deployment, _ error) {
	deliveries, err := a.planFiles(c, conn, &read)
	if err != nil {
		return d, err
	}
	edits := deploy.EditsOf(a.kept.Project, read, deliveries)
	if c.Bool("dry-run") {
		a.addDryRunNotes(read)
		if err := a.tryDeploy(c, conn, read, deliveries, edits); err != nil {
			return d, err
		}
		return d, a.checkLocalImages(c.Context, conn, read, c.Bool("push"))
	}
	a.baseline = readBaseline(c.Context, conn, read.App.Name, edits)
	if err := makeDirs(read.Dirs); err != nil {
		return d, err
	}
	if err := a.build(c.Context, conn, read.App, read.Builds); err != nil {
		return d, err
	}
	app, changes, err := deploy.PutFiles(c.Context, conn.PutFile, read.App, read.Files)
	for _, f := range changes {
		if !f.Own { // it takes effect even if the deploy fails
			a.Step("saved " + f.Shown)
		}
	}
	if err != nil {
		return d, err
	}
	if err := a.sendFiles(c.Context, conn, app, read.Imports, deliveries); err != nil {
		return d, err
	}
	app.Original = read.Text
	app.Project = read.Project
	d, err = a.deployPushed(c.Context, conn, app, c.Bool("push"))
	if err != nil {
		return d, err
	}
	a.rememberDeploy(c.Context, conn, read, d)
	return d, nil
}

// followDeploy prints the result of a deploy.
func (a *Commands) followDeploy(c *ucli.Context, conn *client.HTTP, d api.Deployment) error {
	for _, image := range d.Loose {
		if a.engineWith(c.Context, image) != nil {
			a.remarks.warn(unresolvedLocalImage(image))
			continue
		}
		a.remarks.note(deploy.LooseNote(image))
	}
	return a.followChange(c, conn, d, a.printUnchanged)
}

// addDryRunNotes notes the steps of a deploy that a dry run skips.
func (a *Commands) addDryRunNotes(read compose.Result) {
	for _, b := range read.Builds {
		a.remarks.note("the image of " + b.Service + " would be built first; " +
			"if it changes, the running instances are replaced")
	}
	for _, i := range read.Imports {
		a.remarks.note(i.Source + " would be copied to the node of " + i.Service + " first")
	}
	if names := a.selection.Recreate; len(names) > 0 {
		a.remarks.note("the containers of " + strings.Join(names, ", ") + " would be replaced in any case")
	}
}

// readCompose loads the Compose files named on the command line and collects their notes and warnings.
func (a *Commands) readCompose(c *ucli.Context, conn *client.HTTP, files []string) (compose.Result, error) {
	var homeErr, denied error
	o := a.deployOptions(c, files)
	o.Moves = c.Bool(fromDockerFlag)
	o.Past = func(app string) compose.Past {
		ask := a.past
		if c.IsSet("clusters") {
			ask = a.pastOfChildren
		}
		past, err := ask(c.Context, conn, app)
		past.Convert = c.Bool("convert-paths")
		past.Copied = c.Bool(fromDockerFlag)
		homeErr = cmp.Or(homeErr, err)
		return past
	}
	if !c.IsSet("clusters") {
		o.Deployed = func(app string) compose.Deployed {
			kept, err := keptProject(c.Context, conn, app, 0)
			a.kept = kept
			if err != nil && kit.Classify(err).Kind == api.KindDenied { // the deploy itself names the missing right
				denied = err
			} else {
				homeErr = cmp.Or(homeErr, err)
			}
			return kept.Deployed()
		}
	}
	o.Keep = func(app, service string) compose.Home {
		if c.IsSet("clusters") {
			return a.homeInChildren(service)
		}
		home, err := a.home(c.Context, conn, app, service)
		homeErr = cmp.Or(homeErr, err)
		return home
	}
	o.Reading = func(source string) { a.Step("reading " + source) }
	read, err := compose.Load(c.Context, o)
	if deployedFromHere(c.Context, conn, o, read) {
		o.Dir = "."
		read, err = compose.Load(c.Context, o)
	}
	if homeErr != nil { // continuing could move a service away from its bind mounts
		return read, homeErr
	}
	if err != nil && denied != nil { // a fetched project is incomplete without the cluster's
		return read, denied
	}
	if err != nil {
		return read, &api.Error{Kind: api.KindInvalid, Message: err.Error(), Hint: deploy.ComposeHint, Err: err}
	}
	a.remarks.addFindings(read.Warnings)
	if !c.Bool("dry-run") && !c.IsSet("clusters") {
		a.remarks.app = read.App.Name
	}
	switch policy := workload.PullPolicy(c.String("pull")); policy {
	case "":
	case workload.PullNever, workload.PullMissing, workload.PullAlways:
		for i := range read.App.Services {
			read.App.Services[i].Spec.PullPolicy = policy
		}
	default:
		return read, api.Invalidf("flag --pull: invalid policy %q: must be never, missing or always",
			topology.Shorten(string(policy)))
	}
	return read, nil
}

// noChange prints the result of a request that changed nothing.
type noChange func(api.Deployment, api.AppDetail) error

// followChange prints the result of a change. Unless --detach is set, it first waits for the app to settle.
// unchanged prints the result if nothing has changed and there is nothing to wait for.
func (a *Commands) followChange(c *ucli.Context, conn *client.HTTP, d api.Deployment, unchanged noChange) error {
	a.warnings(deploy.Without(d.Notes, deploy.Notes(d.Findings, "")))
	if c.Bool("detach") && !c.Bool("wait") {
		var now api.AppDetail
		if a.remarks != nil {
			now = a.appAfterChange(c.Context, conn, d.App)
		}
		return a.Print(d, func(w io.Writer) {
			a.changeLines(w, now, false)
			switch {
			case d.Stopped:
				stoppedLine(w, d.App, d.Revision)
			case d.Changed:
				fmt.Fprintf(w, "App %s: revision %d submitted. Run `piccolo app show %s` to see the progress.\n",
					display.Sanitize(d.App), d.Revision, display.Sanitize(d.App))
			default:
				fmt.Fprintf(w, "App %s is unchanged: revision %d.\n", display.Sanitize(d.App), d.Revision)
			}
		})
	}
	if !d.Changed {
		now, err := conn.App(c.Context, d.App)
		switch v := now.Value.Verdict; {
		case err != nil:
			return err
		case now.Value.Revision == d.Revision && v != workload.VerdictPending:
			a.addAnonymousVolumeNotes(now.Value)
			defer a.portWarnings(c.Context, conn, now.Value) // after the result
			return unchanged(d, now.Value)
		}
	}
	settled, err := a.FollowApp(c.Context, conn, d)
	switch {
	case errors.Is(err, errDetached):
		a.Notef("The deployment continues in the background. Run `piccolo app show %s` to see the progress.",
			display.Sanitize(d.App))
		return kit.ExitCode(kit.ExitInterrupted)
	case err != nil:
		return err
	}
	return a.printSettled(c, conn, settled)
}

// printSettled prints the result of FollowApp, and returns the error of its verdict.
func (a *Commands) printSettled(c *ucli.Context, conn *client.HTTP, settled api.AppDetail) error {
	st := settled.AppStatus
	now := a.appAfterChange(c.Context, conn, st.Name)
	err := a.Print(st, func(w io.Writer) {
		succeeded := st.State == workload.AppRunning
		endpoints := a.changeLines(w, now, succeeded)
		a.settledLine(w, st)
		if succeeded {
			a.endpointLines(w, endpoints)
		}
	})
	if err != nil {
		return err
	}
	a.networkWarnings(st)
	a.portWarnings(c.Context, conn, now)
	return SettledError(settled)
}

// networkWarnings warns about services of an app that cannot reach each other, or have lost a restriction.
func (a *Commands) networkWarnings(st workload.AppStatus) {
	for _, text := range st.LostRestrictions {
		a.warnings([]string{"after the rollback, " + display.Sanitize(text)})
	}
	for _, text := range st.Unreachable {
		a.warnings([]string{display.Sanitize(text)})
	}
}

// printUnchanged prints the status of an app after a request that changed nothing.
func (a *Commands) printUnchanged(d api.Deployment, now api.AppDetail) error {
	st := now.AppStatus
	err := a.Print(st, func(w io.Writer) {
		switch st.State {
		case workload.AppRunning:
			fmt.Fprintf(w, "App %s is up to date: revision %d.\n", display.Sanitize(d.App), d.Revision)
			if st.Failing {
				fmt.Fprintf(w, "It is failing: %s.\n", display.Sanitize(st.Reason))
			}
			a.endpointLines(w, now.Endpoints)
		case workload.AppStopped:
			fmt.Fprintf(w, "App %s is unchanged and stopped. Run `piccolo app start %s` to start it.\n",
				display.Sanitize(d.App), display.Sanitize(d.App))
		default:
			fmt.Fprintf(w, "App %s is unchanged: revision %d, %s.\n",
				display.Sanitize(d.App), d.Revision, a.Paint(appColor(st.State), string(st.State)))
		}
	})
	if err != nil {
		return err
	}
	a.networkWarnings(st)
	return SettledError(now)
}

// alreadyStarted is unchanged for `app start`, which did not ask for the update that was rolled back.
func (a *Commands) alreadyStarted(d api.Deployment, now api.AppDetail) error {
	if now.State != workload.AppRolledBack {
		return a.printUnchanged(d, now)
	}
	return a.PrintLine(now.AppStatus, "App %s is already running: revision %d.\n", display.Sanitize(d.App), now.Running)
}

func stoppedLine(w io.Writer, app string, revision int) {
	fmt.Fprintf(w, "App %s is stopped. Run `piccolo app start %s` to start it at revision %d.\n",
		display.Sanitize(app), display.Sanitize(app), revision)
}

func (a *Commands) settledLine(w io.Writer, st workload.AppStatus) {
	var good, wanted int
	for _, s := range st.Services {
		good += s.Good
		wanted += s.Wanted
	}
	switch st.State {
	case workload.AppRunning:
		fmt.Fprintf(w, "App %s is running: revision %d, %d of %d instances are ready.\n",
			display.Sanitize(st.Name), st.Revision, good, wanted)
	case workload.AppStopped:
		stoppedLine(w, st.Name, st.Revision)
	default:
		fmt.Fprintf(w, "App %s: %s, %d of %d instances are ready.\n",
			display.Sanitize(st.Name), a.Paint(appColor(st.State), string(st.State)), good, wanted)
	}
}

// SettledError returns the error that describes the app's verdict, or nil.
func SettledError(app api.AppDetail) error {
	st := app.AppStatus
	hint := "run `piccolo app show " + st.Name + "` for details; " + remedy(st)
	why := st.Reason
	if len(st.Log) > 0 {
		why += "; last log lines of the failed container:\n  " + strings.Join(st.Log, "\n  ")
	}
	switch v := st.Verdict; {
	case v == workload.VerdictRolledBack && st.RestartFailed():
		return api.Conflictf("the restart of app %s failed and was undone; revision %d is running: %s",
			st.Name, st.Running, why).
			WithHint("%s", hint)
	case v == workload.VerdictRolledBack:
		return api.Conflictf("revision %d of app %s failed and was rolled back to revision %d: %s",
			st.Revision, st.Name, st.Running, why).
			WithHint("%s", hint)
	case v == workload.VerdictFailed && st.RestartFailed():
		return api.Conflictf("the restart of app %s failed: %s", st.Name, why).WithHint("%s", hint)
	case v == workload.VerdictFailed:
		return api.Conflictf("revision %d of app %s failed: %s", st.Revision, st.Name, why).WithHint("%s", hint)
	case v == workload.VerdictDegraded:
		return api.Unavailablef("app %s: %s", st.Name, degradedReason(app)).
			WithHint("run `piccolo app show %s` for details", st.Name)
	}
	return nil
}

// remedy returns the hint for a failed revision. Registry errors get their own hint, because the Compose file is not at
// fault.
func remedy(st workload.AppStatus) string {
	retry := "deploy again"
	if st.RestartFailed() {
		retry = "restart it again"
	}
	causes := map[workload.ReasonCode]error{
		workload.ReasonPullNoRegistry: podman.ErrNoRegistry,
		workload.ReasonPullLimit:      podman.ErrPullLimit,
		workload.ReasonPullBadTLS:     podman.ErrBadTLS,
	}
	if cause := causes[st.Why().Code]; cause != nil {
		return podman.Hint(cause) + "; then " + retry
	}
	return "fix the cause and " + retry
}

func appColor(s workload.AppState) display.Color {
	switch s {
	case workload.AppRunning:
		return display.Green
	case workload.AppPaused, workload.AppDegraded, workload.AppRolledBack, "Down", "Failing":
		return display.Red
	case workload.AppStopped:
		return display.Faint
	}
	return display.Yellow
}

func scaleArgs(words []string) (map[string]int, error) {
	out := map[string]int{}
	for _, w := range words {
		name, text, ok := strings.Cut(w, "=")
		n, err := strconv.Atoi(text)
		if !ok || err != nil || strconv.Itoa(n) != text || name == "" {
			return nil, api.Invalidf("invalid argument %q: must be SERVICE=NUMBER, such as web=3", topology.Shorten(w))
		}
		out[name] = n
	}
	if len(out) == 0 {
		return nil, api.Invalidf("no service specified: use SERVICE=NUMBER, such as web=3")
	}
	return out, nil
}

// servicesCell formats the ready and desired instance counts of each service.
func servicesCell(st workload.AppStatus) string {
	var cells []string
	for _, s := range st.Services {
		count := fmt.Sprintf("%d/%d", s.Good, s.Wanted)
		if s.Stopped {
			count = "stopped"
		}
		cells = append(cells, s.Name+" "+count)
	}
	slices.Sort(cells)
	return strings.Join(cells, ", ")
}

// tryDeploy prints what a deployment would change. Like a real deployment, it fails if the app uses secrets or configs
// that neither exist nor are defined in its files.
func (a *Commands) tryDeploy(
	c *ucli.Context, conn *client.HTTP, read compose.Result, deliveries *deploy.Deliveries, edits deploy.Edits,
) error {
	g := &kit.Grid{Session: a.Session, Head: []string{"CHANGE", "NAME", "FROM", "TO", "REASON"}}
	app, changed, err := deploy.PutFiles(c.Context, conn.TryFile, read.App, read.Files)
	if err != nil {
		return err
	}
	var changes []string
	for _, f := range changed {
		changes = append(changes, f.What)
	}
	d, err := a.submit(c.Context, conn, app, true, changes...)
	if err != nil {
		return err
	}
	summarized := len(d.Summary) > 0 // not for a new app
	for _, f := range changed {
		if !f.Own || !summarized {
			g.Add(f.Verb, f.Shown, "-", "-", f.Why)
		}
	}
	if !summarized {
		for _, files := range deliveries.Changes {
			a.remarks.note("the deploy would deliver " + files)
		}
	}
	d.Summary = edits.Show(summaryOr(d.Summary, d.Diff))
	a.warnings(d.Notes)
	running, _ := conn.App(c.Context, app.Name) // a new app has no instances
	a.addAnonymousVolumeNotes(api.AppDetail{Spec: app, Instances: running.Value.Instances})
	if err := a.Print(d, func(w io.Writer) { a.dryRunPage(w, g, d) }); err != nil || len(d.Missing) == 0 {
		return err
	}
	return api.Invalidf("%s", workload.NotThere(display.Sanitize(d.App), d.Missing))
}

// dryRunPage appends the instance changes to g, which already lists the changed secrets and configs, and writes it.
func (a *Commands) dryRunPage(w io.Writer, g *kit.Grid, d api.Deployment) {
	if !d.Changed && len(d.Pending) == 0 {
		fmt.Fprintf(w, "App %s is up to date: nothing would change.\n", display.Sanitize(d.App))
		return
	}
	for _, m := range d.Moves {
		word := "moves"
		switch {
		case m.From == "":
			word = "starts"
		case m.To == "":
			word = "stops"
		case m.From == m.To:
			word = "replaces"
		}
		g.Add(word, a.plannedName(d.App, m.App, m.Instance), cmp.Or(m.FromName, m.From), cmp.Or(m.ToName, m.To), m.Why)
	}
	for _, p := range d.Pending {
		g.Add("waits", a.plannedName(d.App, p.App, p.ID), "-", "-", p.Reason)
	}
	a.diffLines(w, d.Summary)
	if len(g.Rows) == 0 {
		fmt.Fprintln(w, "No container would change.")
		return
	}
	g.Write(w)
}

// home calls deploy.Home for Compose files read on this machine, which may itself be a node.
func (a *Commands) home(ctx context.Context, conn *client.HTTP, app, service string) (compose.Home, error) {
	self := ""
	if !a.Remote {
		st, err := conn.Status(ctx)
		if err != nil {
			return compose.Home{}, err
		}
		self = st.Value.Self.Name
	}
	revisions, err := conn.Revisions(ctx, app)
	if err != nil && !kit.NotFound(err) {
		return compose.Home{}, err
	}
	return deploy.Home(revisions.Value, service, self, func(ref string) (topology.Node, error) {
		node, err := conn.Node(ctx, ref)
		return node.Value, err
	})
}

// makeDirs creates the local directories that services bind-mount, as Docker Compose does. It skips paths on disks that
// are not mounted.
func makeDirs(dirs []string) error {
	for _, dir := range dirs {
		if hostpath.Unmounted(dir) != "" {
			continue
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return &api.Error{
				Kind:    api.KindInvalid,
				Message: fmt.Sprintf("cannot create bind mount directory %s: %v", dir, err),
				Err:     err,
			}
		}
	}
	return nil
}

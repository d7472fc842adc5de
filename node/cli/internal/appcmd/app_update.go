package appcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	imageupdate "piccolo.io/piccolo/node/feature/rules/update"
)

// AppUpdateCommands returns the commands that find and apply newer images.
func (a *Commands) AppUpdateCommands() []kit.Command {
	return []kit.Command{{
		Path:  "app outdated",
		Usage: "list the services whose tag refers to a newer image",
		Help: "Asks the registries, and changes nothing. Use -o wide to list all services with their digests. " +
			"Exits with 5 if a registry could not be checked.",
		Examples: []string{"piccolo app outdated", "piccolo app outdated -o wide"},
		Run:      a.listOutdated,
	}, {
		Path:     "app update",
		Synopsis: "[APP | [APP/]SERVICE…]",
		Project:  true,
		Usage:    "deploy the newer images of an app, of some services, or of all apps",
		Help: "Creates a revision with the images that the tags refer to now, and changes nothing else. Protected " +
			"volumes get a snapshot first, and a revision that fails is rolled back. A stopped app stays stopped.",
		Examples: []string{"piccolo app update shop", "piccolo app update shop/web", "piccolo app update --all"},
		Flags: []ucli.Flag{
			detachFlag(),
			&ucli.BoolFlag{Name: "all", Usage: "update all outdated services, one app at a time"},
		},
		Local: func(c *ucli.Context) error {
			if !c.Bool("all") {
				return a.Request(c, []string{"APP", "[SERVICE…]"}, a.updateApp)
			}
			if a.Project.Explicit {
				return api.Invalidf("flag --all updates all apps, not only %s", a.Project.App).WithHint("omit it")
			}
			return a.Request(c, nil, a.updateAll)
		},
	}}
}

func (a *Commands) listOutdated(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := imageupdate.Check.Call(c.Context, conn, op.None{})
	if err != nil {
		return err
	}
	if err := a.Print(list, func(w io.Writer) { a.outdatedPage(w, list) }); err != nil {
		return err
	}
	return registryFailures(list)
}

func (a *Commands) outdatedPage(w io.Writer, list []imageupdate.ServiceImage) {
	hasReasons := slices.ContainsFunc(list, func(s imageupdate.ServiceImage) bool { return s.Reason != "" })
	g := &kit.Grid{Session: a.Session, Head: []string{"SERVICE", "IMAGE", "STATE"}}
	if a.Wide() {
		g.Head = append(g.Head, "DIGEST", "LATEST")
	}
	if hasReasons {
		g.Head = append(g.Head, "REASON")
	}
	counts := map[imageupdate.ImageState]int{}
	for _, s := range list {
		counts[s.State]++
		needsAttention := s.State == imageupdate.StateOutdated || s.Reason != ""
		if !needsAttention && !a.Wide() {
			continue
		}
		cells := []string{s.App + "/" + s.Service, s.Image, string(s.State)}
		if a.Wide() {
			cells = append(cells, fmt.Sprintf("%.19s", s.Digest), fmt.Sprintf("%.19s", s.Latest))
		}
		if hasReasons {
			cells = append(cells, s.Reason)
		}
		g.Add(cells...)
	}
	if len(g.Rows) > 0 {
		g.Write(w)
	} else {
		fmt.Fprintln(w, "No newer images found.")
	}

	var totals []string
	for _, state := range slices.Sorted(maps.Keys(counts)) {
		totals = append(totals, fmt.Sprintf("%d %s", counts[state], state))
	}
	fmt.Fprintf(w, "Services: %s.\n", display.Sanitize(cmp.Or(strings.Join(totals, ", "), "none")))
	if counts[imageupdate.StateLocal] > 0 {
		fmt.Fprintln(w, "Local images were built, pushed or loaded, so they have no registry to check.")
	}
	if counts[imageupdate.StateOutdated] > 0 {
		fmt.Fprintln(w, "Run `piccolo app update --all`, or name an app or a service.")
	}
}

// registryFailures returns an error that names the registries whose requests have failed, or nil if there are none.
func registryFailures(list []imageupdate.ServiceImage) error {
	var registries []string
	for _, s := range list {
		if s.State == imageupdate.StateUnknown && !slices.Contains(registries, s.Registry) {
			registries = append(registries, s.Registry)
		}
	}
	if len(registries) == 0 {
		return nil
	}
	return api.Unavailablef("cannot check some images at %s", strings.Join(registries, ", ")).
		WithHint("their services may be outdated; fix the cause shown above, or try again later")
}

func (a *Commands) updateApp(c *ucli.Context, conn *client.HTTP, arg []string) error {
	app, services, err := a.ServicesOf(c.Context, conn, arg)
	if err != nil {
		return err
	}
	d, err := imageupdate.Pull.Call(c.Context, conn, imageupdate.PullRequest{App: app, Services: services})
	if err != nil {
		return err
	}
	if !d.Changed {
		d.Notes = nil // they only repeat that nothing has changed
	}
	return a.followChange(c, conn, d, a.printUnchanged)
}

// updateAll continues after an app has failed, because one bad image must not keep the other apps outdated.
func (a *Commands) updateAll(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := imageupdate.Check.Call(c.Context, conn, op.None{})
	if err != nil {
		return err
	}
	outdated := map[string][]string{}
	for _, s := range list {
		if s.State == imageupdate.StateOutdated {
			outdated[s.App] = append(outdated[s.App], s.Service)
		} else if s.Reason != "" {
			a.Notef("Skipping %s/%s: %s.",
				display.Sanitize(s.App), display.Sanitize(s.Service), display.Sanitize(s.Reason))
		}
	}

	updated := []api.Deployment{}
	var failed []string
	for _, app := range slices.Sorted(maps.Keys(outdated)) {
		a.Notef("Updating %s of app %s.", display.Sanitize(strings.Join(outdated[app], ", ")), display.Sanitize(app))
		d, err := a.updateAndWait(c, conn, imageupdate.PullRequest{App: app, Services: outdated[app]})
		switch {
		case errors.Is(err, errDetached), c.Context.Err() != nil:
			a.Notef("An update that has started continues in the background. Repeat the command for the other apps.")
			return kit.ExitCode(kit.ExitInterrupted)
		case err != nil:
			a.Notef("%s", display.SanitizeLines(kit.Classify(err).Message))
			failed = append(failed, app)
		default:
			updated = append(updated, d)
		}
	}

	line := "Updated apps: %d.\n"
	if c.Bool("detach") {
		line = "Submitted updates: %d. Run `piccolo app ls` to see the progress.\n"
	}
	if err := a.PrintLine(updated, line, len(updated)); err != nil {
		return err
	}
	if len(failed) > 0 {
		return api.Conflictf("the update of %s failed", strings.Join(failed, ", ")).
			WithHint("run `piccolo app show %s` for details", failed[0])
	}
	return registryFailures(list)
}

// updateAndWait updates one app, and returns an error if its rollout fails.
func (a *Commands) updateAndWait(
	c *ucli.Context,
	conn *client.HTTP,
	r imageupdate.PullRequest,
) (api.Deployment, error) {
	d, err := imageupdate.Pull.Call(c.Context, conn, r)
	if err != nil || !d.Changed || c.Bool("detach") {
		return d, err
	}
	settled, err := a.FollowApp(c.Context, conn, d)
	if err != nil {
		return d, err
	}
	return d, SettledError(settled)
}

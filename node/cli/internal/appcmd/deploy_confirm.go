package appcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/dockerhost"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/node/workload/tree"
)

// This file asks for the user's consent before a deploy does what its author may not expect. A terminal gets a question,
// a dry run a warning, and a script an error that names the flag.

// mayAsk reports whether a deploy can ask a question.
func (a *Commands) mayAsk(c *ucli.Context) bool {
	return a.IsTerminal(a.Streams.In) && a.IsTerminal(a.Streams.Err) && !c.Bool("yes")
}

// confirm returns nil if the user accepts the effects of a deploy. hint says how to avoid or accept them.
func (a *Commands) confirm(c *ucli.Context, effects []string, hint string) error {
	switch {
	case len(effects) == 0:
		return nil
	case c.Bool("dry-run"):
		a.warnings(effects)
		return nil
	case !a.mayAsk(c):
		return api.Conflictf("nothing was deployed, because %s", strings.Join(effects, ", and ")).WithHint("%s", hint)
	}
	for _, text := range effects {
		a.Notef("Warning: %s", display.Sanitize(text))
	}
	if a.Agrees(c.Context, "Deploy anyway?") {
		return nil
	}
	a.Notef("Nothing was changed. %s.", display.Sanitize(strings.ToUpper(hint[:1])+hint[1:]))
	return kit.ExitCode(1)
}

// confirmName asks before a deploy whose folder may give it the wrong app. --yes is no answer, because scripts pass it
// for other reasons.
func (a *Commands) confirmName(c *ucli.Context, conn *client.HTTP, read compose.Result) error {
	name := read.App.Name
	if read.OwnName {
		return nil
	}
	if a.kept.Spec.Name == "" {
		former, err := formerName(c.Context, conn, read)
		if former == "" {
			return err
		}
		effect := fmt.Sprintf("the new app %s looks like app %s in a renamed folder, "+
			"and would not take over its data", name, former)
		return a.confirm(c, []string{effect}, fmt.Sprintf("to keep the data, run `piccolo deploy -p %s`, "+
			"or add `name: %[1]s` to the Compose file; for a separate app, use `-p %s`", former, name))
	}
	replaced := deploy.Replaced(a.kept.Spec, read)
	if len(replaced) == 0 || read.Selected != nil || isFetched(read.Dir) || a.keptBaseline(read).Version != 0 {
		return nil
	}
	effect := fmt.Sprintf("app %s may belong to another project in a folder of the same name, "+
		"and this deploy replaces its services %s", name, strings.Join(replaced, ", "))
	return a.confirm(c, []string{effect}, fmt.Sprintf("to keep that app and its data, run `piccolo deploy -p NAME` "+
		"with another name; to replace it, use `-p %s`", name))
}

// formerName returns the app, which may be removed, that a new app resembles, or "".
func formerName(ctx context.Context, conn *client.HTTP, read compose.Result) (string, error) {
	copies, err := volume.List.Call(ctx, conn, volume.VolumeQuery{})
	if err != nil && !kit.NotFound(err) {
		return "", err
	}
	anonymous := map[string][]string{}
	for _, c := range copies {
		if c.Target != "" && !c.Old && !c.Floating {
			service := c.Volume[:strings.LastIndex(c.Volume, "-")] // the name ends with the volume's ID
			anonymous[c.App] = append(anonymous[c.App], service)
		}
	}
	if len(read.App.Data())+len(anonymous) == 0 {
		return "", nil
	}
	apps, err := conn.Apps(ctx)
	if err != nil {
		return "", err
	}
	former := ""
	for _, status := range apps.Value {
		if status.Name == read.App.Name { // the user may not read its project
			return "", nil
		}
		other, err := conn.App(ctx, status.Name)
		if err != nil && !kit.NotFound(err) {
			return "", err
		}
		if former == "" && deploy.ResemblesApp(read.App, other.Value.Spec, anonymous[status.Name]) {
			former = status.Name
		}
	}
	if former != "" {
		return former, nil
	}
	var leftovers []string
	for _, c := range copies {
		if !slices.ContainsFunc(apps.Value, func(a workload.AppStatus) bool { return a.Name == c.App }) {
			leftovers = append(leftovers, c.Name)
		}
	}
	return deploy.ResemblesRemoved(read.App, leftovers), nil
}

// keptBaseline returns the version of the cluster's project that the directory has last deployed or fetched.
func (a *Commands) keptBaseline(read compose.Result) deploy.Baseline {
	if a.kept.Project == nil {
		return deploy.Baseline{}
	}
	return a.projectBaseline(read.Dir, *a.kept.Project)
}

// confirmUndoing asks before a deploy removes files that a fetched project lacks, or undoes a change that was made
// elsewhere.
func (a *Commands) confirmUndoing(c *ucli.Context, conn *client.HTTP, read compose.Result) error {
	if a.kept.Spec.Name == "" {
		return nil
	}
	if err := a.confirmRemoval(c, read); err != nil {
		return err
	}
	kept := a.kept
	if a.mayAsk(c) { // a user's laptops share one name; only a script's fresh checkout is presumed to be current
		kept.Caller = ""
	}
	edits := kept.Undone(read.Project, a.keptBaseline(read), time.Local)
	overrides, err := a.overrides(c.Context, conn, read)
	if err != nil {
		return err
	}
	undone := slices.Concat(edits, overrides.Undone(read))
	if c.Bool("yes") {
		a.warnings(undone)
		return nil
	}
	hint := "to keep the change, make it in the project too"
	if len(edits) > 0 {
		hint = fmt.Sprintf("to get the change, run `piccolo app fetch %s %s --update`",
			read.App.Name, fromWorkingDirectory(read.Dir))
	}
	if !a.mayAsk(c) {
		hint += "; to undo it, add --yes"
	}
	return a.confirm(c, undone, hint)
}

// confirmRemoval names the files that a deploy removes from read-only mounts. Those that cannot be fetched need consent,
// unless the directory is known to be a complete copy of the project.
func (a *Commands) confirmRemoval(c *ucli.Context, read compose.Result) error {
	choices, err := fileChoices(c)
	if err != nil {
		return err
	}
	baseline := a.keptBaseline(read)
	isOriginal := baseline.Version != 0 && !baseline.Fetched
	doubtful := deploy.Dropped(a.kept.Project, read.Project)
	maps.DeleteFunc(doubtful, func(name string, _ tree.Entry) bool {
		return isOriginal || isFetched(read.Dir) || choices.Removes(name)
	})
	if len(doubtful) > 0 {
		effect := fmt.Sprintf("this deploy removes %s, which a fetched project lacks", doubtful.List(""))
		hint := fmt.Sprintf("if this is a copy of a fetched project, run `piccolo app fetch %s NEW_DIRECTORY`, "+
			"and copy %s from there; to remove the files, add --remove-files=PATH", read.App.Name, compose.FetchedFile)
		if err := a.confirm(c, []string{effect}, hint); err != nil {
			return err
		}
	}
	if others := deploy.Removed(a.kept.Project, read.Project).Without(doubtful); len(others) > 0 {
		a.remarks.warn("this deploy removes " + others.List(""))
	}
	return nil
}

// overrides returns the rollbacks and scales of the app that is being deployed.
func (a *Commands) overrides(ctx context.Context, conn *client.HTTP, read compose.Result) (deploy.Overrides, error) {
	revisions, err := conn.Revisions(ctx, read.App.Name)
	if err != nil && !kit.NotFound(err) {
		return deploy.Overrides{}, err
	}
	isEdited := func(w compose.Writable) bool {
		return w.Secret.Name != "" && tree.DigestOf(a.kept.Spec.Deliveries()[w.Name]) != w.Files.Digest()
	}
	return deploy.Overrides{
		Revisions: revisions.Value,
		Project: func(revision int) *keptproject.Project {
			kept, _ := keptProject(ctx, conn, read.App.Name, revision) // zero on error
			return kept.Project
		},
		Changes: func() bool {
			d, _ := a.preview(ctx, conn, read) // the deploy itself reports an error
			return len(d.Diff) > 0 || len(read.Builds) > 0 || slices.ContainsFunc(read.Writable, isEdited)
		},
		Zone: time.Local,
	}, nil
}

// preview returns what a deploy would change, apart from the files of writable paths.
func (a *Commands) preview(ctx context.Context, conn *client.HTTP, read compose.Result) (api.Deployment, error) {
	app, changed, err := deploy.PutFiles(ctx, conn.TryFile, read.App, read.Files)
	if err != nil {
		return api.Deployment{}, err
	}
	var changes []string
	for _, f := range changed {
		changes = append(changes, f.What)
	}
	return a.submit(ctx, conn, app, true, changes...)
}

// confirmWithoutDockerData asks before a new app starts without the data that Docker has for it on this machine. Files
// in the cluster are no reason to skip that: after a failed move, they are older than Docker's. --yes is no answer.
func (a *Commands) confirmWithoutDockerData(c *ucli.Context, conn *client.HTTP, read compose.Result) error {
	if c.IsSet(fromDockerFlag) || a.kept.Spec.Name != "" {
		return nil
	}
	project, unknown := dockerhost.Find(c.Context, dockerhost.Engines(a.Env.Lookup), read)
	var effect string
	if unknown != nil && len(read.App.Data()) > 0 {
		effect = "Docker may have data of this project, and the app would start without it: " + unknown.Error()
	} else if unknown == nil && len(project.Data()) > 0 {
		effect = "Docker has data of this project, and the app would start without it: " +
			strings.Join(project.Data(), ", ")
	} else {
		return nil
	}

	if _, err := conn.App(c.Context, read.App.Name); err == nil { // the user may not read its project
		return nil
	}
	hint := fmt.Sprintf("to move the project with its data, run `%s`; to start without it, add --%s=false",
		a.moveCommand(), fromDockerFlag)
	return a.confirm(c, []string{effect}, hint)
}

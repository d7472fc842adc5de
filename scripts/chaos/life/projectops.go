package life

import (
	"os"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// runOnce checks that a one-off command reaches the database.
func (a *app) runOnce() {
	command := "app run " + a.name + "/web -- busybox wget -qO- http://db:8080/cgi-bin/app?version"
	a.denied(a.name, command)
	if out := a.piccolo("%s", command); !strings.Contains(out, a.want.Config) {
		fail(asExpected, "the one-off command printed %q, want the database's config %s", out, a.want.Config)
	}
}

// editNote changes a project file beside the database's own files. The deploy must deliver it, and keep those.
func (a *app) editNote() {
	f := a.want.file
	f.Note = a.fresh("note")
	a.deploy(f)
	a.check()
	if got := a.answer(a.Port, "note"); got != f.Note {
		fail(asExpected, "the service has the project file with %q, want %q", got, f.Note)
	}
}

// deployFromClone deploys a checkout whose data directory is empty. The node must keep the note and the database.
func (a *app) deployFromClone() {
	a.editNote()
	f := a.edited()
	a.save(f)
	a.log("# data/note is missing, as in a fresh clone")
	require(harness, os.Remove(filepath.Join(a.dir, a.name, "data", "note")))
	command := "deploy --yes"
	if a.oneIn(2) {
		command += " --keep-files"
	}
	a.run("%s", command).expect(0)
	a.write("data/note", f.Note)
	a.deployed(f)
	a.isRunning()
	a.check()
	if got := a.answer(a.Port, "note"); got != f.Note {
		fail(dataStays, "after a deploy from a fresh clone, the service has the note %q, want %q", got, f.Note)
	}
}

// canDeployFetched excludes an app that a deploy would detach from Git, and one that may change by itself meanwhile.
func canDeployFetched(a *app) bool {
	return !a.Git && !a.Autoscale && !a.hasHostPath && !a.disturbed.Load()
}

// deployFetched checks that a deploy of the fetched project changes nothing, if a deploy of the original would not.
func (a *app) deployFetched() {
	a.check()
	if !a.runsItsProject() {
		a.deploy(a.edited())
		a.check()
	}
	dir := filepath.Join(a.dir, a.name+"-fetched")
	require(harness, os.RemoveAll(dir))
	fetch := "app fetch " + a.name + " " + dir
	a.denied(stranger, fetch)
	a.piccolo("%s", fetch)
	if out := a.piccolo("deploy --detach %s", dir); !strings.Contains(out, "is unchanged") {
		fail(asExpected, "the deploy of the fetched project printed %q, want no change", out)
	}
}

// runsItsProject reports whether the cluster has the app's project, and a deploy of the original would change nothing.
// That is not so after a scale, a failed update, or a deploy with an earlier release.
func (a *app) runsItsProject() bool {
	d := a.detail()
	if d.State != workload.AppRunning || d.Spec.ProjectID == "" || a.want.secret != a.secret {
		return false
	}
	plan := a.command(admin, 0, a.save(a.want.file)+" --dry-run")
	return strings.Contains(plan.out, "nothing would change")
}

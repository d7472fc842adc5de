package life

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// appOperation is something that a user does to one app. It types the commands and updates the app's expectations.
type appOperation struct {
	name   string
	weight int
	// applies may be nil.
	applies func(*app) bool
	do      func(*app)
	// anytime means that the operation also runs during a drain or a fault in a lab. If it fails then, the user repeats it
	// afterwards. In a simulation, all operations do.
	anytime bool
}

func hasData(a *app) bool { return a.Storage != anonymousVolume }

// labOnly marks an operation that needs real software.
func labOnly(a *app) bool { return a.inLab() }

var appOperations = []appOperation{
	{"deploy", 3, nil, func(a *app) { a.deploy(a.edited()) }, true},
	{"deploy a new image", 2, nil, func(a *app) {
		f := a.edited()
		f.Tag, _ = a.releaseDB("db")
		a.deploy(f)
	}, true},
	{"deploy during a rollout", 2, nil, func(a *app) {
		a.piccolo("%s --detach", a.save(a.edited()))
		a.deploy(a.edited())
	}, true},
	{"commit", 4, func(a *app) bool { return a.Git && !a.overridden }, func(a *app) {
		f, before := a.edited(), a.atRest(0).Revision
		a.save(f)
		a.run("rule run %s/sync", a.name).expect(0)
		a.deployed(f)
		a.atRest(before)
	}, false},
	{"deploy a bad config", 2, nil, func(a *app) {
		f := a.want.file
		f.Config = a.fresh("bad")
		a.deployBad(f)
	}, false},
	{"deploy a mistyped tag", 2, nil, func(a *app) {
		f := a.edited()
		f.Tag = "typo"
		a.keepsRunning(func() { a.deployBad(f) })
	}, false},
	{"rename the database", 3, func(a *app) bool { return hasData(a) && labOnly(a) }, (*app).renameDatabase, false},
	{"deploy from a slow registry", 2, nil, (*app).deploySlowly, false},
	{"exceed a key's rights", 1, func(a *app) bool { return !a.Git }, func(a *app) {
		f := a.edited()
		f.ExecRule = true
		a.denied(a.name, "exec "+a.name+"/db -- busybox id")
		a.denied(a.name, a.save(f))
	}, false},
	{"roll back", 4, func(a *app) bool { return len(a.history) > 1 }, (*app).rollBack, false},
	{"scale", 3, func(a *app) bool { return !a.Autoscale }, func(a *app) {
		a.want.replicas = 1 + (a.want.replicas+a.random.IntN(2))%3
		a.run("app scale %s web=%d", a.name, a.want.replicas).expect(0)
		a.overridden = true
	}, true},
	{"restart", 1, nil, func(a *app) { a.run("app restart %s", a.name).expect(0) }, true},
	{"stop and start", 3, nil, func(a *app) {
		what := a.name + []string{"", " db", " web"}[a.random.IntN(3)]
		a.run("app stop %s", what).expect(0)
		if a.oneIn(2) && what == a.name {
			a.awaitSilence()
		}
		a.run("app start %s", what).expect(0)
		a.isRunning()
	}, false},
	{"remove and deploy again", 2, nil, (*app).redeploy, false},
	{"change the secret", 2, nil, func(a *app) { a.changeSecret() }, false},
	{"set a bad secret", 1, nil, func(a *app) {
		before := a.atRest(0).Revision
		a.mayAlert.Store(true)
		a.setSecret("bad")
		a.rolledBack(before)
		a.changeSecret()
	}, false},
	{"update an image", 3, nil, func(a *app) {
		a.want.web, _ = a.releaseWeb("web")
		a.atRest(a.update())
	}, false},
	{"update an outdated image", 1, nil, func(a *app) {
		before := a.atRest(0).Revision
		a.want.web, _ = a.releaseWeb("web")
		a.piccolo("app update %s/web --detach", a.name)
		a.atRest(before)
	}, false},
	{"update to a bad image", 1, nil, func(a *app) {
		a.mayAlert.Store(true)
		a.releaseWeb("bad")
		a.rolledBack(a.update())
	}, false},
	{"update from a failing registry", 1, nil, func(a *app) {
		a.mayAlert.Store(true)
		release, layer := a.releaseWeb("web")
		a.forge.obstacles.Store(layer, func(*http.Request) bool { return false })
		a.keepsRunning(func() { a.rolledBack(a.update()) })
		a.forge.obstacles.Delete(layer)
		a.update()
		a.want.web = release
	}, false},
	{"run a job", 3, func(a *app) bool { return a.Job }, func(a *app) { a.piccolo("rule run %s/job", a.name) }, true},
	{"run a one-off command", 2, labOnly, (*app).runOnce, false},
	{"add or remove copies", 3, func(a *app) bool { return hasData(a) && labOnly(a) }, func(a *app) {
		f := a.edited()
		f.Copies = !f.Copies
		a.deploy(f)
	}, true},
	{"move the volume", 3, nil, func(a *app) {
		a.piccolo("volume move %s %s --yes", a.dataRef(), a.otherBoard())
		a.isRunning()
	}, true},
	{"interrupt a move", 1, nil, func(a *app) {
		a.interrupt(fmt.Sprintf("volume move %s %s --yes", a.dataRef(), a.otherBoard()))
		a.check()
	}, false},
	{"back up", 2, hasData, (*app).backUp, true},
	{"restore a backup", 3, hasData, func(a *app) { a.restore(a.backUp, "--key ../cluster/recovery.key", !a.want.Copies) }, false},
	{"delete and restore the volume", 2, func(a *app) bool { return hasData(a) && !a.Postgres }, (*app).recreate, false},
	{"restore a snapshot", 2, func(a *app) bool { return a.want.Copies }, func(a *app) {
		name := a.fresh("snapshot")
		a.restore(func() { a.piccolo("volume snapshot %s/data %s", a.name, name) }, "--snapshot "+name, true)
		a.piccolo("volume snapshot %s/data %s --rm", a.name, name)
	}, false},
	{"delete old copies", 2, hasData, (*app).deleteOldCopies, false},
	{"edit a project file", 6, func(a *app) bool { return a.HasNote }, (*app).editNote, false},
	{"deploy from a fresh clone", 6, func(a *app) bool { return a.HasNote }, (*app).deployFromClone, false},
	{name: "fetch the project and deploy it", weight: 4, applies: canDeployFetched, do: (*app).deployFetched},
}

// deployBad deploys a file that cannot work. The app must return to what it ran.
func (a *app) deployBad(f file) {
	before := a.atRest(0).Revision
	a.mayAlert.Store(true)
	a.run("%s", a.save(f)).expect(exitFailed)
	a.rolledBack(before)
}

// renameDatabase hands the data to a service of another name. Either that fails and is rolled back, or it commits a row
// and is renamed again.
func (a *app) renameDatabase() {
	f := a.edited()
	f.Renamed = true
	if a.oneIn(2) {
		f.Config = a.fresh("bad")
		a.deployBad(f)
		return
	}
	a.deploy(f)
	a.mustAddRow(dataStays)
	f.Renamed = false
	a.deploy(f)
}

// deploySlowly holds up the download of the database's image. The old container must keep working meanwhile.
func (a *app) deploySlowly() {
	f, layer := a.edited(), ""
	f.Tag, layer = a.releaseDB("db")
	requested, released := make(chan struct{}), make(chan struct{})
	request, release := sync.OnceFunc(func() { close(requested) }), sync.OnceFunc(func() { close(released) })
	defer release()
	a.forge.obstacles.Store(layer, func(*http.Request) bool { request(); <-released; return true })
	before := a.atRest(0).Revision
	a.piccolo("%s --detach", a.save(f))
	select {
	case <-requested:
	case <-a.ctx.Done():
	case <-time.After(settleLimit):
		fail(operationEnd, "no node has requested the image")
	}
	if a.calm == nil { // otherwise a drain or a fault may have stopped the old container
		a.mustAddRow(prepareFirst)
	}
	release()
	a.deployed(f)
	a.atRest(before)
}

func (a *app) rollBack() {
	a.check()
	to := a.history[len(a.history)-2]
	a.mayAlert.Store(true)
	between := func(r workload.App) bool {
		return to.number < r.Revision && r.Revision < a.history[len(a.history)-1].number && !r.Failed
	}
	if slices.ContainsFunc(read[[]workload.App](a.world, "apps/"+a.name+"/revisions"), between) {
		to.secret = a.want.secret // the rollback undoes more than a replacement
	}
	r := a.run("app rollback %s %d", a.name, to.number)
	if r.code == exitNotFound && a.detail().Revision-to.number >= workload.RevisionsKept {
		return
	}
	r.expect(0)
	a.overridden = true
	replaces := a.want.secret != to.secret
	a.want = to.version
	if replaces {
		a.check() // the next rollback must know this revision
	}
}

// awaitSilence waits until the database refuses connections.
func (a *app) awaitSilence() {
	require(asExpected, poll(a.ctx, settleLimit, "the database stops", func() error {
		if start, err := a.ask(a.Port, "start"); err == nil {
			return fmt.Errorf("process %s answers", start)
		}
		return nil
	}))
}

func (a *app) redeploy() {
	if !hasData(a) {
		a.leftRows.Store(true)
	}
	a.run("app rm %s --yes", a.name).expect(0, exitNotFound)
	if a.oneIn(2) {
		a.awaitSilence()
	}
	a.releaseWeb("web")
	a.history, a.want.web = nil, ""
	a.deploy(a.edited())
	if !hasData(a) {
		a.findRows()
	}
	a.check()
}

func (a *app) changeSecret() {
	a.check() // rollBack must know the revision that the replacement follows
	a.setSecret("secret")
	a.want.secret = a.secret
	a.check()
}

// update runs the rule that follows the web service's tag, and returns the previous revision.
func (a *app) update() (before int) {
	before = a.atRest(0).Revision
	a.piccolo("rule run %s/web/update", a.name)
	return before
}

func (a *app) backUp() {
	a.run("backup now %s/data", a.name).expect(0)
}

// restore saves the data and restores it with the flags. If exact, a row from in between must be gone.
func (a *app) restore(save func(), flags string, exact bool) {
	rows := a.acknowledged()
	save()
	later := a.mustAddRow(greenIsTrue)
	a.leftRows.Store(true)
	a.restored(a.run("volume restore %s/data %s --yes%s", a.name, flags, a.ignoreNewer()))
	a.keepOnly(rows)
	a.isRunning()
	if exact && len(missing([]int{later}, a.answer(a.Port, "rows"))) == 0 {
		fail(asExpected, "the restored data has row %d, which was written later", later)
	}
}

// restored expects a restore to succeed. After its warning, the user relies on no answer until the lost node is back.
func (a *app) restored(r result) {
	a.noteMayBeRestored = true
	if strings.Contains(r.expect(0).out, "may still run the services") {
		a.atRest(0)
	}
}

// deleteOldCopies deletes what moves, restores and conversions have kept.
func (a *app) deleteOldCopies() {
	a.check()
	old := false
	for _, v := range a.volumes() {
		if v.Disk != nil && v.Volume != "data" {
			a.piccolo("volume rm %s/%s --yes", a.name, v.Volume)
		}
		old = old || v.Old
	}
	r := a.command(admin, 0, "volume rm "+a.name+"/data --old --yes")
	if old {
		r.expect(0)
	}
}

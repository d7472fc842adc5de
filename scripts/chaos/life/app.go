package life

import (
	"cmp"
	_ "embed"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync/atomic"
	"text/template"
	"time"
)

//go:embed compose.yaml.tmpl
var composeText string

var composeFile = template.Must(template.New("").Parse(composeText))

// The kinds of storage. The first two can have copies.
const namedVolume, bindMount, anonymousVolume = "volume", "bind", "anonymous"

// features are the properties that an app keeps for life.
type features struct {
	Name, Registry, Storage                 string
	Port                                    int
	Postgres, Git, Job, Autoscale, ChecksDB bool
	// HasNote means that the project has a file in the directory that the database writes to.
	HasNote bool
}

// file is the part of the Compose file that the user edits. A service whose image, config or secret contains "bad" exits.
type file struct {
	Tag, Config, Note string
	Copies, ExecRule  bool
	// Renamed gives the database's service another name. An operation that sets it must undo it.
	Renamed bool
}

// version is what a revision of an app runs.
type version struct {
	file
	// web is the release behind the tag that the web service follows. If it is empty, any that works is right.
	web, secret string
	replicas    int
}

// revision is a version that was seen running.
type revision struct {
	number int
	version
}

// app is a database with a website, the user who looks after it, and that user's expectations.
type app struct {
	user
	features
	ledger
	want version
	// secret is the content in the cluster, which differs from want's after a rollback.
	secret string
	// history lists the revisions that were seen running, oldest first.
	history []revision
	// noteMayBeRestored means that the data was restored, so that the delivery of the note may need consent.
	noteMayBeRestored bool
	// overridden means that a rollback or a scale has followed the last deploy. A commit may not undo it.
	overridden bool
	// hasHostPath means that an earlier release has deployed ./data, possibly as a path that depends on the directory.
	hasHostPath bool
	// mayAlert excuses the alerts about a failed update.
	mayAlert atomic.Bool
	// leftRows excuses the alert about unsaved writes, once a restore or a removal has left rows in an unused version.
	leftRows atomic.Bool
	// resting is set while the user leaves the app alone, so that a forecast for it must come true.
	resting atomic.Bool
	// retired is set after a violation, because the model no longer applies.
	retired        atomic.Bool
	number, serial int
}

// newApp generates the nth app of a run. Any appCount consecutive apps cover every kind of storage.
func (w *world) newApp(n int) *app {
	a := &app{number: n, user: user{world: w, name: fmt.Sprint("app", n), random: rand.New(rand.NewPCG(w.Seed, uint64(n+1)))}}
	a.features = features{
		Name: a.name, Registry: forgeAddress, Port: 9000 + n, Postgres: n%appCount == 0,
		Storage: [appCount]string{namedVolume, namedVolume, bindMount, namedVolume, anonymousVolume}[n%appCount],
		Git:     (n+int(w.Seed))%3 == 0, Job: a.oneIn(2), Autoscale: a.oneIn(4), ChecksDB: a.oneIn(2),
	}
	a.want.Copies = n%appCount < 2
	a.hasHostPath = a.Storage == bindMount && w.awaitsUpgrade()
	if a.HasNote = a.Storage == bindMount && !a.Git && w.Seed%2 == 1 && !w.awaitsUpgrade(); a.HasNote {
		a.want.Note = "first"
	}
	if !w.inLab() {
		a.Postgres, a.Git, a.want.Copies = false, false, false
	}
	if w.Losses > 0 { // nothing but the loss may start or stop a container
		a.Git, a.Job, a.Autoscale = false, false, false
	}
	return a
}

// fresh returns a value that the app has not had.
func (a *app) fresh(prefix string) string {
	a.serial++
	return fmt.Sprint(prefix, a.serial)
}

func (a *app) create() {
	a.log("# %+v", a.features)
	a.write(".gitignore", "token\npassword\n")
	a.addOperator(a.name)
	must(a.forge.publish(a.ctx, a.name+"/web:job", "job", false))
	a.want.Tag, _ = a.releaseDB("db")
	a.want.web, _ = a.releaseWeb("web")
	a.setSecret("secret")
	a.deploy(a.edited())
}

// releaseDB publishes an image under a new tag, and returns the tag and the image's own layer.
func (a *app) releaseDB(prefix string) (tag, layer string) {
	tag = a.fresh(prefix)
	return tag, must(a.forge.publish(a.ctx, a.name+"/db:"+tag, tag, a.Postgres))
}

// releaseWeb moves the tag that the web service follows.
func (a *app) releaseWeb(prefix string) (release, layer string) {
	release = a.fresh(prefix)
	a.log("# web:live is now %s", release)
	return release, must(a.forge.publish(a.ctx, a.name+"/web:live", release, false))
}

func (a *app) setSecret(prefix string) {
	a.secret = a.fresh(prefix)
	a.write("password", a.secret)
	a.piccolo("secret create %s-password password", a.name)
}

// edited returns the running file with another config for the database.
func (a *app) edited() file {
	f := a.want.file
	f.Config = a.fresh("config")
	return f
}

// save writes and commits the Compose file, and returns the command that deploys it, even over a rollback or a scale.
func (a *app) save(f file) string {
	var text strings.Builder
	require(harness, composeFile.Execute(&text, struct {
		features
		file
	}{a.features, f}))
	a.write("compose.yaml", text.String())
	if a.HasNote {
		a.write("data/note", f.Note)
	}
	a.log("# compose.yaml: %+v", f)
	if a.HasNote && a.noteMayBeRestored {
		return "deploy --yes --overwrite-files=data/note"
	}
	if !a.Git {
		return "deploy --yes"
	}
	must(shell(a.ctx, filepath.Join(a.dir, a.name), "git init -q; git add -A; git -c user.name=ci -c user.email=ci@example.org commit -qm change"))
	return fmt.Sprintf("deploy --yes -p %s --from https://%s/git/%[1]s/main.tar.gz --every 24h --trusted=%[3]t", a.name, forgeAddress, a.Storage == bindMount)
}

// deploy deploys a file that works.
func (a *app) deploy(f file) {
	command := a.save(f)
	out := a.run("%s", command).expect(0).out
	// A removed app is deployed with a warning while the node with its files is lost. The user follows that advice.
	if strings.Contains(out, "deploy again when the node is back") {
		a.piccolo("%s", command)
	}
	a.deployed(f)
	a.isRunning()
}

func (a *app) deployed(f file) {
	a.want.file = f
	a.want.secret = a.secret
	a.want.replicas = 1
	a.overridden = false
}

// run types a command that can safely be repeated. Sometimes the operator of another app or of this one tries it first,
// or the user interrupts it and types it again at once.
func (a *app) run(format string, args ...any) result {
	line := fmt.Sprintf(format, args...)
	switch a.random.IntN(8) {
	case 0:
		a.denied(stranger, line)
	case 1, 2:
		if r := a.command(a.name, 0, line); r.code != exitDenied {
			return r
		}
	case 3:
		if r := a.interrupt(line); r.code == 0 {
			return r
		}
	}
	return a.command(admin, 0, line)
}

func (a *app) interrupt(line string) result {
	return a.command(admin, time.Duration(100+a.random.IntN(2500))*time.Millisecond, line)
}

func (a *app) denied(login, line string) {
	r := a.command(login, 0, line)
	if r.code == 0 {
		fail(rightsFollow, "the operator of %s may run `piccolo %s`", login, line)
	}
	r.expect(exitDenied, exitNotFound)
}

// otherBoard returns a random board that does not run the database.
func (a *app) otherBoard() string {
	boards, at := a.site.Boards(), ""
	for _, in := range a.detail().Instances {
		if in.Service == "db" {
			at = cmp.Or(at, in.NodeName)
		}
	}
	i := a.random.IntN(len(boards))
	if boards[i] == at {
		i = (i + 1) % len(boards)
	}
	return boards[i]
}

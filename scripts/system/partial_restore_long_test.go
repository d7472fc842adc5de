//go:build lab && long

package system

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/scripts/lab"
)

// partlyBackedUp has a volume with backups, and a project directory without.
const partlyBackedUp = `
services:
  web:
    image: localhost/web:1
    volumes: ["uploads:/uploads", "./conf:/conf"]
volumes:
  uploads: {x-piccolo: {backup: nas}}
`

// TestHintsWorkAfterAPartialRestore loses the node of several such apps, restores their volumes, and runs the commands
// that Piccolo then suggests.
func TestHintsWorkAfterAPartialRestore(t *testing.T) {
	l := lab.Up(t, 3, lab.Options{Base: "trixie"})
	f := &fleet{cluster: &cluster{Lab: l, t: t}}
	master, spare, lost := l.Board(1), l.Board(2), l.Board(3)
	home := t.TempDir()
	bin, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	runtest.OK(t, err)
	laptop := func(stdin, script string, want expectation) {
		t.Helper()
		f.expectWith(l.Switch(), stdin, want,
			"env", "HOME="+home, "XDG_CONFIG_HOME=", "P="+bin, "sh", "-ec", "cd; "+script)
	}
	lose := func() {
		t.Helper()
		lost.PowerCut()
		f.shows(master, "status", "board3 is lost")
	}
	restore := func(app string) {
		t.Helper()
		// The limit is below the two minutes for which a restore waits for a service that may start.
		f.expect(master, ok("not ready yet"), "timeout", "110", "piccolo", "volume", "restore", app+"/uploads",
			"--node", spare.Name, "--key", dataDir+"/recovery.key", "--yes")
	}
	wantRunning := func(app, settings string) {
		t.Helper()
		f.shows(master, "app show "+app, "Running, revision", "board2 +Healthy")
		f.expect(spare, ok("^"+settings+"\\s*$"), "cat", "/srv/piccolo-apps/"+app+"/conf/settings")
		f.expect(spare, ok("^photo\\s*$"), "cat", uploadsOf(app)+"/photo")
	}

	f.enrol(1)
	t.Cleanup(f.explain)
	master.Exec("mkdir", "/srv/nas")
	f.piccolo(master, ok(), "backup target add nas /srv/nas --node board1")
	f.piccolo(master, ok(), "node drain board1 --yes")
	f.piccolo(master, ok(), "node drain board2 --yes")
	laptop(master.Exec("cat", dataDir+"/admin.token"), "$P login "+master.Address()+" --token-file -", ok())
	laptop(partlyBackedUp, "cat >compose.yaml; mkdir conf; echo deployed >conf/settings", ok())
	for _, app := range []string{"back", "gone", "blank"} {
		laptop("", "$P deploy -p "+app, ok("started on board3"))
		lost.WriteFile(uploadsOf(app)+"/photo", "photo")
		lost.WriteFile("/srv/piccolo-apps/"+app+"/conf/settings", "written")
	}
	f.piccolo(master, ok(), "node resume board2")
	f.piccolo(master, ok(), "backup now")
	lost.Sync()

	// The node is lost, and returns after the restore.
	lose()
	restore("back")
	f.shows(master, "status", "back/web is down: its volume back/conf is on board3, which is lost, "+
		"and its other data is on board2")
	lost.Start()
	f.shows(master, "app show back", "back/web is down: .* run `piccolo volume move back/conf board2`")
	f.piccolo(master, ok("Moved back/conf to board2"), "volume move back/conf board2")
	wantRunning("back", "written")

	// The node never returns.
	lose()
	restore("gone")
	f.shows(master, "app show gone", "run `piccolo node rm board3`")
	f.piccolo(master, ok(), "node rm board3 --yes")
	f.shows(master, "app show gone", "run `piccolo app start gone --empty` to start with only the project's files")
	f.piccolo(master, ok(), "app start gone --empty")
	wantRunning("gone", "deployed")

	// The user creates the directory by hand.
	restore("blank")
	spare.Exec("mkdir", "-p", "/srv/piccolo-apps/blank/conf")
	f.shows(master, "app show blank", "Running, revision")
	laptop("", "$P deploy -p blank", ok("conf/settings"))
	wantRunning("blank", "deployed")
}

func uploadsOf(app string) string {
	return "/var/lib/containers/storage/volumes/piccolo-" + app + "-uploads/_data"
}

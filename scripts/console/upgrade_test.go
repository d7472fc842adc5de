//go:build lab && long

package console

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/scripts/lab"
)

const nextVersion = "v99.0.0"

// heldWatcher delays a node's installation while /run/hold exists.
const heldWatcher = `[Service]
ExecStart=
ExecStart=/bin/sh -c 'while [ -e /run/hold ]; do sleep 0.2; done; exec /var/lib/piccolo-upgrade/watcher upgrade-watch'
`

// waitVersion waits until the table of versions shows that a node runs a version.
func (b *browser) waitVersion(node, version string) {
	b.t.Helper()
	b.waitFor(`[...document.querySelectorAll('tbody tr')].some((row) => row.cells[0].innerText === ` + quote(node) +
		` && row.cells[1].innerText === ` + quote(version) + `)`)
}

// confirm clicks a button, and then the button with the same name in its dialog.
func (b *browser) confirm(name, dialogText string) {
	b.t.Helper()
	b.click(name)
	b.waitInDialog(dialogText)
	b.click(name)
	b.waitNoDialog()
}

func TestUpgradeIsPausedResumedAndUndone(t *testing.T) {
	needsBoards(t)
	program := filepath.Join(t.TempDir(), "piccolo")
	build := exec.Command("go", "build", "-ldflags", "-s -w -X main.version="+nextVersion, "-o", program, "../..")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", nextVersion, err, out)
	}
	c := &cluster{t: t}
	c.startLab(2, 1, lab.Options{Base: "trixie"})
	master, sub := c.lab.Board(1), c.lab.Board(2)
	node, err := c.api.Node(t.Context(), sub.Name)
	c.must(err)
	oldVersion := node.Value.Version
	key := releasetest.NewKey(t)
	releasetest.Write(t, fmt.Sprintf("/proc/%d/root/root/dist", master.InitPID()),
		releasetest.Options{Key: key, Version: nextVersion, Program: program, Time: time.Now()})
	master.Exec("piccolo", "upgrade", "trust", key.Public)
	sub.Exec("mkdir", "-p", "/etc/systemd/system/piccolo-upgrade.service.d")
	sub.WriteFile("/etc/systemd/system/piccolo-upgrade.service.d/hold.conf", heldWatcher)
	b := c.as(auth.RoleAdmin)
	b.open("#/upgrades")
	pauseAtSub := func() {
		sub.Exec("touch", "/run/hold")
		master.Exec("piccolo", "upgrade", "--detach", "--watch", "1s", "--timeout", "5m", "/root/dist")
		b.waitText("The upgrade to "+nextVersion+" is running", "Installing")
		b.lacksControls("Go back")
		b.confirm("Pause", "A node that is upgrading finishes")
		b.waitText("is paused: 0 of 2 nodes are done")
		sub.Exec("rm", "/run/hold")
		b.waitText("is paused: 1 of 2 nodes are done")
		b.waitVersion(sub.Name, nextVersion)
		b.waitVersion(master.Name, oldVersion)
	}
	goBack := func(boards ...*lab.Board) {
		var want []string
		for _, board := range boards {
			want = append(want, fmt.Sprintf("%s: %s to %s", board.Name, nextVersion, oldVersion))
		}
		b.click("Go back")
		b.waitFor(`document.querySelector('dialog ol')?.innerText === ` + quote(strings.Join(want, "\n")))
		b.check("upgrade-back")
		b.click("Go back")
		b.waitText(fmt.Sprintf("The rollback from %s is done: %d of %[2]d nodes", nextVersion, len(boards)))
		for _, board := range boards {
			b.waitVersion(board.Name, oldVersion)
			if got := board.Exec("piccolo", "version"); !strings.Contains(got, oldVersion) {
				t.Errorf("%s has %q, want version %s", board.Name, got, oldVersion)
			}
		}
		b.lacksControls("Go back", "Pause", "Resume")
	}

	pauseAtSub()
	b.check("upgrade-paused")
	goBack(sub)

	// The page stays open while its master restarts with each version.
	pauseAtSub()
	b.confirm("Resume", "The upgrade continues")
	b.waitText("is done: 2 of 2 nodes are done")
	b.waitVersion(master.Name, nextVersion)
	goBack(master, sub)
}

//go:build lab && long

package install

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/scripts/lab"
)

// TestUpgradeOverSSH: the boards of the last release go through the same gate as with `piccolo upgrade`.
func TestUpgradeOverSSH(t *testing.T) {
	l := newLaptop(t, "trixie", "bookworm", "trixie")
	l.startReleasedCluster()
	master := l.Board(1)
	addresses := strings.Fields(l.allLogins())
	master.WriteFile("/root/compose.yaml", "name: shop\nservices:\n  web:\n    image: localhost/web:1\n    deploy: {mode: global}\n")
	master.Exec("piccolo", "deploy", "-f", "/root/compose.yaml")
	each := func(command ...string) (out string) {
		for _, b := range l.Boards() {
			out += b.Exec(command...)
		}
		return out
	}
	containers, versions := each("podman", "ps", "--format", "{{.ID}} {{.StartedAt}}"), each("piccolo", "version")
	upgrade := func(dir string, before ...string) lab.Output {
		ssh := []string{"ssh", "--release", dir, "--key", l.release.Key.Public, "--ssh-config", l.path("ssh_config"), "--watch", "5s", "-o", "json"}
		return l.run(slices.Concat([]string{"upgrade"}, before, ssh, addresses)...)
	}

	var done []provision.Upgraded
	l.decode(upgrade("dist", "--dry-run").Out, &done)
	if now := each("piccolo", "version"); len(done) != 3 || now != versions {
		t.Fatalf("a dry run has planned %+v, and the boards have %s", done, now)
	}

	releasetest.Write(t, l.path("broken"), releasetest.Options{Version: "v98.0.0", Time: time.Now(), Key: l.release.Key, Program: os.Getenv(programVariable), Files: map[string][]byte{
		"piccolo.service": []byte("[Service]\nExecStart=/bin/false\nRestart=always\nRestartSec=500ms\n"),
	}})
	l.contains(upgrade("broken").Err, addresses[1], "the new binary exited; the node rolled back")
	if now := each("piccolo", "version"); now != versions {
		t.Errorf("after a broken release the boards have %s", now)
	}

	l.decode(upgrade("dist").Out, &done)
	if len(done) != 3 || done[0].Name != "board2" || done[1].Name != "board1" {
		t.Errorf("the order was %+v", done)
	}
	l.Eventually(time.Minute, "all nodes are of the new version", func() error {
		if out := master.Exec("piccolo", "node", "ls"); strings.Count(out, l.release.Version) != 3 || strings.Contains(out, "NotReady") {
			return fmt.Errorf("they are:\n%s", out)
		}
		return nil
	})
	if l.decode(upgrade("dist").Out, &done); len(done) > 0 {
		t.Errorf("the same line again upgrades %+v", done)
	}
	l.contains(l.Board(3).Exec("piccolo", "upgrade", "board", "--back", "--watch", "5s"), "This node now runs")
	if now := l.Board(3).Exec("piccolo", "version"); !strings.HasSuffix(versions, now) {
		t.Errorf("board3 went back to %s", now)
	}
	if now := each("podman", "ps", "--format", "{{.ID}} {{.StartedAt}}"); now != containers {
		t.Errorf("containers were\n%sand are\n%s", containers, now)
	}
}

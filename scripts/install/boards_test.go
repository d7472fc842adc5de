//go:build lab && long

package install

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/scripts/lab"
)

// TestBoards runs `make test-boards`: Ctrl-C during the installation and during a fault, refusals, a failure, and a whole run.
func TestBoards(t *testing.T) {
	l := newLaptopWith(t, 8192, "trixie", "trixie", "pios")
	makeBare(l.Board(3))
	l.serveImages()
	ssh, err := exec.LookPath("ssh")
	l.check(err)
	l.write("bin/ssh", fmt.Sprintf("#!/bin/sh\nexec %s -F %s \"$@\"\n", ssh, l.path("ssh_config")))
	l.check(os.Chmod(l.path("bin/ssh"), 0o700))
	source, err := filepath.Abs("../..")
	l.check(err)
	// The variables of another cluster must have no effect.
	env := []string{"env", "-C", source, "PATH=" + l.path("bin") + ":" + os.Getenv("PATH"), "SIGNING_KEY=" + l.path("release.key"), "PICCOLO_SERVER=https://10.77.0.1:1"}
	one, two := l.Board(1), l.Board(2)
	logins := []string{login(one), "root@" + two.Address(), login(l.Board(3)) + ":22"}
	bench := func(logins ...string) *console {
		return l.startLine(slices.Concat(env, strings.Fields("bin/bench boards -release bin/boards -runs 2 -settle 0s -window 3s"), logins))
	}
	two.Containers(1) // not the test's
	before := l.inventory()
	unchanged := func(after string) {
		t.Helper()
		if now := l.inventory(); now != before {
			t.Fatalf("after %s, the boards differ:\n%s", after, cmp.Diff(before, now))
		}
	}

	c := l.startLine(slices.Concat(env, []string{"make", "test-boards", "ARCH=" + runtime.GOARCH, "BOARDS=" + strings.Join(logins, " ")}))
	c.answer("Continue? [y/N]", "y", false)
	c.until("join as a master")
	c.interrupt()
	unchanged("Ctrl-C in the installer")

	c = bench(logins...)
	c.answer("Continue? [y/N]", "", false)
	c.exits(1)
	unchanged("no consent")
	for _, r := range []struct{ spoil, fix, want string }{
		{"echo {} >/var/lib/piccolo/node.json", "rm /var/lib/piccolo/node.json", "it is in a cluster"},
		{"mkdir /var/lib/piccolo/disks", "rmdir /var/lib/piccolo/disks", "data in /var/lib/piccolo"},
		{"podman volume create --label io.piccolo.cluster=old shop_db", "podman volume rm shop_db", "data in Podman: shop_db"},
		{"mv /etc/sudoers.d/pi /root", "mv /root/pi /etc/sudoers.d", "without a prompt"},
	} {
		one.Exec("sh", "-ec", r.spoil)
		c = bench(logins...)
		c.exits(1)
		l.contains(c.screen, r.want, "nothing was changed")
		one.Exec("sh", "-ec", r.fix)
	}
	c = bench(logins[0], logins[1], login(two))
	c.answer("Continue? [y/N]", "y", false)
	c.exits(1)
	l.contains(c.screen, "another test is using it")
	unchanged("the refusals")

	two.Exec("sh", "-c", `printf '#!/bin/sh\n/bin/date -d "-3 days" "$@"\n' >/usr/local/sbin/date; chmod +x /usr/local/sbin/date`)
	c = bench(logins...)
	c.answer("Continue? [y/N]", "y", false)
	c.exits(1)
	l.contains(c.screen, "pi1 is Ready", "not measured: install and the later steps", "clock is 3 days behind")
	two.Exec("rm", "/usr/local/sbin/date")
	unchanged("a failure")

	c = bench(logins...)
	c.answer("Continue? [y/N]", "y", false)
	for _, step := range []string{"bench: deploy", "bench: back up", "bench: failover", "bench: commits", "bench: cleaning up"} {
		c.until(step)
	}
	c.exits(0)
	l.contains(c.screen[c.seen:], "tutorial: back up and restore", "idle: CPU", "kill -9 → NotReady", "network cut → NotReady",
		"the row is read again", "pgbench", "initdb", "1,000 small files", "pi3: ", "Debian GNU/Linux 13", "podman version")
	for _, secret := range []string{"pic1.", "pica.", "AGE-SECRET"} {
		if strings.Contains(c.screen, secret) {
			t.Errorf("%q is on the screen", secret)
		}
	}
	unchanged("a whole run")

	c = bench(logins...)
	c.answer("Continue? [y/N]", "y", false)
	c.until("bench: failover")
	l.Eventually(3*time.Minute, "a board is cut off", func() error {
		for _, b := range l.Boards() {
			if b.Do("nft", "list", "table", "inet", "piccolo-test").Code == 0 {
				return nil
			}
		}
		return errors.New("none is")
	})
	c.interrupt()
	unchanged("Ctrl-C in a failover")
}

// TestBoardsFaultExpires checks that a board that was cut off returns without another command.
func TestBoardsFaultExpires(t *testing.T) {
	script, err := os.ReadFile("../bench/boards.sh")
	l := lab.Up(t, 1, lab.Options{Base: "trixie-ssh"})
	if err != nil {
		t.Fatal(err)
	}
	b := l.Board(1)
	b.WriteFile("/root/boards.sh", string(script))
	b.Exec("sh", "-ec", `sh /root/boards.sh claim "$(cat /root/boards.sh)"; sh /root/boards.sh cut_off 10 22`)
	// curl exits with 28 after a timeout, and with 7 if the board refuses the connection.
	connect := func() int {
		return l.Switch().Do("curl", "--noproxy", "*", "-m", "1", "http://"+b.Address()+":81").Code
	}
	if code := connect(); code != 28 {
		t.Fatalf("the board is not cut off: curl exited with %d, want 28", code)
	}
	l.Eventually(time.Minute, "the board answers", func() error {
		if code := connect(); code != 7 {
			return fmt.Errorf("curl exited with %d", code)
		}
		return nil
	})
	b.Exec("sh", "-ec", "sh /srv/piccolo-test/test.sh clean; test ! -e /srv/piccolo-test; ! nft list tables | grep piccolo")
}

// interrupt presses Ctrl-C, and again during the cleanup.
func (c *console) interrupt() {
	c.t.Helper()
	for _, next := range []string{"cleaning up", "interrupted"} {
		_, err := c.keys.WriteString("\x03")
		c.check(err)
		c.until(next)
	}
	c.until("")
	c.t.Log(c.screen)
}

// inventory lists what a test could leave on the boards, or take from them.
func (l *laptop) inventory() (list string) {
	for _, b := range l.Boards() {
		list += b.Name + "\n" + b.Exec("sh", "-c", `find /etc /root /srv /usr/local /usr/share/containers /var/lib /var/log /var/tmp -path '*piccolo*' ! -path '/var/log/journal/*' | sort
			podman ps -a --format '{{.Names}} {{.State}}'; podman images -aq | sort; podman volume ls -q; podman network ls -q | grep -vx podman
			nft list ruleset | grep -i piccolo; ip -o link | grep -o 'piccolo[^:]*'; findmnt -nlo target | grep piccolo; ps -eo args | grep '[p]iccolo '; true`)
	}
	return list
}

//go:build lab

package release

import (
	"fmt"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/scripts/lab"
)

// maxExposure bounds `systemd-analyze security`, from 0 (safe) to 10. What
// is left is that the service is root, talks to the network, reads /proc and
// /sys, sees which devices there are and the directories that apps mount, gives
// secrets to their users, may end a container, answers on ports 80 and 443 and asks
// the kernel whether its clock is kept right, which it is for.
const maxExposure = 3.5

// installedCluster returns a master and a sub with Debian 12, installed from the tarball and run by systemd.
func installedCluster(t *testing.T, tarball string) *cluster {
	c := &cluster{t: t, Lab: lab.Up(t, 2, lab.Options{Base: "bookworm", DataMB: 2048})}
	c.master = c.Board(1)
	for _, b := range c.Boards() {
		c.install(b, tarball)
		if state := property(b, "ActiveState"); state != "inactive" {
			t.Errorf("after the installation the service on %s is %s", b.Name, state)
		}
	}
	c.initAndJoin()
	return c
}

// testSystemd checks the service's sandbox, and that nodes and apps come back after a crash or a reboot.
func (r *releases) testSystemd(t *testing.T) {
	c := installedCluster(t, r.tarball(t, runtime.GOARCH))
	c.exposure()
	c.clock()
	c.deployed()
	c.checked()
	c.killed()
	c.stopped()
	c.rebooted()
	c.equipped()
}

var readyAfter = regexp.MustCompile(`(?m)^Ready after ([0-9.]+) s\.$`)

func (c *cluster) initAndJoin() {
	c.t.Helper()
	out := c.master.Exec("piccolo", "init")
	took := readyAfter.FindStringSubmatch(out)
	if took == nil {
		c.t.Fatalf("piccolo init does not say how long it took: %s", out)
	}
	c.t.Logf("piccolo init: %s", took[0])
	b := c.Board(2)
	c.join(b)
	b.PowerCut() // who has joined a board on the desk unplugs it, and puts it in its place
	cut := time.Now()
	b.Start()
	c.ready(b, cut, time.Minute)
	for _, b := range c.Boards() {
		if enabled, state := property(b, "UnitFileState"), property(b, "ActiveState"); enabled != "enabled" || state != "active" {
			c.t.Errorf("piccolo.service on %s is %s and %s", b.Name, enabled, state)
		}
	}
}

func (c *cluster) join(b *lab.Board) {
	c.t.Helper()
	out := b.Exec(c.joinLine()...)
	took := readyAfter.FindStringSubmatch(out)
	if took == nil {
		c.t.Fatalf("piccolo join on %s does not say how long it took: %s", b.Name, out)
	}
	c.t.Logf("piccolo join on %s: %s", b.Name, took[0])
	c.ready(b, time.Time{}, 5*time.Second)
}

// exposure holds the unit's hardening.
func (c *cluster) exposure() {
	c.t.Helper()
	out := c.master.Exec("systemd-analyze", "security", "--no-pager", "piccolo.service")
	m := regexp.MustCompile(`Overall exposure level for piccolo.service: ([0-9.]+)`).FindStringSubmatch(out)
	if m == nil {
		c.t.Fatalf("systemd-analyze security printed %s", out)
	}
	level, err := strconv.ParseFloat(m[1], 64)
	if err != nil || level > maxExposure {
		c.t.Errorf("exposure level %s (%v), at most %.1f is allowed: %s", m[1], err, maxExposure, out)
	}
	c.t.Logf("systemd-analyze security: exposure level %s", m[1])
}

// clock: the daemon may ask whether a time server keeps the clock right. A command that
// runs before it, in its sandbox, asks in its place: its answer depends on the machine.
func (c *cluster) clock() {
	c.t.Helper()
	const dropIn = "/run/systemd/system/piccolo.service.d/clock.conf"
	b := c.Board(2)
	b.WriteFile("/srv/adjtimex.pl", fmt.Sprintf(`$state = "\0" x 512; syscall(%d, $state) >= 0 or die "adjtimex: $!\n"`, unix.SYS_ADJTIMEX))
	b.Exec("mkdir", "-p", filepath.Dir(dropIn))
	b.WriteFile(dropIn, "[Service]\nExecStartPre=/usr/bin/perl /srv/adjtimex.pl\n")
	b.Exec("systemctl", "daemon-reload")
	if _, err := b.TryExec(c.t.Context(), "systemctl", "restart", "piccolo"); err != nil {
		c.t.Errorf("restart the service: %v: %s", err, b.Exec("journalctl", "--no-pager", "--namespace", "+piccolo", "-u", "piccolo", "-n", "5"))
	}
	b.Exec("rm", dropIn)
	b.Exec("systemctl", "daemon-reload")
	at := time.Now()
	b.Exec("systemctl", "restart", "piccolo")
	c.ready(b, at, 10*time.Second)
}

// equipment is an app that needs of a board what the daemon has to give it: files for a
// user of its own, a directory that only its owner may enter, and one that is not there.
const equipment = `
name: equipment
services:
  web:
    image: localhost/web:1
    user: "1000"
    secrets: [{source: key, uid: "1000", gid: "1000", mode: 0400}]
    configs: [{source: conf, target: /etc/web.conf}]
    volumes: ["/home/pi/www:/www", "/srv/not/there:/made"]
    x-piccolo: {pin: board2}
secrets: {key: {file: /root/key}}
configs: {conf: {content: "a config"}}
`

// deployed: an app gets all that it asks for through the service's sandbox.
func (c *cluster) deployed() {
	c.t.Helper()
	b := c.Board(2)
	b.Containers(0)
	b.Exec("install", "-d", "-m", "700", "-o", "1000", "/home/pi", "/home/pi/www")
	b.WriteFile("/home/pi/www/index", "a page")
	c.master.WriteFile("/root/key", "a secret")
	c.master.WriteFile("/root/equipment.yaml", equipment)
	c.master.Exec("piccolo", "deploy", "-f", "/root/equipment.yaml")
	c.equipped()
}

// equipped waits until the app runs with what it asked for.
func (c *cluster) equipped() {
	c.t.Helper()
	const look = `cd /proc/$(podman inspect --format '{{.State.Pid}}' $(podman ps -q --filter name=equipment-web))/root
stat -c %u:%g:%a run/secrets/key
for file in run/secrets/key etc/web.conf www/index; do cat $file; echo; done
ls -d made`
	const want = "1000:1000:400\na secret\na config\na page\nmade\n"
	c.Eventually(30*time.Second, "the app has its secret, its config and its directories", func() error {
		got, err := c.Board(2).TryExec(c.t.Context(), "sh", "-ec", look)
		if err == nil && got != want {
			err = fmt.Errorf("it has %q, want %q", got, want)
		}
		return err
	})
}

// checked: health checks get through the service's sandbox, with the container's own rights; one that hangs is killed; and
// Podman, which would write to the card for each one, is not asked.
func (c *cluster) checked() {
	c.t.Helper()
	b := c.Board(2)
	c.master.WriteFile("/root/checked.yaml", `
name: checked
services:
  well:
    {image: "localhost/web:1", user: "1000", pid: host, read_only: true, cap_drop: [ALL], healthcheck: {interval: 1s}, x-piccolo: {pin: board2}}
  hangs:
    image: localhost/web:1
    healthcheck: {test: [CMD, /app, worker, -every, 1h], interval: 1s, timeout: 1s, retries: 1000}
    x-piccolo: {pin: board2}
`)
	c.master.Exec("sh", "-c", "timeout 10 piccolo deploy -f /root/checked.yaml || true") // it never becomes healthy as a whole
	c.Eventually(30*time.Second, "the app is checked", func() error {
		out := c.master.Exec("piccolo", "app", "show", "checked")
		if !regexp.MustCompile(`(?m)^well .* Healthy `).MatchString(out) || !regexp.MustCompile(`(?m)^hangs .* Running `).MatchString(out) {
			return fmt.Errorf("it is %s", out)
		}
		return nil
	})
	first := ""
	c.Eventually(10*time.Second, "a check that hangs gives way to the next one", func() error {
		now := strings.TrimSpace(b.Exec("sh", "-c", "pgrep -fx '/app worker -every 1h' || true"))
		if first == "" {
			first = now
		}
		if now == "" || now == first || strings.Contains(now, "\n") {
			return fmt.Errorf("it was process %q, now there is %q", first, now)
		}
		return nil
	})
	if asked := b.Exec("sh", "-c", "journalctl --no-pager -u podman.service | grep -c /exec || true"); strings.TrimSpace(asked) != "0" {
		c.t.Errorf("Podman was asked for %s commands in containers", asked)
	}
	c.master.Exec("piccolo", "app", "rm", "checked")
}

// killed checks that systemd restarts a daemon that dies.
func (c *cluster) killed() {
	c.t.Helper()
	b := c.Board(2)
	at := time.Now()
	b.Kill(lab.Piccolo)
	c.lost(b, 10*time.Second)
	c.t.Logf("kill -9: Ready again after %v", c.ready(b, at, 30*time.Second).StatusSince.Sub(at).Round(time.Millisecond))
}

// hung checks that systemd's watchdog kills a daemon whose loops are stuck.
func (c *cluster) hung() {
	c.t.Helper()
	b := c.Board(2)
	at := time.Now()
	b.Freeze(lab.Piccolo)
	c.t.Logf("SIGSTOP: NotReady after %v", c.lost(b, 10*time.Second).StatusSince.Sub(at).Round(time.Millisecond))
	c.t.Logf("SIGSTOP: Ready again after %v", c.ready(b, at, 60*time.Second).StatusSince.Sub(at).Round(time.Millisecond))
	expect(c.t, "journal", b.Exec("journalctl", "--no-pager", "--namespace", "+piccolo", "-u", "piccolo"), "Watchdog timeout")
}

// stopped checks that containers keep running without the service, and are not started elsewhere while it restarts.
func (c *cluster) stopped() {
	c.t.Helper()
	b := c.Board(2)
	b.Containers(1)
	c.runs(b, "web")
	pid := func() string {
		return b.Exec("podman", "inspect", "--format", "{{.State.Running}} {{.State.Pid}}", "web")
	}
	c.master.Containers(0)
	c.master.WriteFile("/root/pair.yaml", `
name: pair
services:
  worker: {image: "localhost/worker:1", deploy: {replicas: 2}}
`)
	expect(c.t, "deploy", c.master.Exec("piccolo", "deploy", "-f", "/root/pair.yaml"), "2 of 2 instances are ready")
	copies := func() string {
		return c.master.Exec("podman", "ps", "--quiet", "--filter", "label=io.piccolo.app=pair")
	}
	before, one := pid(), copies()
	b.Exec("systemctl", "stop", "piccolo")
	c.lost(b, 10*time.Second)
	b.Exec("sleep", "4") // a board that is lost for one second is replaced
	if now := copies(); now != one || strings.Count(one, "\n") != 1 {
		c.t.Errorf("the master ran %q, and runs %q while the service of %s is stopped", one, now, b.Name)
	}
	if after := pid(); !strings.HasPrefix(before, "true ") || after != before {
		c.t.Errorf("container before the stop %q, after it %q", before, after)
	}
	at := time.Now()
	b.Exec("systemctl", "start", "piccolo")
	c.ready(b, at, 10*time.Second)
	if after := pid(); after != before {
		c.t.Errorf("container before the stop %q, after the start %q", before, after)
	}
	c.runs(b, "web")
	c.master.Exec("piccolo", "app", "rm", "pair")
}

// newer checks that the service exits with a message on the data of a newer release, and is not restarted.
func (c *cluster) newer() {
	c.t.Helper()
	b := c.Board(2)
	const file = "/var/lib/piccolo/node.json"
	out := b.Exec("sh", "-c", `sed -i 's/"version": 1/"version": 3/' `+file+`; systemctl restart piccolo 2>&1; journalctl --no-pager --namespace +piccolo -u piccolo -n 6`)
	expect(c.t, "journal", out, "written by a newer piccolo: install that release")
	if state := property(b, "ActiveState"); state != "failed" {
		c.t.Errorf("the service is %s on the data of a newer release, want failed", state)
	}
	at := time.Now()
	b.Exec("sh", "-c", `sed -i 's/"version": 3/"version": 1/' `+file+`; systemctl restart piccolo`)
	c.ready(b, at, 10*time.Second)
}

// replaced: a board on which only the program was replaced gets the settings of podman.service, too.
func (c *cluster) replaced() {
	c.t.Helper()
	b := c.Board(2)
	const file = "/etc/systemd/system/podman.service.d/10-piccolo.conf"
	before, at := b.Exec("cat", file), time.Now()
	b.Exec("sh", "-c", "rm "+file+"; systemctl restart piccolo")
	c.ready(b, at, 20*time.Second)
	c.Eventually(10*time.Second, "the settings of podman.service are back", func() error {
		if after, err := b.TryExec(c.t.Context(), "cat", file); err != nil || after != before {
			return fmt.Errorf("there is %q, %w", after, err)
		}
		return nil
	})
}

// unmounted checks that a board starts nothing while its containers' disk is missing, and resumes by itself.
func (c *cluster) unmounted() {
	c.t.Helper()
	b := c.Board(2)
	b.Exec("sh", "-c", "echo /srv/disk /var/lib/containers/storage none bind,noauto,nofail >>/etc/fstab; systemctl restart piccolo")
	c.Eventually(20*time.Second, "the disk of Podman's storage is missed", func() error {
		if out := c.master.Exec("piccolo", "status"); !strings.Contains(out, "/var/lib/containers/storage is not mounted") {
			return fmt.Errorf("status is %s", out)
		}
		return nil
	})
	at := time.Now()
	b.Exec("sed", "-i", "/srv.disk/d", "/etc/fstab")
	c.ready(b, at, 20*time.Second)
}

// rebooted: every board comes back by itself.
func (c *cluster) rebooted() {
	c.t.Helper()
	for _, b := range []*lab.Board{c.Board(2), c.master} {
		b.Stop()
		at := time.Now()
		b.Start()
		c.ready(b, at, 60*time.Second)
		c.t.Logf("boot of %s: Ready after %v", b.Name, time.Since(at).Round(time.Millisecond))
	}
	c.ready(c.Board(2), time.Now(), 30*time.Second)
}

// trixie: a newer Debian with Podman 5.4 in the same cluster.
func (c *cluster) trixie(tarball string) {
	c.t.Helper()
	b := c.Add(lab.Options{Base: "trixie", DataMB: 2048})
	c.install(b, tarball)
	c.join(b)
	expect(c.t, "Podman", b.Exec("podman", "--version"), " 5.")
	c.Eventually(30*time.Second, "Podman's service sleeps while nothing changes", func() error {
		state := b.Exec("systemctl", "show", "--value", "--property", "ActiveState", "podman.service")
		if strings.TrimSpace(state) != "inactive" {
			return fmt.Errorf("it is %s", state)
		}
		return nil
	})
	b.Containers(2)
	c.runs(b, "web")
	c.runs(b, "sensor")
}

// uninstalled checks that the program is removed, the identity stays until it is purged, and a reinstall restores the
// same node.
func (c *cluster) uninstalled(tarball string) {
	c.t.Helper()
	b := c.Board(2)
	before, err := c.node(b)
	if err != nil {
		c.t.Fatal(err)
	}
	b.Exec("podman", "start", "web")
	remove := func(args ...string) string {
		return b.Exec(append([]string{"sh", "/usr/local/share/piccolo/install.sh", "--uninstall"}, args...)...)
	}
	// This disk step outlives the daemon, because it waits for the lock that flock holds.
	const step = "piccolo-disk-unmount-1.service"
	b.Exec("mkdir", "-p", "/run/piccolo-volumes")
	b.Exec("systemd-run", "--unit", step, "flock", "/run/piccolo-volumes/dw6uynssgi5v.lock",
		"/usr/local/bin/piccolo", "disk-step", `{"do":"unmount","id":"dw6uynssgi5v"}`)
	b.Exec("systemctl", "is-active", step)
	expect(c.t, "uninstall", remove(), "kept the node's identity and data in /var/lib/piccolo")
	if b.Do("systemctl", "is-active", step).Code == 0 {
		c.t.Errorf("%s still runs after the removal", step)
	}
	for _, path := range []string{"/usr/local/bin/piccolo", "/etc/systemd/system/piccolo.service", "/usr/local/share/piccolo"} {
		if _, err := b.TryExec(c.t.Context(), "test", "-e", path); err == nil {
			c.t.Errorf("%s is there after the removal", path)
		}
	}
	if state := property(b, "LoadState"); state != "not-found" {
		c.t.Errorf("the unit is %s after the removal", state)
	}
	expect(c.t, "container after the removal", b.Exec("podman", "inspect", "--format", "{{.State.Running}}", "web"), "true")

	c.install(b, tarball)
	at := time.Now()
	b.Exec(c.joinLine()...)
	if after := c.ready(b, at, 10*time.Second); after.ID != before.ID {
		c.t.Errorf("it was node %s and is %s", before.ID, after.ID)
	}

	remove("--purge")
	if left := b.Exec("sh", "-c", "ls -A /var/lib/piccolo /etc/piccolo 2>/dev/null || true"); strings.Contains(left, "node") {
		c.t.Errorf("after the purge there is %s", left)
	}
}

//go:build lab && long

package install

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// written is the bytes that both disks of a board have got, once all is synced.
func (l *laptop) written(b *lab.Board) int64 {
	out := b.Exec("sh", "-c", `sync -f /.lab/system /.lab/data; for disk in system data; do cat /sys/block/$(basename $(findmnt -no SOURCE /.lab/$disk))/stat; done`)
	var sum int64
	for line := range strings.Lines(out) {
		sectors, err := strconv.ParseInt(strings.Fields(line)[6], 10, 64)
		l.check(err)
		sum += sectors * 512
	}
	return sum
}

func (l *laptop) nodes() map[string]topology.Node {
	var list []topology.Node
	l.decode(l.Switch().Exec(l.line("node", "ls", "-o", "json")...), &list)
	nodes := map[string]topology.Node{}
	for _, n := range list {
		nodes[n.Name] = n
	}
	return nodes
}

// deploy runs a web page, and returns the time at which it began: after the boards have got the image, in place of a registry.
func (l *laptop) deploy() time.Time {
	for _, b := range l.Boards() {
		b.Containers(0)
	}
	l.write("compose.yaml", "name: shop\nservices:\n  web:\n    image: localhost/web:1\n    ports: ['80:8080']\n")
	began := time.Now()
	l.must("deploy")
	return began
}

// stalled waits until a hook of the test holds a step up.
func (l *laptop) stalled(b *lab.Board) {
	flag := fmt.Sprintf("/proc/%d/root/run/stalled", b.InitPID())
	l.Eventually(5*time.Minute, "the step is half done", func() error {
		_, err := os.Stat(flag)
		return err
	})
}

// TestFromBareBoardsToAPage also measures what that takes.
func TestFromBareBoardsToAPage(t *testing.T) {
	for _, base := range []string{"bookworm", "trixie"} {
		t.Run(base, func(t *testing.T) {
			l := newLaptop(t, base, base, base, base)
			boards, later := l.Boards()[:3], l.Board(4)
			line, before, written := []string{"install"}, []string{}, []int64{}
			for _, b := range boards {
				makeBare(b)
				line, before, written = append(line, login(b)), append(before, fingerprint(b)), append(written, l.written(b))
			}
			l.contains(l.must(append(line, "--dry-run")...).Out, "would install podman, crun", "would create the cluster", "would join as a sub")
			for i, b := range boards {
				if fingerprint(b) != before[i] {
					t.Errorf("the dry run has changed %s", b.Name)
				}
			}

			const othersKey = ".config/piccolo/recovery-piccolo.key"
			l.write(othersKey, "another cluster's")
			began := time.Now()
			l.contains(l.must(line...).Out, "Logged in to cluster piccolo", "recovery-piccolo-2.key")
			installed := time.Since(began)
			for i, b := range boards {
				t.Logf("measured: %s wrote %d MB", b.Name, (l.written(b)-written[i])/1e6)
			}
			began = l.deploy()
			l.contains(l.Switch().Exec("curl", "-fsS", "--noproxy", "*", "--retry", "10", "--retry-all-errors", "http://"+boards[2].Address()+"/healthz"), "ok")
			t.Logf("measured: install %.1f s, deploy and first page %.1f s", installed.Seconds(), time.Since(began).Seconds())

			if l.read(othersKey) != "another cluster's" || boards[0].Do("test", "-e", "/var/lib/piccolo/recovery.key").Code == 0 {
				t.Error("another key was replaced, or the key is still on the board")
			}
			l.must("backup", "save", "backup")
			l.must("backup", "verify", "backup", "--key", ".config/piccolo/recovery-piccolo-2.key")

			contexts, first := l.read(".config/piccolo/config.yaml"), fingerprint(boards[0])
			for _, b := range l.expect(line, "ready master", "ready sub", "ready sub").Boards {
				if len(b.Steps) > 0 {
					t.Errorf("the second run on %s: %v", b.Address, b.Steps)
				}
			}
			if l.read(".config/piccolo/config.yaml") != contexts || fingerprint(boards[0]) != first {
				t.Error("the second run has changed the login or the master")
			}

			l.expect([]string{"node", "add", "board2=" + login(later)}, "refused: a node named board2 already exists")
			start := l.written(later)
			add := []string{"node", "add", "--label", "room=attic", "attic=" + login(later)}
			l.expect(add, "ready sub")
			t.Logf("measured: a board that has Podman wrote %d MB", (l.written(later)-start)/1e6)
			l.expect(add, "ready sub")
			if nodes := l.nodes(); len(nodes) != 4 || nodes["attic"].Labels["room"] != "attic" {
				t.Errorf("nodes: %v", nodes)
			}
			later.Exec("piccolo", "leave", "--yes")
			l.expect(append(add, "--role", "master"), "ready master")
		})
	}
}

// TestPromptsAtATerminal: a key with a passphrase, a new host key, a password for ssh and for sudo, a jump host, root, a reboot.
func TestPromptsAtATerminal(t *testing.T) {
	l := newLaptop(t, "bookworm", "trixie", "trixie", "bookworm")
	one, two, three, four := l.Board(1), l.Board(2), l.Board(3), l.Board(4)
	for _, b := range []*lab.Board{one, two, three} {
		b.Exec("rm", "/etc/sudoers.d/pi")
	}
	three.Exec("sh", "-c", "printf 'pi:other-secret\n' | chpasswd; rm /home/pi/.ssh/authorized_keys")
	l.makeRaspberry(one)
	l.makeRaspberry(two)
	two.Exec("nft", "add table inet lab; add chain inet lab in { type filter hook input priority 0; }; add rule inet lab in ip saddr 10.77.0.1 drop")
	l.Switch().Exec("ssh-keygen", "-R", three.Address(), "-f", l.path("known_hosts"))
	l.sshConfig(fmt.Sprintf("Host %s\n IdentityFile %s\nHost hidden\n HostName %s\n User pi\n ProxyJump root@%s\n RequestTTY force\nHost * !%[1]s\n IdentityFile %[5]s",
		one.Address(), l.path("locked"), two.Address(), four.Address(), l.path("plain")))
	l.write("boards.yaml", fmt.Sprintf("\ufeffboards:\r\n- address: root@%s:22\r\n  role: sub\r\n- address: %s\r\n  name: kitchen\r\n  labels: {floor: 1}\r\n- hidden\r\n- %s\r\n",
		four.Address(), login(one), login(three)))

	c := l.start("install", "-f", "boards.yaml", "--masters", "3", "--cluster", "farm", "--network", "10.9.0.0/16")
	c.answer("Enter passphrase", passphrase, true)
	c.answer("Password for sudo on "+login(one), "wrong", true)
	c.answer("Password for sudo on "+login(one), password, true)
	c.answer("continue connecting (yes/no/[fingerprint])? ", "yes", false)
	c.answer("'s password:", "other-secret", true)
	c.answer("Password for sudo on "+login(three), "other-secret", true)
	c.answer("Enter passphrase", passphrase, true) // after the reboot
	c.exits(0)
	if strings.Count(c.screen, "  reboot") != 2 {
		t.Error("not just the two Raspberry Pis were rebooted")
	}
	l.contains(one.Exec("cat", "/boot/firmware/cmdline.txt"), "rootwait cgroup_enable=memory")
	l.deploy() // the network is made for the first app
	l.Eventually(time.Minute, "the cluster's network is up, in the range that was asked for", func() error {
		_, err := one.TryExec(t.Context(), "sh", "-c", "ip address | grep -F 'inet 10.9.'")
		return err
	})
	l.Eventually(time.Minute, "three masters vote", func() error {
		n := l.nodes()
		if n["kitchen"].Seat != topology.SeatVoter || n["board2"].Seat != topology.SeatVoter || n["board3"].Seat != topology.SeatVoter ||
			n["board4"].Role != topology.RoleSub || n["kitchen"].Labels["floor"] != "1" {
			return fmt.Errorf("%v", n)
		}
		return nil
	})
	logs := c.screen
	for _, b := range l.Boards() {
		logs += b.Exec("journalctl", "--namespace", "*", "-o", "verbose")
	}
	l.contains(logs, "COMMAND=/usr/bin/sh") // sudo logs each command line
	for _, secret := range []string{"s3cret", "other-secret", passphrase, "pic1.", "pica.", "AGE-SECRET"} {
		if strings.Contains(logs, secret) {
			t.Errorf("%q is on the screen or in a journal", secret)
		}
	}
}

// Each refusal is reported and leaves the board unchanged. The suitable board beside it becomes a node.
func TestUnfitBoardIsRefused(t *testing.T) {
	l := newLaptop(t, "trixie", "bookworm", "trixie")
	good, bad, twin := l.Board(1), l.Board(2), l.Board(3)
	line := []string{"install", login(good), login(bad)}
	refused := func(b *lab.Board, line []string, want ...string) {
		t.Helper()
		before := fingerprint(b)
		l.expect(line, want...)
		if fingerprint(b) != before {
			t.Errorf("%s was changed: %v", b.Name, want)
		}
	}

	if o := l.run(append(line, "--key", releasetest.NewKey(t).Public)...); o.Code == 0 || !strings.Contains(o.Err, "untrusted key") || strings.Contains(o.Err, "log in") {
		t.Error("a release with another key was not refused at once")
	}
	cut := releasetest.Write(t, l.path("cut"), l.release)
	for _, tarball := range cut.Manifest.Tarballs {
		l.check(os.Truncate(l.path("cut/"+tarball.File), tarball.Size/2))
	}
	refused(good, append(line, "--release", "cut"), "refused: truncated", "refused: truncated")

	fake := func(program, body string) string {
		return fmt.Sprintf(`printf '#!/bin/sh\n%%s\n' '%s' >/usr/local/sbin/%s; chmod +x /usr/local/sbin/%[2]s; `, body, program)
	}
	const unfake = "rm /usr/local/sbin/*"
	for _, c := range []struct{ spoil, fix, want string }{
		{"mv /usr/bin/sudo /root", "mv /root/sudo /usr/bin", "has no sudo"},
		{"mv /etc/sudoers.d/pi /root", "mv /root/pi /etc/sudoers.d", "sudo requires a password"},
		{"mv /home/pi/.ssh /root/keys", "mv /root/keys /home/pi/.ssh", "login was refused"},
		{"systemctl stop ssh", "systemctl start ssh", "Connection refused"},
		{"cd /etc/ssh; cp -p ssh_host_ed25519_key* /root; rm ssh_host_*; ssh-keygen -q -t ed25519 -N '' -f ssh_host_ed25519_key; systemctl restart ssh",
			"mv /root/ssh_host_* /etc/ssh; systemctl restart ssh", "host key has changed"},
		{fake("uname", `[ "$1" = -m ] && echo aarch64 || /bin/uname "$@"`) + fake("getconf", "echo 32"), unfake, "armv7 tarball (it runs a 32-bit system on a 64-bit kernel)"},
		{fake("date", `/bin/date -d "-3 days" "$@"`), unfake, "clock is 3 days behind"},
		{"fallocate -l $(($(df --output=avail -B1 /.lab/system | tail -1) - 100000000)) /.lab/system/fill", "rm /.lab/system/fill", "not enough disk space"},
		{"mkdir /var/lib/piccolo/etcd", "rmdir /var/lib/piccolo/etcd", "data from an earlier cluster"},
	} {
		bad.Exec("sh", "-ec", c.spoil)
		refused(bad, line, "ready master", "refused: "+c.want)
		bad.Exec("sh", "-ec", c.fix)
	}

	l.write("password", password+"\r\n")
	l.write("wrong", "wrong\n")
	bad.Exec("rm", "/etc/sudoers.d/pi")
	refused(bad, append(line, "--sudo-password-file", "wrong"), "ready master", "refused: sudo rejected the password")
	line = slices.Clip(append(line, "--sudo-password-file", "password"))
	bad.Exec("gpasswd", "-d", "pi", "sudo")
	refused(bad, line, "ready master", "refused: is not allowed to use sudo")
	bad.Exec("gpasswd", "-a", "pi", "sudo")

	bad.Exec("hostname", "raspberrypi")
	twin.Exec("hostname", "raspberrypi")
	refused(bad, append(line, login(twin)), "ready master", "refused: the name raspberrypi is also used", "refused: the name raspberrypi is also used")
	l.expect(append(line, "root@"+bad.Address()), "ready master", "ready sub", "refused: the same board")

	old := l.release
	old.Version, old.Time = "v0.0.0", old.Time.Add(-time.Hour)
	releasetest.Write(t, l.path("old"), old)
	refused(twin, append(line, "third="+login(twin), "--release", "old"), "refused: is older", "refused: is older", "refused: no master of cluster")

	l.expect([]string{"install", "third=" + login(twin), "--cluster", "other"}, "ready master")
	refused(twin, append(line, login(twin)), "ready master", "ready sub", "refused: belongs to another cluster")
	l.contains(l.must("context", "ls").Out, "other", "piccolo")
}

// The same command resumes after a failed master, Ctrl-C, and a power cut during apt.
func TestInstallResumes(t *testing.T) {
	l := newLaptop(t, "trixie", "bookworm", "trixie")
	one, two, three := l.Board(1), l.Board(2), l.Board(3)
	line := []string{"install", login(one), login(two), login(three)}
	makeBare(one)

	one.Exec("mv", "/srv/debs", "/srv/away")
	three.Exec("systemctl", "stop", "ssh")
	l.expect(line, "failed: install packages", "ready master", "refused")
	one.Exec("sh", "-c", "mv /srv/away /srv/debs; sync")
	three.Exec("systemctl", "start", "ssh")

	// dpkg stops for good when it has unpacked the packages, and not yet configured them.
	one.WriteFile("/etc/dpkg/dpkg.cfg.d/stall", `pre-invoke=if [ $DPKG_HOOK_ACTION = configure ] && [ -e /run/stall ]; then sync; touch /run/stalled; sleep 600; fi`+"\n")
	one.Exec("touch", "/run/stall")
	c := l.start(line...)
	c.until("copy and install")
	l.stalled(one)
	_, err := c.keys.WriteString("\x03")
	l.check(err)
	c.exits(130)
	one.PowerCut()
	_, _ = l.Run(t.Context(), nil, "start", one.Name) // fails, because it waits for Podman
	two.Exec("systemctl", "stop", "piccolo")
	l.expect(line, "ready sub", "ready master", "ready sub")
	if audit := one.Exec("dpkg", "--audit"); audit != "" {
		t.Error(audit)
	}
}

// TestPowerCutInAStep: a run outlasts a board that loses power in the middle of a step.
func TestPowerCutInAStep(t *testing.T) {
	l := newLaptop(t, "bookworm")
	b := l.Board(1)
	// install.sh has put the program in place, and not synced it.
	b.WriteFile("/usr/local/sbin/sync", "#!/bin/sh\nif [ $# = 0 ] && [ -e /run/stall ]; then touch /run/stalled; sleep 600; fi\nexec /bin/sync \"$@\"\n")
	b.Exec("sh", "-c", "chmod +x /usr/local/sbin/sync; /bin/sync -f /.lab/system; touch /run/stall")
	c := l.start("install", login(b))
	l.stalled(b)
	b.Exec("test", "-x", "/usr/local/bin/piccolo")
	b.PowerCut()
	b.Start()
	c.exits(0)
	l.contains(c.screen, "connection lost", "board1 is Ready")
}

// TestOnlyByAJumpHost: the laptop reaches only port 22 of the first board, whose reboot also cuts off the second.
func TestOnlyByAJumpHost(t *testing.T) {
	l := newLaptop(t, "trixie", "bookworm")
	jump, hidden := l.Board(1), l.Board(2)
	l.makeRaspberry(jump)
	l.Switch().Exec("nft", "add table inet laptop; add chain inet laptop out { type filter hook output priority 0; }; "+
		"add rule inet laptop out ip daddr "+hidden.Address()+" drop; add rule inet laptop out ip daddr "+jump.Address()+" tcp dport != 22 drop")
	l.sshConfig(fmt.Sprintf("Host %s\n ProxyJump %s\nHost *\n IdentityFile %s", hidden.Address(), login(jump), l.path("plain")))
	if out := l.must("install", login(jump), login(hidden), "--dry-run").Out; strings.Count(out, "would reboot") != 1 {
		t.Error("the dry run does not announce exactly one reboot")
	}
	o := l.must("install", login(jump), login(hidden))
	l.contains(o.Err+o.Out, "ssh -N -L 7443:localhost:7443", "recovery-piccolo.key")
	l.Switch().Exec("sh", "-c", `ssh -F "$1" -f -M -S "$2" -L 7443:localhost:7443 "$3" sleep 120 >/dev/null 2>&1`, "sh", l.path("ssh_config"), l.path("s"), login(jump))
	defer l.Switch().Do("ssh", "-S", l.path("s"), "-O", "exit", "board")
	l.contains(l.must("node", "ls", "--server", "https://localhost:7443").Out, "board2")
}

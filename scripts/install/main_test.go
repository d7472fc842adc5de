//go:build lab && long

package install

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/scripts/lab"
)

// programVariable names the program under test, since PICCOLO_BIN would put it on the boards.
const programVariable = "PICCOLO_LAPTOP_BIN"

func TestMain(m *testing.M) {
	if os.Getenv("PICCOLO_BIN") == "" {
		if out, err := exec.Command("make", "--no-print-directory", "-C", "../..", "build").CombinedOutput(); err != nil {
			fmt.Fprintf(os.Stderr, "build piccolo: %v\n%s", err, out)
			os.Exit(1)
		}
	}
	program, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	if err = errors.Join(err, os.Setenv(programVariable, program), os.Setenv("PICCOLO_BIN", "/nonexistent")); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

const (
	password   = `s3cret 'pa$$' \word`
	passphrase = "open sesame"
)

// laptop is a user's machine beside the boards, with keys for ssh and a release.
type laptop struct {
	*lab.Lab
	t       *testing.T
	home    string
	release releasetest.Options
}

// newLaptop starts a board of each base. All take the laptop's keys for the user pi, whose sudo asks for no password.
func newLaptop(t *testing.T, bases ...string) *laptop { return newLaptopWith(t, 0, bases...) }

// newLaptopWith also sets the size of the data disks, unless it is 0.
func newLaptopWith(t *testing.T, dataMB int, bases ...string) *laptop {
	options := func(base string) lab.Options {
		if base == "bookworm" || base == "trixie" {
			base += "-ssh"
		}
		return lab.Options{Base: base, DataMB: dataMB}
	}
	l := &laptop{Lab: lab.Up(t, 1, options(bases[0])), t: t, home: t.TempDir()}
	for _, base := range bases[1:] {
		l.Add(options(base))
	}
	for key, phrase := range map[string]string{"plain": "", "locked": passphrase} {
		l.Switch().Exec("ssh-keygen", "-q", "-t", "ed25519", "-a", "1", "-N", phrase, "-f", l.path(key))
	}
	known := ""
	for _, b := range l.Boards() {
		b.Exec("sh", "-ec", `systemctl is-system-running --wait >/dev/null || :
			useradd -m -s /bin/bash -G sudo pi; printf 'pi:%s\n' "$2" | chpasswd
			echo 'pi ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/pi
			for home in /root /home/pi; do mkdir -p $home/.ssh; echo "$1" >$home/.ssh/authorized_keys; done
			printf 'printf "Welcome"\n' >/home/pi/.bashrc
			key=/etc/ssh/ssh_host_ed25519_key server=ssh; ssh-keygen -q -t ed25519 -N '' -f $key
			if [ -d /etc/dropbear ]; then server=dropbear; dropbearconvert openssh dropbear $key /etc/dropbear/dropbear_ed25519_host_key; fi
			systemctl enable --quiet --now $server; sync`,
			"sh", l.read("plain.pub")+l.read("locked.pub"), password)
		known += b.Address() + " " + b.Exec("cat", "/etc/ssh/ssh_host_ed25519_key.pub")
	}
	l.write("known_hosts", known)
	l.sshConfig("Host *\n IdentityFile " + l.path("plain"))
	var built struct {
		Version string
		Time    time.Time `json:"build_time"`
	}
	l.decode(l.must("version", "-o", "json").Out, &built)
	l.release = releasetest.Options{Version: built.Version, Time: built.Time, Program: os.Getenv(programVariable), Key: releasetest.NewKey(t)}
	releasetest.Write(t, l.path("dist"), l.release)
	return l
}

func (l *laptop) path(name string) string { return filepath.Join(l.home, name) }

func (l *laptop) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *laptop) read(name string) string {
	l.t.Helper()
	text, err := os.ReadFile(l.path(name))
	l.check(err)
	return string(text)
}

func (l *laptop) write(name, text string) {
	l.t.Helper()
	l.check(os.MkdirAll(filepath.Dir(l.path(name)), 0o700))
	l.check(os.WriteFile(l.path(name), []byte(text), 0o600))
}

func (l *laptop) decode(text string, into any) {
	l.t.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		l.t.Fatalf("decode the JSON output: %v: %s", err, text)
	}
}

func (l *laptop) sshConfig(hosts string) {
	l.write("ssh_config", hosts+"\nHost *\n IdentitiesOnly yes\n IdentityAgent none\n UserKnownHostsFile "+l.path("known_hosts")+"\n")
}

// line is the piccolo command as the user types it in the home directory. ssh ignores $HOME, so it gets its file
// explicitly.
func (l *laptop) line(args ...string) []string {
	if args[0] == "install" || args[0] == "restore" || args[0] == "node" && (args[1] == "add" || args[1] == "replace") {
		args = append(slices.Clone(args), "--ssh-config", l.path("ssh_config"))
		if !slices.Contains(args, "--key") {
			args = append(args, "--key", l.release.Key.Public)
		}
	}
	return append([]string{"env", "-i", "-C", l.home, "PATH=" + os.Getenv("PATH"), "HOME=" + l.home, os.Getenv(programVariable)}, args...)
}

func (l *laptop) run(args ...string) lab.Output {
	l.t.Helper()
	o := l.Switch().Do(append([]string{"setsid", "--wait"}, l.line(args...)...)...)
	l.t.Logf("piccolo %s: exit code %d\n%s%s", strings.Join(args, " "), o.Code, o.Err, o.Out)
	return o
}

func (l *laptop) must(args ...string) lab.Output {
	l.t.Helper()
	o := l.run(args...)
	if o.Code != 0 {
		l.t.Fatalf("piccolo %s failed", args[0])
	}
	return o
}

// expect runs install or node add, and compares each board with "STATE ROLE: part of the error".
func (l *laptop) expect(args []string, want ...string) provision.Report {
	l.t.Helper()
	o := l.run(append(slices.Clone(args), "-o", "json")...)
	var report provision.Report
	l.decode(o.Out, &report)
	if len(report.Boards) != len(want) || (o.Code == 0) != (report.FirstFailure() == nil) || len(report.Failures) > 0 {
		l.t.Fatalf("exit code %d, %d boards, %v", o.Code, len(report.Boards), report.Failures)
	}
	for i, b := range report.Boards {
		state, part, _ := strings.Cut(want[i], ": ")
		if strings.TrimSpace(string(b.State)+" "+string(b.Role)) != state || part != "" && !strings.Contains(b.Failure.Detail, part) {
			l.t.Errorf("%s is %s %s (%v), want %s", b.Address, b.State, b.Role, b.Failure, want[i])
		}
	}
	return report
}

func (l *laptop) contains(text string, parts ...string) {
	l.t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			l.t.Errorf("%q is not in:\n%s", part, text)
		}
	}
}

// console is a command on a terminal, at which the test sits.
type console struct {
	*laptop
	cmd    *exec.Cmd
	keys   *os.File
	screen string
	seen   int
}

func (l *laptop) start(args ...string) *console { return l.startLine(l.line(args...)) }

func (l *laptop) startLine(line []string) *console {
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	l.check(err)
	l.check(unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	l.check(err)
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	l.check(err)
	defer tty.Close()
	c := &console{laptop: l, keys: os.NewFile(uintptr(fd), "/dev/ptmx")}
	c.cmd = exec.CommandContext(l.t.Context(), l.Path, append([]string{"--lab", l.Dir(), "exec", "switch", "--"}, line...)...)
	c.cmd.Stdin, c.cmd.Stdout, c.cmd.Stderr = tty, tty, tty
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	l.check(c.cmd.Start())
	l.t.Cleanup(func() { _, _ = c.keys.Close(), c.cmd.Wait() })
	return c
}

// until reads the screen until it shows a text, or with "" until the command ends.
func (c *console) until(text string) {
	c.t.Helper()
	c.check(c.keys.SetReadDeadline(time.Now().Add(6 * time.Minute)))
	for chunk := make([]byte, 4096); ; {
		if at := strings.Index(c.screen[c.seen:], text); at >= 0 && text != "" {
			c.seen += at + len(text)
			return
		}
		n, err := c.keys.Read(chunk)
		c.screen += string(chunk[:n])
		if errors.Is(err, syscall.EIO) && text == "" {
			return
		} else if err != nil {
			c.t.Fatalf("wait for %q: %v\n%s", text, err, c.screen)
		}
	}
}

// answer types a line at a prompt. A secret one waits until the terminal's echo is off.
func (c *console) answer(prompt, line string, secret bool) {
	c.t.Helper()
	c.until(prompt)
	raw, err := c.keys.SyscallConn()
	c.check(err)
	c.Eventually(time.Minute, "the echo is off", func() (err error) {
		c.check(raw.Control(func(fd uintptr) {
			if state, _ := unix.IoctlGetTermios(int(fd), unix.TCGETS); secret && state.Lflag&unix.ECHO != 0 {
				err = errors.New("it is on")
			}
		}))
		return err
	})
	_, err = c.keys.WriteString(line + "\n")
	c.check(err)
}

func (c *console) exits(code int) {
	c.t.Helper()
	c.until("")
	_ = c.cmd.Wait() // the exit code
	c.t.Log(c.screen)
	if got := c.cmd.ProcessState.ExitCode(); got != code {
		c.t.Fatalf("exit code %d, want %d", got, code)
	}
}

func login(b *lab.Board) string { return "pi@" + b.Address() }

// makeBare removes Podman with all that came with it, and leaves the board a repository to get it from.
func makeBare(b *lab.Board) {
	b.Exec("sh", "-ec", `systemctl disable --quiet --now podman.socket; rm -f /etc/apt/sources.list.d/*
		echo 'deb [trusted=yes] copy:/srv/debs ./' >/etc/apt/sources.list
		DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Options::=--force-unsafe-io purge --autoremove podman crun netavark aardvark-dns catatonit nftables iptables; sync`)
}

// fingerprint changes if a package, a program, a setting or a node's file does.
func fingerprint(b *lab.Board) string {
	return b.Exec("sh", "-c", `find /usr/local /etc /boot /var/lib/dpkg /var/lib/apt /var/tmp /dev/shm /var/lib/piccolo/node.* -type f ! -name hosts -printf '%p %s %T@\n' 2>/dev/null | sort | sha256sum`)
}

// makeRaspberry lets logins see a Raspberry Pi that has no memory cgroup until it boots with the option in cmdline.txt,
// and stands in for its firmware: a board of the lab that reboots itself stays off.
func (l *laptop) makeRaspberry(b *lab.Board) {
	b.WriteFile("/usr/local/sbin/pi-sshd", `set -e
		if ! grep -q cgroup_enable=memory /boot/firmware/cmdline.txt; then
			mkdir -p /run/proc; mount -t proc proc /run/proc; umount /sys/fs/cgroup/memory
			mount -t tmpfs tmpfs /proc; ln -s /run/proc/* /proc/
			mkdir /proc/device-tree; printf 'Raspberry Pi 4 Model B\0' >/proc/device-tree/model
			rm /proc/cmdline; echo cgroup_disable=memory >/proc/cmdline
		fi
		exec /usr/sbin/sshd -D`)
	b.Exec("sh", "-ec", `mkdir -p /boot/firmware /etc/systemd/system/ssh.service.d; echo 'console=tty1 rootwait' >/boot/firmware/cmdline.txt
		printf '[Service]\nExecStart=\nExecStart=unshare --mount --propagation private sh /usr/local/sbin/pi-sshd\n' >/etc/systemd/system/ssh.service.d/pi.conf
		systemctl daemon-reload; systemctl restart ssh`)
	l.startWhenDown(b)
}

// startWhenDown completes a board's next reboot, which the lab does not do.
func (l *laptop) startWhenDown(b *lab.Board) {
	pid, ctx := b.InitPID(), l.t.Context()
	var firmware sync.WaitGroup
	l.t.Cleanup(firmware.Wait)
	firmware.Go(func() {
		err := lab.Poll(ctx, time.Hour, b.Name+" is down", func() error {
			if syscall.Kill(pid, 0) == nil {
				return errors.New("it runs")
			}
			return nil
		})
		if err == nil {
			_, err = l.Run(ctx, nil, "start", b.Name)
		}
		if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
			l.t.Error(err)
		}
	})
}

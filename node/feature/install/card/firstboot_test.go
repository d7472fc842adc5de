package card

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/host/release/releasetest"
)

// These tests have what the lab cannot: a board whose clock is in 1970, an ARMv6, a kernel
// that needs a reboot. The script runs in a folder, and every program that would change this
// machine only writes its call down.

// stubs are the programs' bodies; $R is the board's root.
func stubs() map[string]string {
	return map[string]string{
		"systemctl":  `[ "$1" != is-active ] || cat "$R/userconfig" 2>/dev/null`,
		"cloud-init": "", "sync": "", "umount": "", "dpkg": "", "systemd-detect-virt": "exit 1", "timedatectl": "echo no",
		"dpkg-query": `[ "$4" = podman ] && [ ! -e "$R/podman" ] || printf installed`,
		"apt-get":    `[ ! -e "$R/offline" ] || { echo "Temporary failure resolving"; exit 100; }; touch "$R/podman"`,
		"date":       `case $1 in +%s) cat "$R/clock" ;; -s) echo "${2#@}" >"$R/clock" ;; esac`,
		"uname":      `cat "$R/machine"`,
		// Power goes at the third pause.
		"sleep": `[ "$1" != 8 ]`,
	}
}

const fakePiccolo = `#!/bin/sh
echo "piccolo $*" >>"$R/calls"
case $1 in
  check) if [ -e "$R/cgroup-off" ]; then printf '"fixes": [{\n"reboot_needed": true\n'; fi ;;
  join)
    case $* in *10.0.0.1*) echo "nothing answered"; exit 5 ;; esac
    if [ -e "$R/refused" ]; then echo "the token has expired" >&2; exit 6; fi
    touch "$R/var/lib/piccolo/node.json" ;;
esac
`

type fakeBoard struct {
	t          *testing.T
	root, boot string
}

func newFakeBoard(t *testing.T, base string, changes map[string]string, j Join) fakeBoard {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("the script is for Linux")
	}
	b := fakeBoard{t: t, root: t.TempDir()}
	b.boot = newCard(t, filepath.Join(b.root, "boot/firmware"), base, changes)
	for name, body := range stubs() {
		b.write("stubs/"+name, fmt.Sprintf("#!/bin/sh\necho \"%s $*\" >>\"$R/calls\"\n%s\n", name, body))
	}
	for name, text := range map[string]string{"clock": "5", "machine": "aarch64", "etc/machine-id": "copied", "etc/systemd/system/x": "", "var/lib/piccolo/lock": "", "usr/local/bin/x": ""} {
		b.write(name, text)
	}
	installer := []byte(`cd "$(dirname "$0")" && cp piccolo "$R/usr/local/bin/" && grep ^arch= RELEASE >>"$R/calls"`)
	j.Token, j.Now = "secret", time.Unix(1800000000, 0)
	prepare(t, b.boot, releasetest.Write(t, t.TempDir(), releasetest.Options{
		Arches: []string{"arm64", "armv7", "armv6"}, Files: map[string][]byte{"piccolo": []byte(fakePiccolo), "install.sh": installer},
	}), j)
	return b
}

func (b fakeBoard) write(name, text string) {
	b.t.Helper()
	path := filepath.Join(b.root, name)
	check(b.t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(b.t, os.WriteFile(path, []byte(text), 0o755))
}

func (b fakeBoard) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(b.root, name))
	return string(text)
}

func (b fakeBoard) remove(name string) { check(b.t, os.Remove(filepath.Join(b.root, name))) }

// run returns the calls that the script has made, and then what it has said.
func (b fakeBoard) run(mode string) string {
	b.t.Helper()
	b.write("calls", "")
	ctx, cancel := context.WithTimeout(b.t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", filepath.Join(b.boot, Folder, scriptFile), mode)
	cmd.Env = []string{"R=" + b.root, "PATH=" + filepath.Join(b.root, "stubs") + ":/usr/bin:/bin"}
	out, _ := cmd.CombinedOutput()
	check(b.t, ctx.Err())
	return b.read("calls") + string(out)
}

// counts fails unless text has each part so many times.
func counts(t *testing.T, text string, want map[string]int) {
	t.Helper()
	for part, n := range want {
		if got := strings.Count(text, part); got != n {
			t.Errorf("%q is there %d times, not %d:\n%s", part, got, n, text)
		}
	}
}

// The tests of the script are not parallel: a program cannot be started while a fork elsewhere holds it open for writing.

func TestFirstBootRetriesUntilJoinedAndCleansUp(t *testing.T) {
	b := newFakeBoard(t, "trixie", nil, Join{Name: "kitchen", Master: "10.0.0.1:7443", Labels: map[string]string{"room": "kitchen", "a": ""}})
	counts(t, b.run("start"), map[string]int{"systemctl enable": 1, "systemctl start --no-block": 1})

	b.write("offline", "")
	counts(t, b.run("run"), map[string]int{"date -s @1800000000": 1, "arch=arm64": 1, "install --fix-broken podman\n": 3, "failed, retrying": 1, "piccolo join": 0})
	counts(t, b.read("boot/firmware/"+StatusFile), map[string]int{"Temporary failure": 1})

	b.remove("offline")
	b.write("cgroup-off", "")
	counts(t, b.run("run"), map[string]int{"arch=": 0, "systemctl reboot": 1, "piccolo join": 0})

	b.remove("cgroup-off")
	b.write("refused", "")
	counts(t, b.run("run"), map[string]int{"apt-get": 0, "--name=kitchen --label=a= --label=room=kitchen --set-clock 10.0.0.1:7443\n": 3, "--set-clock\n": 3, "secret": 0, "date -u": 1})
	counts(t, b.read("boot/firmware/"+StatusFile), map[string]int{"the token has expired": 1})

	b.remove("refused")
	counts(t, b.run("run"), map[string]int{"systemctl disable": 1, "removed the token": 1})
	if diff := cmp.Diff(contents(t, "testdata/trixie"), contents(t, b.boot)); diff != "" {
		t.Errorf("the card is not as it was before:\n%s", diff)
	}
	if b.read("etc/systemd/system/piccolo-firstboot.service") != "" || b.read("etc/machine-id") != "copied" {
		t.Error("the unit is left, or the machine-id was changed")
	}
}

// TestFirstBootWithoutUser: cloud-init does not end while Raspberry Pi OS asks for one.
func TestFirstBootWithoutUser(t *testing.T) {
	for state, waits := range map[string]int{"activating": 0, "inactive": 1} {
		b := newFakeBoard(t, "trixie", nil, Join{})
		b.write("run/cloud-init/enabled", "")
		b.write("userconfig", state)
		counts(t, b.run("run"), map[string]int{"cloud-init status --wait": waits, "removed the token": 1})
	}
}

func TestInspectDetectsCardWithoutUser(t *testing.T) {
	for _, c := range []struct {
		base    string
		changes map[string]string
		want    bool
	}{
		{"trixie", nil, false}, {"bookworm", nil, false}, {"debian", nil, false},
		{"trixie", map[string]string{userDataFile: "#cloud-config\n#users:\n"}, true},
		{"trixie", map[string]string{userDataFile: "#cloud-config\n", "userconf.txt": "anna:hash"}, false},
	} {
		found, err := Inspect(newFakeBoard(t, c.base, c.changes, Join{}).boot)
		if err != nil || found.NoUser != c.want {
			t.Errorf("%s with %q: %+v, %v", c.base, c.changes, found, err)
		}
	}
}

func TestFirstBootFromCmdline(t *testing.T) {
	b := newFakeBoard(t, "debian", nil, Join{})
	b.run("start")
	if got, want := b.read("boot/firmware/cmdline.txt"), contents(t, "testdata/debian")[cmdlineFile]; got != want {
		t.Errorf("cmdline.txt is %q, want %q", got, want)
	}
}

func TestFirstBootChoosesTarball(t *testing.T) {
	for machine, arch := range map[string]string{"armv6l": "armv6", "armv7l": "armv7", "aarch64": "armv7"} {
		b := newFakeBoard(t, "bookworm", map[string]string{"kernel.img": ""}, Join{})
		b.write("machine", machine)
		counts(t, b.run("run"), map[string]int{"arch=" + arch: 1, "removed the token": 1})
	}
}

func TestFirstBootRebootsAreBounded(t *testing.T) {
	b := newFakeBoard(t, "bookworm", nil, Join{})
	b.write("cgroup-off", "")
	var all string
	for range 5 {
		all += b.run("run")
	}
	counts(t, all, map[string]int{"systemctl reboot": 4, "piccolo join": 1})
}

func TestFirstBootWithDamagedTarball(t *testing.T) {
	b := newFakeBoard(t, "bookworm", nil, Join{})
	b.write("boot/firmware/"+Folder+"/arm64.tar.gz", "half")
	counts(t, b.run("run"), map[string]int{"arch=": 0, "is damaged": 1})
}

func TestFirstBootOfACopy(t *testing.T) {
	const serial, key = "sys/firmware/devicetree/base/serial-number", "var/lib/piccolo/node.key"
	b := newFakeBoard(t, "trixie", nil, Join{Expected: true})
	b.write("refused", "")
	id := b.read("etc/machine-id")
	for _, board := range []string{"1\x00", "2\x00"} {
		b.write(serial, board)
		b.write(key, "another board's")
		counts(t, b.run("run"), map[string]int{"systemctl reboot": 1, "piccolo join": 0})
		if b.read(key) != "" || b.read("etc/machine-id") == id {
			t.Fatal("the key or the machine-id is still another board's")
		}
		id = b.read("etc/machine-id")
		b.write(key, "its own")
		counts(t, b.run("run"), map[string]int{"systemctl reboot": 0, "piccolo join": 3})
		if b.read(key) == "" || b.read("etc/machine-id") != id {
			t.Fatal("the board has lost its own key or machine-id")
		}
	}
	b.write("var/lib/piccolo/node.json", "{}")
	b.write(serial, "3")
	counts(t, b.run("run"), map[string]int{"copy of one that has joined": 1, "piccolo join": 0})
	if b.read(key) == "" {
		t.Error("a member's key was deleted")
	}
}

// A card for one board that is the copy of a member's does not take that node's place.
func TestFirstBootOfAMembersCopy(t *testing.T) {
	b := newFakeBoard(t, "trixie", nil, Join{})
	b.write("var/lib/piccolo/node.json", "{}")
	counts(t, b.run("run"), map[string]int{"copy of one that has joined": 1, "piccolo join": 0, "removed the token": 0})
}

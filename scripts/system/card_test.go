//go:build lab && long

package system

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// cardDesk is a cluster of one master, and a laptop beside it that is logged in and has a release.
type cardDesk struct {
	t       *testing.T
	lab     *lab.Lab
	program string
	dir     string
	key     releasetest.Key
}

func newCardDesk(t *testing.T) *cardDesk {
	t.Helper()
	program, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	if err != nil {
		t.Fatal(err)
	}
	d := &cardDesk{t: t, lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), program: program, dir: t.TempDir(), key: releasetest.NewKey(t)}
	d.lab.Binary = "/nonexistent" // the other boards get theirs from the card
	releasetest.Write(t, filepath.Join(d.dir, "dist"), releasetest.Options{Program: program, Key: d.key})
	master := d.lab.Board(1)
	master.Do("systemctl", "is-system-running", "--wait")
	master.Exec("piccolo", "init")
	if err := os.WriteFile(filepath.Join(d.dir, "admin.token"), []byte(master.Exec("cat", "/var/lib/piccolo/admin.token")), 0o600); err != nil {
		t.Fatal(err)
	}
	d.must("piccolo login " + master.Address() + " --token-file admin.token")
	return d
}

// shell runs a line on the laptop. In it card is `piccolo card` for the lab's release.
func (d *cardDesk) shell(line string) lab.Output {
	d.t.Helper()
	return d.lab.Switch().Do("env", "HOME="+d.dir, "XDG_CONFIG_HOME="+d.dir, "PROGRAM="+d.program, "KEY="+d.key.Public, "sh", "-ec",
		`cd; piccolo() { "$PROGRAM" "$@"; }; card() { piccolo card --key "$KEY" --arch "$(dpkg --print-architecture)" "$@"; }; `+line)
}

func (d *cardDesk) must(line string) string {
	d.t.Helper()
	o := d.shell(line)
	if o.Code != 0 {
		d.t.Fatalf("%s: exit code %d: %s%s", line, o.Code, o.Out, o.Err)
	}
	return o.Out + o.Err
}

// blank makes the folder name, with a boot partition of that kind.
func (d *cardDesk) blank(name, kind string) {
	d.t.Helper()
	if err := os.CopyFS(filepath.Join(d.dir, name), os.DirFS("../../node/feature/install/card/testdata/"+kind)); err != nil {
		d.t.Fatal(err)
	}
}

// insert brings a card to a board by way of a FAT image. mtools writes and reads it, since the
// kernel of a test machine may have no FAT.
func (d *cardDesk) insert(name string, b *lab.Board) {
	d.t.Helper()
	d.must(`rm -rf card.img read; mkdir read; mkfs.vfat -F 32 -n bootfs -C card.img 131072; mcopy -s -i card.img ` + name + `/* ::; fsck.vfat -n card.img; ` +
		`mcopy -s -i card.img '::*' read; chmod -R 755 read; tar -C read -cf card.tar .`)
	archive, err := os.ReadFile(filepath.Join(d.dir, "card.tar"))
	if err != nil {
		d.t.Fatal(err)
	}
	if o := b.DoWith(string(archive), "sh", "-c", "mkdir -p /boot/firmware && tar -C /boot/firmware -xf - && sync"); o.Code != 0 {
		d.t.Fatal(o.Err)
	}
}

// await keeps a board powered, which in the lab stays off after its own reboot, until condition holds.
func (d *cardDesk) await(b *lab.Board, what string, condition func() error) {
	d.t.Helper()
	d.lab.Eventually(5*time.Minute, what, func() error {
		_, _ = d.lab.Run(d.t.Context(), nil, "start", b.Name) // fails for a boot without Podman
		return condition()
	})
}

// awaitStatus reads the card from outside: a command on a board that reboots can hang.
func (d *cardDesk) awaitStatus(b *lab.Board, reason string) {
	d.t.Helper()
	d.await(b, "the card says "+reason, func() error {
		pid, err := d.lab.Run(d.t.Context(), nil, "init-pid", b.Name)
		if err != nil {
			return err
		}
		status, err := os.ReadFile("/proc/" + strings.TrimSpace(pid) + "/root/boot/firmware/piccolo-status.txt")
		if err == nil && !strings.Contains(string(status), reason) {
			return fmt.Errorf("it says: %s", status)
		}
		return err
	})
	d.t.Log(b.Exec("cat", "/boot/firmware/piccolo-status.txt"))
}

// awaitJoin waits until the node is Ready and nothing of the first boot is left.
func (d *cardDesk) awaitJoin(b *lab.Board, name string, labels map[string]string) {
	d.t.Helper()
	began := time.Now()
	d.await(b, name+" joins", func() error {
		_, err := b.TryExec(d.t.Context(), "sh", "-ec", `! ls -d /boot/firmware/piccolo* && ! grep -r piccolo /boot/firmware && `+
			`test ! -e /var/lib/piccolo-firstboot && ! find /etc/systemd/system | grep piccolo-firstboot`)
		if err != nil {
			journal, _ := b.TryExec(d.t.Context(), "journalctl", "-n", "40", "-t", "piccolo-firstboot")
			return fmt.Errorf("%w\n%s", err, journal)
		}
		var nodes []topology.Node
		if err := json.Unmarshal([]byte(d.shell("piccolo node ls -o json").Out), &nodes); err != nil {
			return err
		}
		for _, n := range nodes {
			if n.Name == name && n.Status == topology.StatusReady && n.IP == b.Address() && maps.Equal(n.Labels, labels) {
				return nil
			}
		}
		return fmt.Errorf("the nodes are %+v", nodes)
	})
	d.t.Logf("%s has joined after %s:\n%s", name, time.Since(began).Round(100*time.Millisecond), b.Exec("journalctl", "-o", "short-precise", "-t", "piccolo-firstboot"))
}

func (d *cardDesk) says(text string, parts ...string) {
	d.t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			d.t.Errorf("%q is not in:\n%s", part, text)
		}
	}
}

// TestCardCloudInit: a Trixie without Podman, with real cloud-init, and a power cut in the middle of apt.
func TestCardCloudInit(t *testing.T) {
	d := newCardDesk(t)
	d.blank("bootfs", "trixie")
	d.must("card bootfs --name kitchen")
	said := d.must("card bootfs --name kitchen --label room=kitchen")
	t.Log(said)
	d.says(said, "Trixie", "cloud-init", "single use")
	if tokens := d.must("piccolo token ls"); strings.Count(tokens, "card for kitchen") != 1 {
		t.Errorf("after two runs:\n%s", tokens)
	}

	b := d.lab.Add(lab.Options{Base: "trixie-ssh"})
	// As Raspberry Pi OS has it. Only NoCloud: no metadata service is asked. Network and disks are the lab's.
	b.WriteFile("/etc/cloud/cloud.cfg.d/99-card.cfg", "datasource_list: [NoCloud]\ndatasource: {NoCloud: {seedfrom: 'file:///boot/firmware/'}}\n"+
		"network: {config: disabled}\ngrowpart: {mode: 'off'}\nresize_rootfs: false\nlocale: false\n")
	b.WriteFile("/etc/apt/sources.list", "deb [trusted=yes] file:/srv/debs ./\n")
	b.Exec("sh", "-ec", "systemctl disable --now podman.socket; apt-get purge -y podman netavark aardvark-dns; rm /etc/cloud/cloud-init.disabled")
	// Power goes when Podman is unpacked, and not yet set up.
	b.WriteFile("/etc/dpkg/dpkg.cfg.d/hold", `post-invoke=if [ $DPKG_HOOK_ACTION = unpack ] && [ -e /usr/bin/podman ] && mkdir /held; then sync; touch /run/held; sleep 600; fi`+"\n")
	d.insert("bootfs", b)
	b.Stop()
	d.await(b, "apt unpacks Podman", func() error {
		_, err := b.TryExec(t.Context(), "test", "-e", "/run/held")
		return err
	})
	b.PowerCut()
	d.awaitJoin(b, "kitchen", map[string]string{"room": "kitchen"})
	b.Exec("sh", "-ec", "id anna; test -e /var/lib/runcmd-has-run; cloud-init schema --system")
	d.says(d.must("piccolo token ls"), "1 of 1")

	// cloud-init has its own copy of the hook.
	b.Reboot()
	b.Do("cloud-init", "status", "--wait")
	d.says(b.Exec("sh", "-c", "cloud-init status --long; systemctl status piccolo-firstboot 2>&1; true"), "status: done", "errors: []", "could not be found")

	if o := d.shell("card bootfs --name kitchen"); o.Code != 4 {
		t.Errorf("a name that is taken: %+v", o)
	}
}

// TestCardFirstrun: a Bookworm with the Imager's script, a wrong address, no cable at first, and a power cut.
func TestCardFirstrun(t *testing.T) {
	d := newCardDesk(t)
	d.blank("bootfs", "bookworm")
	d.says(d.must("card bootfs --name barn --master 10.77.0.1:7444"), "Bookworm", "firstrun.sh")
	// The initramfs of Raspberry Pi OS moves the paths, and replaces the script's end.
	d.must(`sed -i 's,/boot/,/boot/firmware/,g' bootfs/cmdline.txt; sed -i '/rm.*firstrun.sh$/,$ s,/boot/,/boot/firmware/,' bootfs/firstrun.sh`)
	b := d.lab.Add(lab.Options{Base: "bookworm"})
	d.insert("bootfs", b)
	b.Stop()
	d.lab.Cut(d.lab.Board(1), b)
	d.awaitStatus(b, "join_cluster")
	b.PowerCut()
	d.lab.Heal()
	d.awaitJoin(b, "barn", nil)
	b.Exec("id", "anna")

	twin := d.lab.Add(lab.Options{Base: "bookworm"})
	d.insert("bootfs", twin)
	twin.Stop()
	d.awaitStatus(twin, "has already been used")
}

// TestCardForMany: one image of Debian, on Debian 12 and 13.
func TestCardForMany(t *testing.T) {
	d := newCardDesk(t)
	d.blank("bootfs", "debian")
	d.says(d.must("card bootfs --expected --site farm"), "Debian", "cmdline.txt", "for expected boards")
	const copied = "0123456789abcdef0123456789abcdef"
	for _, base := range []string{"bookworm", "trixie"} {
		b := d.lab.Add(lab.Options{Base: base})
		b.WriteFile("/etc/machine-id", copied+"\n")
		d.insert("bootfs", b)
		b.Stop()
		d.awaitStatus(b, "is not expected")
		mac := strings.TrimSpace(b.Exec("cat", "/sys/class/net/eth0/address"))
		d.says(b.Exec("cat", "/boot/firmware/piccolo-status.txt"), mac)
		d.must("piccolo node expect --mac " + mac + " --name " + base + " --label debian=" + base)
		d.awaitJoin(b, base, map[string]string{"site": "farm", "debian": base})
		if strings.Contains(b.Exec("cat", "/etc/machine-id"), copied) {
			t.Errorf("%s has the image's machine-id", base)
		}
	}
	d.says(d.must("piccolo node expect rm trixie; piccolo node expect ls; piccolo audit ls"), "joined", "expect board", "remove expected board")
}

// TestCardRefused: a card that is full or read-only, and a wrong key, cost no token and change nothing.
func TestCardRefused(t *testing.T) {
	d := newCardDesk(t)
	d.blank("bootfs", "trixie")
	d.must("mkdir small")
	d.must(`printf '%s\n' '"$PROGRAM" card --key "$KEY" --arch "$(dpkg --print-architecture)" small; code=$?; diff -r bootfs small && exit $code' >try`)
	for want, line := range map[string]string{
		"not enough space": `unshare -m sh -c 'mount -t tmpfs -o size=4m none small && cp bootfs/* small && sh try'`,
		"read-only":        `unshare -m sh -c 'mount -o bind,ro bootfs small && sh try'`,
		"--key":            `KEY=` + releasetest.NewKey(t).Public + ` card bootfs`,
	} {
		if o := d.shell(line); o.Code != 2 || !strings.Contains(o.Err, want) {
			t.Errorf("result = %+v, want exit code 2 and the error %q", o, want)
		}
	}
	if left := d.must("piccolo token ls; ls bootfs"); strings.Contains(left, "card for") || strings.Contains(left, "piccolo-firstboot") {
		t.Errorf("something was made:\n%s", left)
	}
}

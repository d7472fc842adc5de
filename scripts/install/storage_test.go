//go:build lab && long

package install

import "testing"

// TestInstallOnADisk also uninstalls, which must leave Podman its files.
func TestInstallOnADisk(t *testing.T) {
	l := newLaptop(t, "trixie")
	b := l.Board(1)
	line := []string{"install", "--storage", "/mnt/ssd", login(b)}
	l.contains(l.run(line...).Out, "no disk is mounted at /mnt/ssd")
	b.Exec("sh", "-ec", `truncate -s 2G /.lab/system/ssd; mkfs.ext4 -q /.lab/system/ssd; mkdir /mnt/ssd
		echo '/.lab/system/ssd /mnt/ssd ext4 loop,nofail 0 0' >/etc/fstab; mount /mnt/ssd`)

	l.startWhenDown(b)
	l.expect(line, "ready master")
	l.contains(l.must("node", "show", b.Name).Out, "at /mnt/ssd, holds the storage")
	b.Containers(0)

	l.contains(b.Exec("sh", "/usr/local/share/piccolo/install.sh", "--uninstall"), "kept piccolo-storage.service")
	b.Reboot()
	b.Do("systemctl", "is-system-running", "--wait")
	b.Exec("sh", "-ec", "podman image exists localhost/web:1; test -s /var/lib/piccolo/node.json; test -s /mnt/ssd/piccolo-*/var/lib/piccolo/node.json")
}

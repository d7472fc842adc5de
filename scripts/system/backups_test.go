//go:build lab

package system

import (
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestBackupToDirectory backs up a volume, fills the target, refuses a truncated archive and restores an intact one.
func TestBackupToDirectory(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 1, lab.Options{}), 1)
	b := c.Board(1)
	b.Load()
	const file, restore = "/var/lib/containers/storage/volumes/piccolo-notes-data/_data/todo", "volume restore notes/data --yes --key " + dataDir + "/recovery.key"
	b.Exec("sh", "-ec", "mkdir -p /mnt/usb; mount -t tmpfs -o size=2m usb /mnt/usb")
	c.piccolo(b, ok("added"), "backup target add usb /mnt/usb --node board1")
	c.deploy(`{name: notes, services: {app: {image: "localhost/worker:1", volumes: ["data:/data"]}},
  volumes: {data: {x-piccolo: {backup: {to: usb, stop: true}}}}}`, ok("App notes is running"))
	b.WriteFile(file, "first")
	c.piccolo(b, ok(`notes/data +usb .* ok`), "backup now notes")
	b.WriteFile(file, "second")
	b.Exec("sh", "-ec", "head -c 5M /dev/urandom >"+file+".large")
	c.piccolo(b, fails(4, "target usb has no room", "no space left on device"), "backup now notes")
	b.Exec("sh", "-ec", `cd /mnt/usb/c-*/volumes/notes/data; cp *.age /root/intact; truncate -s -1 *.age`)
	c.piccolo(b, fails(4, "incomplete or was altered"), restore)
	c.expect(b, ok("^second$"), "cat", file)
	b.Exec("sh", "-ec", `cp /root/intact /mnt/usb/c-*/volumes/notes/data/*.age`)
	c.piccolo(b, ok(`notes/data +usb .* 1 +5 bytes +ok`), "backup drill --key "+dataDir+"/recovery.key")
	c.piccolo(b, ok("restored to its state.*previous contents are kept"), restore)
	c.expect(b, ok("^first$"), "cat", file)
	c.shows(b, "app ls", "notes +1 +Running")
}

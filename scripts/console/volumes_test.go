//go:build lab && long

package console

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/scripts/lab"
)

func TestVolumesPage(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := &cluster{t: t}
	c.startLab(2, 1, lab.Options{Base: "trixie"})
	c.lab.Board(1).Exec("sh", "-c", "mkdir -p /mnt/usb && piccolo backup target add usb /mnt/usb --node board1")
	c.deploy(`
name: shop
services:
  db: {image: 'localhost/worker:1', volumes: ['db:/data']}
  files: {image: 'localhost/worker:1', volumes: ['files:/data']}
  cache: {image: 'localhost/worker:1', volumes: ['cache:/data']}
volumes:
  db: {x-piccolo: {copies: 1, size: 128M}}
  files: {x-piccolo: {backup: usb}}
  cache:
`)
	b := c.as(auth.RoleAdmin)
	b.open("#/volumes")
	b.waitText("mirrored to board2", "backed up to usb", "no copy or backup", "/mnt/usb")
	b.enter("Back up shop/files to usb")
	b.enter("Back up")
	b.waitText("Backed up shop/files.")
	b.check("volumes")

	b.click("shop/db")
	b.click("Snapshot")
	b.fill("Name", "before")
	b.click("Snapshot")
	b.waitText("Snapshot before created.", "snapshot before", "any second", "current")
	b.check("volume")
	c.waitInContainer("shop-db", "echo later >root/data/file && sync root/data/file && cat root/data/file", "later")
	b.click("Restore snapshot before")
	b.click("Restore")
	b.waitText("Restored shop/db", "has the previous contents")
	c.waitInContainer("shop-db", "test -d root/data && test ! -e root/data/file && echo gone", "gone")
	b.click("Restore a time")
	b.check("volume-restore")
	b.click("Restore")
	b.waitNoDialog()

	b.follow("#/volumes/shop%2Fcache")
	b.click("Move")
	b.click("Move")
	b.waitText("Moved shop/cache to board", "old copy, not used")
	b.check("volume-moved")

	viewer := c.as(auth.RoleViewer)
	viewer.open("#/volumes/shop%2Fdb")
	viewer.waitText("snapshot before")
	if names := viewer.controls(""); slices.Contains(names, "Move") || slices.Contains(names, "Snapshot") || slices.Contains(names, "Restore a time") {
		t.Errorf("a viewer has the controls %q", names)
	}
}

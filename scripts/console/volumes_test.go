//go:build lab && long

package console

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/scripts/lab"
)

func addTarget(c *cluster, b *browser) {
	b.open("#/volumes")
	b.enter("Add a target")
	b.fill("Name", "usb")
	b.choose("Type", "S3 bucket")
	b.fill("URL", "s3://backups")
	b.fill("Endpoint", c.webhook(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), "Credential=anna/") {
			c.t.Errorf("the request is not signed with the access key: %v", r.Header)
		}
		w.WriteHeader(http.StatusForbidden)
	}))
	b.fill("Access key", "anna")
	b.fill("Secret key", "wrong")
	b.click("Add a target")
	b.waitInDialog("Cannot use backup target usb")
	b.check("target-s3")

	b.choose("Type", "SFTP server")
	b.fill("URL", "sftp://anna@127.0.0.1:1/backups") // the board's own loopback
	b.fill("Password", "wrong")
	b.click("Add a target")
	b.waitInDialog("Cannot get the server's host key")
	b.check("target-sftp")

	c.lab.Board(2).Exec("mkdir", "-p", "/mnt/usb")
	b.choose("Type", "Directory on a node")
	b.fill("Directory", "/mnt/usb")
	b.choose("Node", "board2")
	b.click("Add a target")
	b.waitText("Backup target usb added", "on board2")
	b.check("target-added")
}

// restoreOneFile begins on the page of the protected volume shop/db.
func restoreOneFile(c *cluster, b *browser) {
	c.waitInContainer("shop-db", "mkdir -p root/data/notes && echo first >root/data/notes/a && cat root/data/notes/a", "first")
	b.click("Snapshot")
	b.fill("Name", "notes")
	b.click("Snapshot")
	b.waitText("Snapshot notes created.", "snapshot notes")
	c.waitInContainer("shop-db", "echo second >root/data/notes/a && cat root/data/notes/a", "second")
	b.click("List files")
	b.choose("Snapshot", "notes")
	b.click("List files")
	b.click("notes/")
	b.waitText("notes/a", "Parent directory")
	b.check("volume-files")

	// Record the download instead of saving it.
	eval[bool](b, `!!(URL.createObjectURL = (blob) => { blob.text().then((text) => { window.downloaded = text; }); return 'data:,'; })`)
	b.click("Download notes/a")
	b.waitFor(`window.downloaded === 'first\n'`)
	b.click("Restore notes/a")
	b.click("Restore")
	b.waitText("Restored notes/a.")
	c.waitInContainer("shop-db", "cat root/data/notes/a", "first")
}

func TestVolumesPage(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := &cluster{t: t}
	c.startLab(2, 1, lab.Options{Base: "trixie"})
	b := c.as(auth.RoleAdmin)
	addTarget(c, b)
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
	b.open("#/volumes")
	b.waitText("copy on board2", "not backed up yet", "no copy or backup", "/mnt/usb")
	b.enter("Back up shop/files to usb")
	b.enter("Back up")
	b.waitText("Backed up shop/files.")
	b.check("volumes")
	b.click("Remove target usb")
	b.click("Remove")
	b.waitInDialog("in use by app shop")
	b.click("Cancel")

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

	restoreOneFile(c, b)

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

//go:build lab && long

package console

import (
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/scripts/lab"
)

// The pages of volumes stay open while backups fail and boards are lost.
func TestVolumePagesDuringOutages(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := &cluster{t: t}
	c.startLab(3, 1, lab.Options{Base: "trixie"})
	c.lab.Board(1).Exec("sh", "-c", "mkdir -p /mnt/usb && piccolo backup target add usb /mnt/usb --node board1")
	c.deploy(`
name: shop
services:
  db: {image: 'localhost/worker:1', volumes: ['db:/data']}
  files: {image: 'localhost/worker:1', volumes: ['files:/data', /cache], deploy: {placement: {constraints: [node.hostname == board1]}}}
volumes:
  db: {x-piccolo: {copies: 1, size: 128M}}
  files: {x-piccolo: {backup: usb}}
`)
	b := c.as(auth.RoleAdmin)
	b.part(c, "backups", judgeBackups)
	b.part(c, "remove", previewRemoval)
	b.part(c, "history", useHistory)
	b.part(c, "outages", loseDiskNodes)
}

func judgeBackups(c *cluster, b *browser) {
	backUp := func() {
		b.click("Back up shop/files to usb")
		b.click("Back up")
	}
	b.open("#/volumes")
	b.waitText("not backed up yet")
	backUp()
	b.waitText("Backed up shop/files.", "no backup elsewhere, only on usb")
	b.check("volumes-same-board")
	b.click("Overview")
	b.waitText("no copy and no backup elsewhere: shop/files")

	b.click("Volumes")
	backUp()
	b.waitText("Backed up shop/files.")
	c.lab.Board(1).Exec("sh", "-c", "mv /mnt/usb /mnt/away && mkdir /mnt/usb")
	backUp()
	b.waitInDialog("its disk is not mounted")
	b.click("Cancel")
	b.waitText("backups to usb are failing")
	b.waitNoText("Backed up shop/files.")
}

func previewRemoval(_ *cluster, b *browser) {
	b.open("#/apps/shop")
	b.click("Remove shop")
	b.waitInDialog("shop/db on board")
	b.waitInDialog("anonymous at /cache")
	b.check("remove-app")
	b.click("Cancel")
}

func useHistory(c *cluster, b *browser) {
	mustCall(b, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Asia/Kolkata"})
	b.open("#/volumes/shop%2Fdb")
	b.waitText("current", "any second")
	snapshot := func(name string) {
		b.click("Snapshot")
		b.fill("Name", name)
		b.click("Snapshot")
	}
	snapshot("..")
	b.waitInDialog("Invalid name")
	b.click("Cancel")
	snapshot("spare")
	b.waitText("Snapshot spare created.")
	snapshot("spare")
	b.waitInDialog("already exists")
	if strings.Contains(b.text(), "--rm") {
		c.t.Errorf("the error names a flag: %s", b.text())
	}
	b.click("Cancel")
	b.click("Remove snapshot spare")
	b.click("Remove")
	b.waitText("Snapshot spare removed.")
	b.waitNoText("snapshot spare")

	restore := func(value string) {
		eval[string](b, `{ const field = document.querySelector('[name=at]'); field.value = `+value+`; }`)
		b.click("Restore")
	}
	b.click("Restore a time")
	restore(`'2100-01-01T12:00'`)
	b.waitInDialog("2100-01-01T12:00:00+05:30 is outside its history")
	restore("field.min")
	b.waitText("Restored shop/db")
}

// loseDiskNodes loses the copy of a disk and, when that is back, its writer.
func loseDiskNodes(c *cluster, b *browser) {
	const writerLink = `[...document.querySelectorAll('.facts div')].find((d) => d.innerText.startsWith('Writer')).querySelector('a').innerText`
	b.open("#/volumes/shop%2Fdb")
	b.waitText("current")
	writer := slices.Index(c.names, eval[string](b, writerLink))
	if writer < 1 {
		c.t.Fatalf("the writer is not a sub: %s", b.text())
	}
	replica := 3 - writer
	b.click("Snapshot")
	b.fill("Name", "before")
	b.click("Snapshot")
	b.waitText("snapshot before")

	// Without its timer of a minute, only a change of the volume refreshes the page.
	b.follow("#/volumes")
	eval[bool](b, `{ const real = setInterval; window.setInterval = (f, ms) => (ms >= 60000 ? 0 : real(f, ms)); true }`)
	b.follow("#/volumes/shop%2Fdb")
	c.lab.Board(replica + 1).Unplug()
	b.waitText("No response from " + c.names[replica])
	b.waitFor(`/snapshot before.*` + c.names[replica] + `\s+unavailable/s.test(document.querySelector('main').innerText)`)
	b.lacksControls("Restore snapshot before")
	b.check("volume-copy-lost")
	c.lab.Board(replica + 1).Plug()
	b.waitNoText("unavailable")
	b.waitText("current")

	c.lab.Board(writer + 1).PowerCut()
	b.waitFor(writerLink + ` !== ` + quote(c.names[writer]))
	b.waitNoText("failing over")
}

//go:build lab && long

package console

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/scripts/lab"
)

// TestResourcePages uses the pages for joining, secrets and configs, images, the network and upgrades.
func TestResourcePages(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := start(t, 1)
	b := c.as(auth.RoleAdmin)
	for _, part := range []struct {
		name string
		run  func(*cluster, *browser)
	}{{"join", addBoard}, {"files", manageFiles}, {"images", removeImages}, {"network", showNetwork}, {"upgrades", followUpgrade}} {
		b.part(c, part.name, part.run)
	}
}

func addBoard(c *cluster, b *browser) {
	b.open("#/nodes")
	b.enter("Add a board")
	b.enter("Show the join command")
	b.waitText("Waiting for the board to join", "one sub")
	b.check("add-board")
	board := c.lab.Add(lab.Options{})
	board.Load()
	board.Spawn(append(strings.Fields(eval[string](b, `document.querySelector('pre.secret').textContent`)), "--foreground")...)
	b.waitFor(`/board2\s+Ready/.test(document.querySelector('.notice').innerText)`)
	b.waitNoText("one sub")
}

func manageFiles(c *cluster, b *browser) {
	b.open("#/secrets")
	add := func(kind, name, content string) {
		b.enter("Add a " + kind)
		b.fill("Name", name)
		b.fill("Content", content)
		b.enter("Add a " + kind)
	}
	add("secret", "password", "hunter2")
	b.waitText("Stored secret password.")
	add("secret", "password", "other")
	b.waitInDialog("already exists")
	b.check("secret-exists")
	b.click("Cancel")
	b.waitNoDialog()
	add("config", "site.conf", "größe "+hostile+"\nsecond line\n")
	b.waitText("Stored config site.conf.")
	c.deploy(`{name: vault, services: {app: {image: "localhost/worker:1", secrets: [password], x-piccolo: {pin: board1}}}, secrets: {password: {external: true}}}`)
	b.waitText("vault")
	b.lacksControls("Remove secret")
	b.check("secrets")

	b.click("Change secret password")
	b.fill("Content", "new password")
	b.click("Change")
	c.waitInContainer("vault-app", "cat root/run/secrets/password", "new password")

	b.click("site.conf")
	b.waitText("größe " + hostile)
	b.check("config")
	b.click("Change config site.conf")
	b.click("Change")
	b.waitText("The content of config site.conf is unchanged.")
	b.follow("#/secrets")
	b.click("Remove config site.conf")
	b.click("Remove")
	b.waitText("No configs found.")
}

func removeImages(c *cluster, b *browser) {
	c.lab.Board(1).Exec("sh", "-c", "podman tag localhost/sensor:1 localhost/spare:2 && podman save -q -o /tmp/i.tar localhost/spare:2 && piccolo image push /tmp/i.tar")
	b.open("#/images")
	b.waitText("spare:2", "unused")
	if eval[bool](b, `/[0-9a-f]{64}/.test(document.body.innerText)`) {
		c.t.Errorf("the page shows a whole digest:\n%s", b.text())
	}
	b.check("images")
	b.enter("Remove unused images")
	b.enter("Remove unused images")
	b.waitText("Removed 1 image.", "No images found.")
}

func showNetwork(c *cluster, b *browser) {
	c.deploy(blogApp)
	b.open("#/network")
	b.waitText("blog/web", "8081:8080/tcp", "1 of 1", "board1 to board2")
	b.check("network")
}

// followUpgrade starts an upgrade that the boards refuse, because they have no systemd.
func followUpgrade(c *cluster, b *browser) {
	b.open("#/upgrades")
	b.waitText("trusts no release key", "board1")
	key, board := releasetest.NewKey(c.t), c.lab.Board(1)
	releasetest.Write(c.t, filepath.Join(fmt.Sprintf("/proc/%d/root", board.InitPID()), "root/dist"), releasetest.Options{Key: key, Version: "v9.0.0", Time: time.Now()})
	board.Exec("sh", "-c", "piccolo upgrade trust "+key.Public+" && piccolo upgrade --detach /root/dist")
	b.open("#/upgrades")
	b.waitText("The upgrade to v9.0.0 is stopped", "Failed", "signed with a trusted key")
	b.check("upgrades")
	b.enter("Resume")
	b.enter("Resume")
	b.waitNoDialog()
}

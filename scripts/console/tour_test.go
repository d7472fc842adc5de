//go:build lab && long

package console

import (
	"cmp"
	"os"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// TestMainPages is what CI runs, with `make test-console`. It deploys an app through the console, and then opens every
// page. Like every test here, it fails on an error in the browser's console.
func TestMainPages(t *testing.T) {
	c := withoutBoards(t, 1)
	password := c.user("anna", auth.Rights{Role: auth.RoleAdmin})
	c.acceptUploads()
	b := c.browser()
	b.signInAs("anna", password)

	b.click("Deploy")
	b.fill(pasteField, strings.TrimSpace(shop))
	b.click("Show the plan")
	b.waitText("Plan for shop")
	b.click("Deploy shop")
	b.waitText("App shop is running: revision 1, 3 of 3 instances are ready.")

	// This cluster has no hostile text for these pages to show.
	instead := map[string]string{"#/alerts": "Channels", "#/users": "anna", "#/": c.names[0]}
	for _, s := range screens(c.names[0]) {
		b.follow(s.route)
		b.waitInMain(cmp.Or(instead[s.route], s.shows))
	}

	b.follow("#/apps/shop")
	b.click("Compose")
	b.waitFor(`document.querySelector('main textarea')?.value.includes('localhost/web:1')`)
	b.click("Revisions")
	b.waitFor(`document.querySelector('.tabs [aria-current]').textContent === 'Revisions'`)
	b.waitLoaded()
	b.click("Charts")
	b.waitFor(`/No metrics in this period|Memory/.test(document.querySelector('main').innerText)`) // they take two minutes
}

// acceptUploads restarts a master in this process with the command that reads the deploy page's files.
func (c *cluster) acceptUploads() {
	c.t.Helper()
	self, err := os.Executable()
	c.must(err)
	master := c.local.Master()
	master.Options.ReadUpload = []string{self, "read-upload"}
	master.Restart()
	c.local.WaitStatus(master, topology.StatusReady)
	c.api = master.API()
}

// waitInMain is like waitText, but ignores the menu.
func (b *browser) waitInMain(text string) {
	b.t.Helper()
	b.waitFor(`document.querySelector('main').innerText.includes(` + quote(text) + `)`)
}

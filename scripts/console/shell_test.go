//go:build lab && long

package console

import (
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/auth"
)

// withoutBoards is a cluster in this process, for what needs no cables and no real containers.
func withoutBoards(t *testing.T, nodes int) *cluster {
	t.Helper()
	c := &cluster{t: t}
	c.startLocal(nodes, 1)
	return c
}

func (b *browser) waitFocusOnHeading(title string) {
	b.t.Helper()
	b.waitFor(`document.activeElement.matches('h1') && document.title === ` + quote(title+" · Piccolo"))
}

func TestSignInAndOut(t *testing.T) {
	c := withoutBoards(t, 1)
	password := c.user("anna", auth.Rights{Role: auth.RoleViewer})
	b := c.browser()
	b.open("#/nodes")
	if eval[bool](b, `!!document.querySelector('[role=alert]')`) {
		t.Errorf("a first visit begins with a complaint: %s", b.text())
	}
	b.enter("Does the browser warn about the certificate?")
	b.check("signin")
	if ca := eval[string](b, `fetch(document.querySelector('a[download]').href).then((r) => r.text())`); !strings.Contains(ca, "BEGIN CERTIFICATE") {
		t.Errorf("the link to the CA gives %q", ca)
	}

	b.fill("API key", hostile)
	b.press(kb.Enter)
	b.waitFor(`document.querySelector('[role=alert]')?.innerText.includes('piccolo key create')`)
	b.check("")

	b.enter("With a password")
	b.tabTo("Name")
	b.press("anna" + kb.Tab + password + kb.Enter)
	b.waitFocusOnHeading("Nodes") // where the address pointed

	b.enter("Skip to content")
	b.waitFocusOnHeading("Nodes")
	b.view(phone, false)
	b.enter("Menu")
	b.check("menu")
	b.enter("Topology")
	b.waitFocusOnHeading("Topology")
	b.view(desktop, false)

	b.enter("Sign out")
	b.waitText("Sign in to Piccolo")
	b.open("#/")
	b.waitText("Sign in to Piccolo")
}

func TestWrongClockAndEndedSession(t *testing.T) {
	c := withoutBoards(t, 1)
	b := c.as(auth.RoleViewer)
	eval[bool](b, `{ const real = Date.now; Date.now = () => real() + 3.5 * 3600e3; true }`)
	b.waitText("The cluster's clock is 3 h behind this device's")
	b.click(c.names[0])
	b.waitText("Joined")
	if text := b.text(); strings.Contains(text, "h ago") {
		t.Errorf("times go by the device's clock: %s", text)
	}
	b.check("")

	keys, err := c.api.Keys(t.Context())
	c.must(err)
	c.must(c.api.RemoveKey(t.Context(), keys[0].ID))
	b.waitText("The session has ended", "Sign in to Piccolo")
	b.check("")
}

func TestMenuOfEachRole(t *testing.T) {
	c := withoutBoards(t, 1)
	for role, want := range map[auth.Role]string{
		auth.RoleMetrics:  "",
		auth.RoleViewer:   "Overview Apps Volumes Secrets Images Topology Nodes Forecast Network Upgrades Events Alerts",
		auth.RoleOperator: "Overview Apps Deploy Logs Volumes Secrets Images Topology Nodes Forecast Network Upgrades Events Alerts",
		auth.RoleAdmin:    "Overview Apps Deploy Logs Volumes Secrets Images Topology Nodes Forecast Network Upgrades Events Alerts Users Audit",
	} {
		t.Run(string(role), func(t *testing.T) {
			b := c.with(t).as(role)
			if got := eval[string](b, `[...document.querySelectorAll('nav a')].map((a) => a.innerText.match(/\w+/)).join(' ')`); got != want {
				t.Errorf("the menu is %q, want %q", got, want)
			}
			b.open("#/nodes/" + c.names[0])
			if role == auth.RoleMetrics {
				b.waitText("The role metrics cannot access this page")
			}
			if offered := slices.Contains(b.controls("button"), "Drain"); offered != (role == auth.RoleAdmin) {
				t.Errorf("the buttons are %q", b.controls("button"))
			}
		})
	}
}

// The page switches to another master, continues without a quorum, and finally reports that it has no connection.
func TestPageSurvivesLostMasters(t *testing.T) {
	needsBoards(t)
	c := startMasters(t, 3, 3)
	b := c.as(auth.RoleAdmin)
	b.open("#/topology")

	c.kill(0)
	b.waitText("You are now on")
	b.waitFor(`location.hash === '#/topology'`) // and without the ticket
	b.waitFor(`document.querySelector('.thing.bad')?.textContent.startsWith(` + quote(c.names[0]) + `) && document.querySelector('.thing.leader')`)
	b.check("moved")

	here := slices.Index(c.urls, eval[string](b, "location.origin"))
	if here < 1 {
		t.Fatalf("the page is at %s", eval[string](b, "location.href"))
	}
	b.click("Dismiss")
	c.kill(3 - here)
	b.waitText("The masters have no quorum")
	b.url = c.urls[here]
	b.open("#/")
	b.waitText("The masters have no quorum", "The cluster has errors", "piccolo recover")
	b.check("no-majority")

	c.kill(here)
	b.waitText("No connection to", "Showing data from", "Cluster state unknown")
	b.check("lost")
}

// TestPageReconnects: what happened while the only master was away is shown when it is back.
func TestPageReconnects(t *testing.T) {
	c := withoutBoards(t, 2)
	b := c.as(auth.RoleViewer)
	b.waitText("2 of 2")
	c.kill(0)
	b.waitText("No connection to")
	c.kill(1)
	c.local.Node(0).Start()
	b.waitNoText("No connection to")
	b.waitText(c.names[1]+" is lost", "1 of 2")
}

//go:build lab && long

package console

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/network"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store/storetest"
)

// copiedSession is what a user of the same computer could take from a browser.
type copiedSession struct{ cookie, proof string }

func (b *browser) copySession() copiedSession {
	b.t.Helper()
	cookies := mustCall(b, network.GetCookies, network.GetCookiesParams{}).Cookies
	if len(cookies) != 1 {
		b.t.Fatalf("the page has %d cookies", len(cookies))
	}
	return copiedSession{
		cookie: cookies[0].Name + "=" + cookies[0].Value,
		proof:  eval[string](b, `localStorage.getItem('piccolo-proof')`),
	}
}

// waitAnswer waits until a node of a cluster without boards answers a session with a text.
func (c *cluster) waitAnswer(node int, s copiedSession, text string) {
	c.t.Helper()
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	c.eventually(c.names[node]+" answers "+text, func() error {
		r, err := http.NewRequestWithContext(c.t.Context(), "GET", c.urls[node]+"/api/v1/console/session", nil)
		c.must(err)
		r.Header = http.Header{"Cookie": {s.cookie}, "Piccolo-Proof": {s.proof}}
		answer, err := transport.RoundTrip(r)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if body, _ := io.ReadAll(answer.Body); !strings.Contains(string(body), text) {
			return fmt.Errorf("it answers %.300s", body)
		}
		return nil
	})
}

const signedOut = "its user has signed out"

// The page switches masters with its session. Signing out there also ends it on the master that was away.
func TestSessionFollowsASwitchOfMasters(t *testing.T) {
	c := &cluster{t: t}
	c.startLocal(3, 3)
	c.eventually("all masters vote", func() error {
		nodes, err := c.api.Nodes(t.Context())
		for _, n := range nodes.Value {
			if n.Seat != "voter" {
				return fmt.Errorf("%s is a %s", n.Name, n.Seat)
			}
		}
		return err
	})
	b := c.as(auth.RoleAdmin)
	b.open("#/nodes")
	first := b.copySession()
	c.waitAnswer(1, first, "admin-key")

	c.kill(0)
	b.waitText("You are now on", "admin-key")
	b.waitFor(`location.hash === '#/nodes'`)
	here := slices.Index(c.urls, eval[string](b, "location.origin"))
	if here < 1 {
		t.Fatalf("the page is at %s", eval[string](b, "location.href"))
	}
	b.waitText("NotReady")
	b.click("Sign out")
	b.waitText("Sign in to Piccolo")
	if eval[bool](b, `!!document.querySelector('[role=alert]')`) {
		t.Errorf("signing out failed: %s", b.text())
	}
	c.local.Node(0).Restart()
	for node := range c.urls {
		c.waitAnswer(node, first, signedOut)
	}

	t.Log("without a quorum, a user can sign in and out, and learns how far that got")
	b.url = c.urls[0]
	token := c.key(auth.Rights{Role: auth.RoleViewer})
	c.kill(1)
	c.kill(2)
	b.signIn(token)
	b.waitText("The masters have no quorum")
	second := b.copySession()
	b.click("Sign out")
	b.waitText("Sign in to Piccolo", "The session has ended only on "+c.names[0]+" so far")
	b.check("signout-no-quorum")
	c.waitAnswer(0, second, signedOut)
	c.local.Node(1).Restart()
	c.waitAnswer(1, second, signedOut)
}

func TestSignInAtASub(t *testing.T) {
	c := withoutBoards(t, 2)
	sub := c.local.Node(1)
	sub.Options.APIPort = storetest.FreePort(t)
	sub.Options.SubConsole = true
	sub.Restart()
	c.urls[1] = fmt.Sprintf("https://127.0.1.2:%d", sub.Options.APIPort)
	c.waitAnswer(1, copiedSession{}, "requires a token")
	password := c.user("anna", auth.Rights{Role: auth.RoleOperator})
	b := c.browser()
	b.url = c.urls[1]
	b.signInAs("anna", password)

	c.deploy(shop)
	b.waitText("shop")
	b.click("shop")
	b.click("Stop shop")
	b.click("Stop")
	b.waitNoDialog()
	b.waitText("Stopped")

	session := b.copySession()
	c.waitAnswer(0, session, "anna")
	b.click("Sign out")
	b.waitText("Sign in to Piccolo")
	c.waitAnswer(0, session, signedOut)
	c.waitAnswer(1, session, signedOut)

	t.Log("a browser signs out even if no master responds")
	b.signInAs("anna", password)
	c.kill(0)
	b.waitText("No connection to")
	b.click("Sign out")
	b.waitText("Sign in to Piccolo", "the session may not have ended")
}

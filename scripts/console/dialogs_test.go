//go:build lab && long

package console

import (
	"net/http"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
)

func TestActionsShowTheirResults(t *testing.T) {
	c := withoutBoards(t, 2)
	b := c.as(auth.RoleAdmin)
	b.part(c, "closed dialog", closeRunningDialog)
	b.part(c, "double click", doubleClickForToken)
	b.part(c, "drain", followDrain)
}

func closeRunningDialog(c *cluster, b *browser) {
	statuses := make(chan int, 1)
	hook := c.webhook(func(w http.ResponseWriter, r *http.Request) {
		select {
		case status := <-statuses:
			w.WriteHeader(status)
		case <-c.t.Context().Done():
		}
	})
	nothingRouted := []alerting.Route{{Channels: []string{"slow"}, Apps: []string{"none"}}}
	config := alerting.Config{Channels: []alerting.Channel{{Name: "slow", Type: "webhook", URL: hook}}, Routes: nothingRouted}
	_, err := c.api.PutAlertConfig(c.t.Context(), config, false)
	c.must(err)
	begin := func() {
		b.click("Test slow")
		b.click("Test")
		b.waitInDialog("Working…")
	}
	const title = "“Test the channel slow” "

	b.open("#/alerts")
	begin()
	b.lacksControls("Cancel")
	b.click("Close")
	b.waitText(title + "is still running")
	statuses <- http.StatusOK
	b.waitText(title+"has finished", "Channel slow accepted")
	b.click("Dismiss")
	b.waitNoText(title)

	c.t.Log("a failure removes an earlier success")
	b.click("Add a channel")
	b.fill("Name", "slow")
	b.fill("Topic URL", hook+"/topic")
	b.press(kb.Enter)
	b.waitInDialog("already exists")
	b.waitNoText("Channel slow accepted")
	b.click("Cancel")
	b.waitNoDialog()

	c.t.Log("a failure is shown after Escape, and on another page")
	begin()
	b.press(kb.Escape)
	b.waitNoDialog()
	b.click("Nodes")
	b.waitText(title + "is still running")
	statuses <- http.StatusForbidden
	b.waitText(title+"has failed", "403")
	b.check("dialog-closed")
	b.click("Dismiss")
}

func doubleClickForToken(c *cluster, b *browser) {
	b.open("#/nodes?add")
	b.waitText("Valid join tokens")
	// The first click is answered before the second one, which the browser counts as part of a double click.
	b.click("Show the join command")
	b.waitText("Waiting for the board to join", "created in the console", "admin-key")
	eval[chromedp.Void](b, `{
		window.posts = 0;
		const real = fetch, button = document.querySelector('form button');
		window.fetch = (url, init) => { posts += init.method === 'POST'; return real(url, init); };
		button.dispatchEvent(new MouseEvent('click', {detail: 2, bubbles: true, cancelable: true}));
	}`)
	if posts := eval[int](b, "posts"); posts != 0 {
		c.t.Errorf("the second click of a double click sent %d requests", posts)
	}
	if posts := eval[int](b, `{ const form = document.querySelector('form'); form.requestSubmit(); form.requestSubmit(); posts }`); posts != 1 {
		c.t.Errorf("two submissions at once sent %d requests", posts)
	}
	b.waitFor(`/created in the console[^]*created in the console/.test(document.querySelector('tbody').innerText)`)
	b.check("join-tokens")
}

func followDrain(c *cluster, b *browser) {
	c.deploy(shop)
	b.open("#/nodes/" + c.names[1])
	b.click("Drain")
	b.waitInDialog("shop/web to " + c.names[0])
	b.check("drain-preview")
	b.click("Drain")
	b.waitText("The node is drained", "Moved away")
	b.waitFor(`/shop\/web\/\d\s+` + c.names[0] + `/.test(document.querySelector('table').innerText)`)
	b.check("drained")

	b.open("#/audit")
	b.waitText("drain node")
	b.fill("User or key", eval[string](b, `[...document.querySelectorAll('tbody tr')]
		.find((row) => row.innerText.includes('drain node')).querySelector('[data-label=User] div').firstChild.textContent`))
	b.click("Filter")
	b.waitRows("admin admin-key")
}

func TestLostNodeIsAnErrorEvent(t *testing.T) {
	c := withoutBoards(t, 2)
	b := c.as(auth.RoleViewer)
	c.deploy(shop)
	b.open("#/events?severity=error")
	c.kill(1)
	b.waitText("NotReady", c.names[1]+" is lost")
	b.waitRows("error")
	b.check("events-errors")
}

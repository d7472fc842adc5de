//go:build lab && long

package console

import (
	"testing"

	"piccolo.io/piccolo/node/auth"
)

// waitRows waits until the page's tables have rows, and each has the text. It ignores the summaries of folded events.
func (b *browser) waitRows(text string) {
	b.t.Helper()
	b.waitFor(`((rows) => rows.length && rows.every((row) => row.innerText.includes(` + quote(text) + `)))([...document.querySelectorAll('tbody tr:not(:has(.disclose))')])`)
}

func TestEventsPage(t *testing.T) {
	t.Parallel()
	c := start(t, 2)
	b := c.as(auth.RoleViewer)
	b.open("#/events")

	t.Log("events appear as they come")
	c.deploy(shop)
	b.waitText("shop")
	b.waitText("routine events")
	b.check("events")
	b.waitFor(`document.body.innerText.includes('assigned to') || document.querySelector('td [aria-expanded=false]')?.click()`)

	t.Log("but not while the page is paused")
	b.enter("Pause")
	b.waitText("Paused")
	c.alertRules(nil, c.boardRule(hostile))
	other := c.as(auth.RoleViewer)
	other.open("#/events")
	other.waitText(hostile)
	other.check("")
	b.waitNoText(hostile)
	b.enter("Resume")
	b.waitText(hostile)

	t.Log("filters, which a link keeps")
	b.choose("Node", c.names[1])
	b.waitRows(c.names[1])
	b.choose("Node", "All nodes")
	b.choose("Kind", "Placed")
	b.waitRows("assigned to")
	b.choose("Kind", "All kinds")
	b.choose("Since", "1 hour ago")
	b.tabTo("Search")
	b.press("SHOP")
	b.waitRows("shop")
	b.waitFor(`location.hash === '#/events?search=SHOP&since=1h'`)
	b.open("#/events?search=SHOP&since=1h")
	b.waitRows("shop")
	if search, since := b.value("Search"), b.value("Since"); search != "SHOP" || since != "1h" {
		t.Errorf("the fields have %q and %q", search, since)
	}
	b.fill("Search", hostile)
	b.waitRows(hostile)
	b.fill("Search", "what never happened")
	b.waitText("No matching events found.")
}

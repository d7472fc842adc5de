//go:build lab && long

package console

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

func TestAuditPage(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	c.deploy(shop)
	c.user("anna", auth.Rights{Role: auth.RoleViewer})
	b := c.as(auth.RoleAdmin)
	b.open("#/users")
	b.click("Remove anna")
	b.click("Remove")
	b.waitText("User anna removed.")
	b.enter("Audit")
	b.waitText("remove user", "add user", "deploy")

	t.Log("verify")
	b.enter("Verify")
	b.waitText("are intact.")
	entries, err := c.api.Audit(t.Context(), api.AuditQuery{})
	c.must(err)
	last := eval[int](b, `Number(/Entries 1 to (\d+)/.exec(document.body.innerText)[1])`)
	b.waitText(fmt.Sprintf("The hash of the last entry is %s.", entries[last-1].Hash))
	b.check("audit")

	t.Log("filter")
	b.tabTo("User or key")
	b.press("admin-key" + kb.Enter)
	b.waitRows("admin-key")
	b.fill("User or key", "")
	b.fill("App", "shop")
	b.choose("Since", "1 day ago")
	b.waitRows("shop")
	b.fill("App", hostile)
	b.click("Filter")
	b.waitText("No matching audit entries found.")

	t.Log("an attempt that was refused is there, as text")
	if _, err := c.api.AddUser(t.Context(), api.UserRequest{Name: hostile, Rights: auth.Rights{Role: auth.RoleViewer}}); err == nil {
		t.Fatal("a user with that name was made")
	}
	b.fill("App", "")
	b.eventually("the audit has the attempt", func() error {
		if b.click("Filter"); !eval[bool](b, `document.querySelector('tbody')?.innerText.includes('<img src=x') ?? false`) {
			return fmt.Errorf("it has not")
		}
		return nil
	})
	b.check("")
}

//go:build lab && long

package console

import (
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"
	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

func (c *cluster) wantRights(name string, want auth.Rights) {
	c.t.Helper()
	users, err := c.api.Users(c.t.Context())
	c.must(err)
	if !slices.ContainsFunc(users, func(u api.User) bool { return u.Name == name && cmp.Equal(u.Rights, want) }) {
		c.t.Fatalf("the users are %+v, want %s with %+v", users, name, want)
	}
}

func (c *cluster) keyOf(name string) api.Key {
	c.t.Helper()
	keys, err := c.api.Keys(c.t.Context())
	c.must(err)
	i := slices.IndexFunc(keys, func(k api.Key) bool { return k.Name == name })
	if i < 0 {
		c.t.Fatalf("%s has no key among %+v", name, keys)
	}
	return keys[i]
}

// An administrator's changes apply in another browser, whose session expires while its page is open.
func TestUsersPage(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	b, other := c.as(auth.RoleAdmin), c.browser()
	b.open("#/users")
	b.waitText("No users found.")

	t.Log("add a user with the keyboard, after a name that is refused")
	b.enter("Add a user")
	b.tabTo("Name")
	b.press(hostile + kb.Enter)
	b.waitText("invalid name", "<img src=x")
	b.check("")
	b.fill("Name", "anna")
	b.tabTo("viewer")
	b.press(kb.ArrowDown)
	b.tabTo("Can run commands in containers")
	b.press(" ")
	b.tabTo("Apps")
	b.press("shop, blog shop" + kb.Enter)
	b.waitText("User anna created with role operator.", "operator with exec")
	c.wantRights("anna", auth.Rights{Role: auth.RoleOperator, Exec: true, Apps: []string{"blog", "shop"}})

	t.Log("change the rights")
	b.click("Change anna")
	if apps := b.value("Apps"); apps != "blog, shop" {
		t.Errorf("the field Apps has %q", apps)
	}
	b.check("users-change")
	b.click("viewer")
	b.fill("Apps", "")
	b.click("Change")
	b.waitText("User anna now has role viewer; apps: all.")
	c.wantRights("anna", auth.Rights{Role: auth.RoleViewer})

	t.Log("set a password")
	b.click("Set password of anna")
	b.fill("Password", hostile)
	b.fill("Confirm password", "another one")
	b.click("Set password")
	b.waitText("Passwords do not match")
	b.fill("Confirm password", hostile)
	b.click("Set password")
	b.waitText("Password of user anna updated.")
	other.signInAs("anna", hostile)
	other.open("#/events")

	t.Log("a program's key is shown once")
	b.click("Create a key")
	b.fill("Name", "ci")
	b.click("operator")
	b.fill("Description", "deploys from main")
	b.choose("Expires", "Never")
	b.click("Create a key")
	b.waitText("for ci, role operator, never expires", "shown only once", "deploys from main")
	token := eval[string](b, `document.querySelector('.secret').innerText`)
	b.check("")
	b.click("Hide the key")
	b.waitText("cannot be shown again")
	if strings.Contains(eval[string](b, "document.body.innerHTML + JSON.stringify([localStorage, sessionStorage, location])"), token) {
		t.Error("the page keeps the key")
	}
	b.open("#/users")
	b.check("users")

	t.Log("a user's key")
	b.click("Create a key")
	b.choose("Owner", "User anna")
	b.fill("Description", hostile)
	b.click("Create a key")
	b.waitText("for anna, role viewer, valid until", hostile)
	b.check("")
	if key := c.keyOf("anna"); !key.OfUser || key.Description != hostile {
		t.Errorf("the key is %+v", key)
	}

	t.Log("a user who is removed is signed out, and the next user continues at that page")
	b.click("Remove anna")
	b.waitText("This removes anna and 1 key")
	b.click("Remove")
	b.waitText("User anna removed.")
	b.waitNoText(hostile)
	other.waitText("session has ended")
	other.waitNoText("Cluster events, newest first")
	other.check("session-ended")
	other.fill("API key", token)
	other.submitSignIn()
	other.waitText("Cluster events, newest first")

	t.Log("so is one whose key is removed")
	b.click("Remove key " + c.keyOf("ci").ID)
	b.click("Remove")
	b.waitNoText("deploys from main")
	other.waitText("session has ended")
}

//go:build lab && long

package console

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// Who may do something, as names of the users of TestEveryRole. "shopkeeper" is an operator of one app, with exec.
const (
	admins    = "admin"
	unlimited = "operator " + admins
	operators = "shopkeeper " + unlimited
	readers   = "viewer " + operators
	withExec  = "shopkeeper " + admins
)

func among(who, name string) bool { return slices.Contains(strings.Fields(who), name) }

// screen is a route, with who may open it, a text that shows its data, and who has the controls whose names begin so.
type screen struct {
	route, menu, who, shows string
	controls                map[string]string
}

// screens ends with the route at which a sign-in ends.
func screens(node string) []screen {
	return []screen{
		{"#/topology", "Topology", readers, node, nil},
		{"#/nodes", "Nodes", readers, node, map[string]string{"Add a board": admins}},
		{"#/forecast", "Forecast", readers, "need a person", nil},
		{"#/forecast/" + node, "", readers, "stays down", map[string]string{"shop/": readers, "blog/": "viewer " + unlimited}},
		{"#/network", "Network", "viewer " + unlimited, "Services", nil},
		{"#/upgrades", "Upgrades", readers, node, nil},
		{"#/nodes/" + node, "", readers, "sensor", map[string]string{"Drain": admins, "Logs of": operators, "Terminal of": withExec}},
		{"#/apps", "Apps", readers, "shop", map[string]string{"Deploy an app": operators, "blog": "viewer " + unlimited}},
		{"#/apps/shop", "", readers, "sensor", map[string]string{"Restart": operators, "Update images": operators, "Stop": operators, "Compose": operators, "Remove": operators}},
		{"#/secrets", "Secrets", readers, "No secrets found.", map[string]string{"Add a secret": unlimited}},
		{"#/apps/shop?tab=rules", "", readers, "This app has no rules", nil},
		{"#/images", "Images", readers, "No images found.", map[string]string{"Check for updates": readers}},
		{"#/volumes", "Volumes", readers, "No volumes found.", map[string]string{"Add a target": admins}},
		{"#/deploy", "Deploy", operators, "Compose", nil},
		{"#/logs?app=shop", "Logs", operators, "shop", nil},
		{"#/terminal", "", withExec, "shop", nil},
		{"#/events", "Events", readers, "shop", nil},
		{"#/operations", "Operations", readers, "No operations found.", nil},
		{"#/alerts", "Alerts", readers, hostile, map[string]string{
			"Acknowledge Rule/hot": unlimited, "Silence Rule/hot": unlimited, "Add a silence": operators,
			"End the silence for app shop": operators, "End the silence for kind": unlimited, "Test phone": admins,
			"Add a channel": admins, "Remove channel": admins,
		}},
		{"#/users", "Users", admins, hostile, map[string]string{"Add a user": admins, "Remove viewer": admins, "Remove admin": "", "Change admin": ""}},
		{"#/audit", "Audit", admins, "deploy", nil},
		{"#/", "Overview", readers, hostile, nil},
	}
}

// follow goes to another page as a link does, without loading the console again.
func (b *browser) follow(route string) {
	b.t.Helper()
	eval[chromedp.Void](b, `document.querySelector('main h1').dataset.left = ''; location.hash = `+quote(route))
	b.waitFor(`document.querySelector('main h1:not([data-left])')`)
	b.waitLoaded()
}

// wantControls waits until a user has the controls that he is to have, and none of the others.
func (b *browser) wantControls(user string, controls map[string]string) {
	b.t.Helper()
	b.eventually(user+" has the right controls", func() error {
		names := b.controls("")
		for _, prefix := range slices.Sorted(maps.Keys(controls)) {
			has := slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, prefix) })
			if has != among(controls[prefix], user) {
				return fmt.Errorf("%q is there: %t, among %q", prefix, has, names)
			}
		}
		return nil
	})
}

// hostileCluster has two apps, and hostile text wherever the API accepts it.
func hostileCluster(t *testing.T) *cluster {
	c := start(t, 1)
	c.alertRules([]alerting.Channel{{Name: "phone", Type: "webhook", URL: c.webhook(func(http.ResponseWriter, *http.Request) {})}}, c.boardRule(hostile))
	c.deploy(shop + "    labels: {title: " + quote(hostile) + "}\n    environment: {TITLE: " + quote(hostile) + "}\n")
	c.deploy("{name: blog, services: {feed: {image: 'localhost/worker:1'}}}")
	for _, r := range []api.SilenceRequest{{Kind: hostile}, {App: "shop"}} {
		r.For, r.Comment = topology.Duration(alerting.MaxSilence), hostile+strings.Repeat("w", 80)
		_, err := c.api.AddSilence(t.Context(), r)
		c.must(err)
	}
	_, err := c.api.CreateKey(t.Context(), api.KeyRequest{Name: strings.Repeat("w", topology.MaxNameLength), Rights: &auth.Rights{Role: auth.RoleViewer}, Description: hostile})
	c.must(err)
	return c
}

// TestEveryRole opens every route with every role.
func TestEveryRole(t *testing.T) {
	t.Parallel()
	c := hostileCluster(t)
	users := map[string]auth.Rights{
		"metrics": {Role: auth.RoleMetrics}, "viewer": {Role: auth.RoleViewer}, "operator": {Role: auth.RoleOperator}, "admin": {Role: auth.RoleAdmin},
		"shopkeeper": {Role: auth.RoleOperator, Apps: []string{"shop"}, Exec: true},
	}
	passwords := map[string]string{}
	for name, rights := range users {
		passwords[name] = c.user(name, rights)
	}
	for _, user := range slices.Sorted(maps.Keys(users)) {
		t.Run(user, func(t *testing.T) {
			b := c.with(t).browser()
			b.signInAs(user, passwords[user])
			menu := eval[string](b, `document.querySelector('nav').innerText`)
			for _, s := range screens(c.names[0]) {
				if s.menu != "" && strings.Contains(menu, s.menu) != among(s.who, user) {
					t.Errorf("%s is for %s, and the menu has %q", s.menu, s.who, menu)
				}
				b.follow(s.route)
				if !among(s.who, user) {
					b.waitText("cannot access this page")
					continue
				}
				b.waitFor(`document.querySelector('main').innerText.includes(` + quote(s.shows) + `)`)
				b.wantControls(user, s.controls)
				if text := b.text(); strings.Contains(text, "ermission denied") {
					t.Errorf("%s asks for what the role may not have:\n%s", s.route, text)
				}
				b.check("")
			}
			if !among(readers, user) {
				b.check("") // the refusal
			}
		})
	}
}

// TestHostileInput types markup into every field of every page, and puts it into addresses.
func TestHostileInput(t *testing.T) {
	t.Parallel()
	c := hostileCluster(t)
	b := c.as(auth.RoleAdmin)
	for _, s := range screens(c.names[0]) {
		b.follow(s.route)
		fields := slices.Concat(b.controls("textbox"), b.controls("searchbox"))
		for _, field := range fields {
			b.fill(field, hostile)
			b.press(kb.Enter)
		}
		if len(fields) > 0 {
			b.waitLoaded()
			b.check("")
		}
	}
	text := url.PathEscape(hostile)
	query := url.Values{}
	for _, name := range []string{"node", "container", "app", "service", "site", "user", "search", "kind", "since", "limit"} {
		query.Set(name, hostile)
	}
	for _, route := range []string{"nodes/" + text, "apps/" + text, "topology/" + text, "forecast/" + text, "forecast", text, "nodes", "logs", "terminal", "events", "audit"} {
		b.follow("#/" + route + "?" + query.Encode())
		b.check("")
	}
}

//go:build lab && long

package console

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func (c *cluster) label(node int, key, value string) {
	c.t.Helper()
	_, err := c.api.PatchNode(c.t.Context(), c.names[node], api.NodePatch{Labels: map[string]*string{key: &value}})
	c.must(err)
}

// TestOverviewTopologyAndNodes goes through the pages of one cluster while its cables are pulled.
func TestOverviewTopologyAndNodes(t *testing.T) {
	c := start(t, 3)
	c.deploy(shop)
	for node, site := range []string{"house", "house", "barn"} {
		c.label(node, "site", site)
	}
	b := c.as(auth.RoleAdmin)
	b.waitText("3 of 3", "1 of 1", "This cluster has one master and no failover")
	b.waitNoText("cpu_load")
	b.check("overview")

	b.enter("Topology")
	b.waitText("Site house", "Site barn")
	b.check("topology")
	b.enter("Site barn")
	b.waitFocusOnHeading("Nodes at site barn")
	b.waitFor(`document.querySelectorAll('tbody tr').length === 1`)
	b.open("#/nodes")
	b.check("nodes")

	drainAndResume(c, b)
	if c.lab != nil {
		pullCables(c, b)
	}
}

// drainAndResume uses the keyboard alone, on a node that has work.
func drainAndResume(c *cluster, b *browser) {
	c.t.Helper()
	instances, err := c.api.Instances(c.t.Context(), "shop")
	c.must(err)
	instance := instances.Value[0]
	b.enter(instance.NodeName)
	b.waitFocusOnHeading(instance.NodeName)
	b.waitText("site=", "shop/"+instance.Service)
	b.waitFor(`document.querySelector('.chart figcaption')?.innerText.includes('%')`)
	b.tabTo("Logs of " + instance.ID)
	b.tabTo("Terminal of " + instance.ID)
	b.check("node")

	b.enter("Drain")
	b.waitText("Moves to other nodes")
	b.check("drain")
	b.press(kb.Escape)
	b.waitFor(`!document.querySelector('dialog')`)
	if focused := b.focused(); focused != "Drain" {
		c.t.Errorf("after Escape the focus is on %q", focused)
	}
	b.press(kb.Enter)
	b.waitText("Moves to other nodes")
	b.enter("Drain")
	b.waitNoDialog()
	b.waitText("No instances on this node", "The node is drained")
	b.waitFor(`document.getElementById('announcer').textContent.includes(' is Maintenance')`)

	b.enter("Resume")
	b.waitText("can receive instances again")
	b.enter("Resume")
	b.waitNoDialog()
	b.waitFor(`document.querySelector('.lead .state').innerText === 'Ready'`)
}

func pullCables(c *cluster, b *browser) {
	c.t.Helper()
	b.open("#/topology")
	c.lab.Cut(c.lab.Board(2), c.lab.Board(3))
	b.waitFor(`document.querySelector('.picture .bad-link') && document.querySelector('.picture .cable.weak')`)
	b.check("topology-degraded")
	c.lab.Heal()
	b.waitFor(`!document.querySelector('.picture .bad-link') && document.querySelectorAll('.thing.ok').length === 3`)

	c.lab.Board(3).Unplug()
	b.waitFor(`document.querySelector('.picture .cable.cut')`)
	b.check("topology-unplugged")
	b.enter("board3, sub, NotReady")
	b.waitText("Unreachable", "check its power, cable and Wi-Fi")
	b.check("node-unplugged")
	b.enter("Overview")
	b.waitText("The cluster has errors", "board3 is lost", "check its power, cable and Wi-Fi")
	b.check("overview-unplugged")
	c.lab.Board(3).Plug()
	b.waitNoText("board3 is lost")
}

// TestWaitingBoardsAreApprovedOrRefused: one is approved and one refused, with the keyboard alone.
func TestWaitingBoardsAreApprovedOrRefused(t *testing.T) {
	c := withoutBoards(t, 1)
	cluster, err := c.api.Topology(t.Context())
	c.must(err)
	cluster.Value.Config.Approval = topology.ApprovalManual
	_, err = c.api.PutTopology(t.Context(), cluster.Value)
	c.must(err)
	b := c.as(auth.RoleAdmin)
	decide := func(name, button string) error {
		options, ended := c.local.JoinOptions(c.local.Prepare(name)), make(chan error, 1)
		go func() {
			_, err := setup.Join(t.Context(), options)
			ended <- err
		}()
		b.enter("Overview")
		b.waitText(name + " is waiting for approval")
		b.enter(name)
		b.waitText("Join requested")
		b.enter(button)
		b.waitInDialog(button + " " + name + "?")
		b.check("")
		b.enter(button)
		b.waitNoDialog()
		return <-ended
	}
	if err := decide("stranger", "Reject"); !errors.Is(err, topology.ErrRemoved) {
		t.Errorf("the board that was refused got the error: %v, want ErrRemoved", err)
	}
	b.waitFocusOnHeading("Nodes")
	c.must(decide("kitchen", "Approve"))
	b.waitFocusOnHeading("kitchen") // the button is gone
	b.enter("Audit")
	b.waitFor(`/approve node\s+kitchen/.test(document.querySelector('table').innerText)`)
}

func TestChildClusterInTheTopology(t *testing.T) {
	c, farm := withoutBoards(t, 2), withoutBoards(t, 1)
	child := farm.local
	b := c.as(auth.RoleViewer)
	b.open("#/topology")
	token, err := c.api.CreateToken(t.Context(), api.TokenRequest{Role: auth.RoleCluster})
	c.must(err)
	_, err = child.Master().API().JoinParent(t.Context(), workload.ParentRequest{Master: c.local.Init.API, Token: token.Token, Name: "farm"})
	c.must(err)
	b.tabTo("farm, cluster, 1 node, Connected")
	b.check("topology-child")
	b.enter("farm, cluster, 1 node, Connected")
	b.waitFocusOnHeading("farm")
	b.waitText(child.Master().Name)

	below := farm.as(auth.RoleViewer)
	below.open("#/topology")
	below.waitText("Parent cluster")
	below.check("topology-parent")
	below.enter("home, cluster, Connected")
	below.waitText("The parent of this cluster", "Connected", "farm")
	below.check("parent")

	c.must(child.Master().Stop())
	b.waitText("Disconnected", "the data below is from that time")
	b.check("child")
}

// TestHostileTextOnNodePages: a node's labels cannot be markup, but they can be long, and Podman and addresses can say anything.
func TestHostileTextOnNodePages(t *testing.T) {
	c := withoutBoards(t, 1)
	long := strings.Repeat("W", 63)
	c.label(0, "site", long)
	c.label(0, long, long)
	c.local.Master().Podman.Put(podman.Container{ID: strings.Repeat("a", 64), Name: hostile, Image: hostile, State: "running", Labels: map[string]string{"note": hostile}})
	c.local.Master().Podman.Touch()
	b := c.as(auth.RoleAdmin)
	for route, text := range map[string]string{
		"#/nodes/" + c.names[0]:                    hostile,
		"#/nodes/" + url.PathEscape(hostile):       hostile,
		"#/nodes?site=" + url.QueryEscape(hostile): hostile,
		"#/topology/" + url.PathEscape(hostile):    hostile,
		"#/topology":                               "Site WWW",
		"#/" + url.PathEscape(hostile):             "Page not found",
	} {
		b.open(route)
		b.waitText(text)
		b.check("")
	}

	b.click("Sign out")
	b.waitText("Sign in to Piccolo")
	b.signIn(c.key(auth.Rights{Role: auth.RoleOperator, Exec: true}))
	b.open("#/nodes/" + c.names[0])
	b.waitText(hostile)
	b.lacksControls("Terminal") // only an admin may enter a container of no app
}

// TestTopologyLayout: at any size the cards are wide enough for their text, inside the picture, and apart.
func TestTopologyLayout(t *testing.T) {
	b := withoutBoards(t, 1).browser()
	b.open("#/")
	for _, fault := range eval[[]string](b, `import('/ui/pages/topology-layout.js').then(({layout, cardHeight}) => {
		const faults = [], some = (n) => Array.from({length: n}, () => ({}));
		for (const width of [288, 358, 700, 992]) for (let boards = 1; boards <= 30; boards++) for (const sites of [1, 3]) {
			const masters = Math.min(boards, 3), away = sites > 1 ? (boards - masters) >> 2 : 0;
			const groups = [{title: 'Site', tiers: [some(masters), some(boards - masters - 2 * away)]}, ...some(away && 2).map(() => ({title: 'Site', tiers: [[], some(away)]}))];
			const {cards, height} = layout(groups, width);
			const fits = (c) => c.width >= 148 && c.x >= 0 && c.x + c.width <= width && c.y > 0 && c.y + cardHeight <= height;
			const overlap = (c, d) => c !== d && Math.abs(c.x - d.x) < c.width && Math.abs(c.y - d.y) < cardHeight;
			if (cards.length !== boards || !cards.every((c) => fits(c) && !cards.some((d) => overlap(c, d)))) faults.push(JSON.stringify({width, boards, sites, cards}));
		}
		return faults.slice(0, 3);
	})`) {
		t.Error(fault)
	}
}

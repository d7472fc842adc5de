package apps

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// networked is a cluster whose nodes have a network of their own.
func networked(t *testing.T, edit ...func(*Options)) *cluster {
	t.Helper()
	return newCluster(t, append([]func(*Options){func(o *Options) {
		o.Network, o.OwnPorts = true, []workload.PublishedPort{{HostPort: 7947, Protocol: "udp"}}
	}}, edit...)...)
}

// named is an app with one service for each list of ports, all on its default network.
func named(name string, ports ...[]workload.PublishedPort) workload.App {
	app := shop("a:1")
	one := app.Services[0]
	app.Name, app.Services, app.Networks = name, nil, map[string]workload.Network{"default": {}}
	for i, list := range ports {
		s := one
		s.Name = string(rune('a' + i))
		s.Spec.Networks, s.Spec.Ports = []workload.NetworkUse{{Name: "default"}}, list
		app.Services = append(app.Services, s)
	}
	return app
}

func tcp(port int) []workload.PublishedPort {
	return []workload.PublishedPort{{HostPort: port, ContainerPort: 80, Protocol: "tcp"}}
}

// deploy is what the API does with an app.
func (c *cluster) deploy(app workload.App) error {
	app, _ = c.Adapt(app)
	_, _, err := c.PutApp(c.t.Context(), app, Change{By: "admin", Reason: "deploy"})
	return err
}

// isOnCluster fails unless the newest revision of an app is on the cluster's network, or is not.
func (c *cluster) isOnCluster(app string, want bool) {
	c.t.Helper()
	if _, have, err := c.App(app); err != nil || have.OnCluster() != want {
		c.t.Errorf("%s on the cluster's network: %t, %v", app, have.OnCluster(), err)
	}
}

// What was deployed before comes to the cluster's network with its next
// deploy, and with nothing else.
func TestOldAppJoinsTheNetworkOnItsNextDeploy(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.ready("board")
	deploy := func() {
		t.Helper()
		runtest.OK(t, c.deploy(named("shop", []workload.PublishedPort{{HostPort: 80, ContainerPort: 80, Protocol: "tcp", OwnNode: true}})))
	}
	c.mustPutApp(named("shop", nil)) // as format 0 stored it
	runtest.OK(t, c.scale("shop", 2))
	c.isOnCluster("shop", false)
	deploy()
	c.isOnCluster("shop", true)
	if _, app, _ := c.App("shop"); !app.Services[0].Spec.Ports[0].OwnNode {
		t.Error("mode: host is lost")
	}
}

// newNodes are two nodes of today's format.
func (c *cluster) newNodes() {
	c.t.Helper()
	for _, id := range []string{c.self, c.ready("board").ID} {
		c.change(id, func(n *topology.Node) { n.Format, n.GossipPort = topology.Format, 7946 })
	}
}

// Every board serves a published port, for one service.
func TestPublishedPortBelongsToOneService(t *testing.T) {
	t.Parallel()
	c := networked(t)
	if err := c.deploy(named("old", tcp(81))); err != nil { // with Podman on its node
		t.Fatal(err)
	}
	c.newNodes()
	runtest.OK(t, c.deploy(named("blog", tcp(80))))
	for _, x := range []struct {
		app  workload.App
		want string
	}{
		{named("shop", tcp(80)), "80/tcp is used by service a of app blog"},
		{named("shop", []workload.PublishedPort{{HostPort: 80, ContainerPort: 80, Protocol: "tcp", OwnNode: true}}), "80/tcp is used by service a of app blog"},
		{named("shop", tcp(81)), "81/tcp is used by service a of app old"},
		{named("shop", tcp(7946)), "piccolo on board uses 7946/tcp"},
		{named("shop", []workload.PublishedPort{{HostPort: 7947, ContainerPort: 80, Protocol: "udp"}}), "piccolo uses 7947/udp"},
		{named("shop", tcp(82), tcp(82)), "a and b both publish 82/tcp"},
	} {
		_, _, tried := c.TryApp(first(c.Adapt(x.app)), nil)
		for way, err := range map[string]error{"deploy": c.deploy(x.app), "dry run": tried} {
			if !errors.Is(err, topology.ErrPortTaken) || !strings.Contains(err.Error(), x.want) {
				t.Errorf("%s: %v, want %q", way, err, x.want)
			}
		}
	}
	if _, _, err := c.App("shop"); err == nil {
		t.Error("what was refused is there")
	}
	if err := errors.Join(c.setStopped("blog", true), c.deploy(named("shop", tcp(80)))); err != nil {
		t.Errorf("the port of a stopped app: %v", err)
	}
	if err := c.setStopped("blog", false); !errors.Is(err, topology.ErrPortTaken) {
		t.Errorf("start of an app whose port has gone: %v, want ErrPortTaken", err)
	}
}

func first[A, B any](a A, _ B) A { return a }

// Of two apps that want a port at the same time one gets it.
func TestOneOfTwoConcurrentDeploysGetsThePort(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	done := make(chan error)
	names := []string{"a", "b", "c", "d"}
	for _, name := range names {
		go func() { done <- c.deploy(named(name, tcp(80))) }()
	}
	refused := 0
	for range names {
		if err := <-done; errors.Is(err, topology.ErrPortTaken) {
			refused++
		} else if err != nil {
			t.Error(err)
		}
	}
	if refused != len(names)-1 {
		t.Errorf("%d of %d were refused", refused, len(names))
	}
}

// Apps share a named network. The cluster provides it,
// unless the user has already created it.
func TestAppsShareANamedNetwork(t *testing.T) {
	t.Parallel()
	c := networked(t)
	joins := func(app, name string, n workload.Network) workload.App {
		a := named(app, nil)
		a.Networks = map[string]workload.Network{"default": {}, "front": n}
		a.Services[0].Spec.Networks = []workload.NetworkUse{{Name: "front"}}
		n.Name = name
		a.Networks["front"] = n
		return a
	}
	c.mustPutApp(joins("old", "lan", workload.Network{})) // as format 0 stored it
	c.newNodes()
	report := workload.Report{Node: "n-board", Complete: true, Networks: []string{"lan", "made", "podman"}}
	putRow(c.t, c.opts.Reports, report.Node, report)
	runtest.OK(t, c.deploy(joins("subnet", "fixed", workload.Network{Subnets: []string{"10.1.0.0/24"}})))
	external := workload.Network{External: true}
	for _, x := range []struct {
		network string
		leads   bool
		note    string
	}{
		{"proxy", true, "network proxy is new"},
		{"lan", true, "network lan: redeploy app old so that it can reach this app"},
		{"made", false, "network made was created manually on board"},
		{"fixed", false, ""},
	} {
		app, notes := c.Adapt(joins("shop", x.network, external))
		if app.OnCluster() != x.leads || len(notes) > 1 || !strings.HasPrefix(strings.Join(notes, ""), x.note) || x.note == "" && notes != nil {
			t.Errorf("%s: leads to all boards: %t, %q", x.network, app.OnCluster(), notes)
		}
	}
	runtest.OK(t, c.deploy(joins("web", "proxy", external)))
	if _, notes := c.Adapt(joins("shop", "proxy", external)); notes != nil {
		t.Errorf("on a network that another app is on: %q", notes)
	}
}

// TestAppJoinsTheNetworkOfAnotherApp: APP_NETWORK is the network of that app, whichever is deployed first.
func TestAppJoinsTheNetworkOfAnotherApp(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	tool := named("tool", nil)
	tool.Networks["default"] = workload.Network{Name: "iot_default", External: true}
	for _, x := range []struct {
		app   workload.App
		joins bool
		note  string
	}{
		{tool, false, "network iot_default is new: no other app is on it yet"},
		{named("iot", nil), false, "network iot_default: redeploy app tool so that it can reach this app"},
		{tool, true, ""},
		{named("iot", nil), false, ""},
	} {
		app, notes := c.Adapt(x.app)
		if app.Networks["default"].OfApp != x.joins || !app.OnCluster() || strings.Join(notes, "; ") != x.note {
			t.Errorf("%s: networks = %+v, notes = %q, want a cluster network with OfApp %v and note %q", app.Name, app.Networks, notes, x.joins, x.note)
		}
		runtest.OK(t, c.deploy(x.app))
	}
}

// TestFullNetworkRefusesApps: what has no place on the cluster's network is refused.
func TestFullNetworkRefusesApps(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	many := named("shop", nil)
	many.Services[0].Replicas = 2*topology.MaxContainers + 1
	wide := named("shop", nil)
	for i := range topology.MaxAppNetwork + 1 {
		name := "n" + strings.Repeat("x", i)
		wide.Networks[name] = workload.Network{}
		wide.Services[0].Spec.Networks = append(wide.Services[0].Spec.Networks, workload.NetworkUse{Name: name})
	}
	refused := func(app workload.App, want, advice string) {
		t.Helper()
		err := c.deploy(app)
		var hint interface{ Hint() string }
		if !errors.Is(err, topology.ErrClusterFull) || !strings.Contains(err.Error(), want) || !errors.As(err, &hint) || !strings.Contains(hint.Hint(), advice) {
			t.Errorf("error = %v, want %q with the hint %q", err, want, advice)
		}
	}
	if err := errors.Join(c.deploy(wide), c.deploy(many)); err != nil {
		t.Error(err)
	}
	many.Services[0].Replicas = 2*topology.MaxOverflowContainers + 1
	refused(many, "507 containers", "add a node")
}

// The range is the one that was asked for, or is free on the masters' boards.
func TestNetworkRangeIsTheRequestedOrAFreeOne(t *testing.T) {
	t.Parallel()
	c := networked(t)
	if r, err := c.networkRange(); err != nil || r != topology.NetworkRanges()[0] {
		t.Errorf("networkRange = %s, %v, want the first default range", r, err)
	}
	report := workload.Report{Node: c.self, Complete: true, Subnets: []string{"10.210.4.0/24"}}
	for _, next := range topology.NetworkRanges()[1:] {
		putRow(c.t, c.opts.Reports, c.self, report)
		if r, err := c.networkRange(); err != nil || r != next {
			t.Errorf("with %q: %s, %v", report.Subnets, r, err)
		}
		report.Subnets = append(slices.Clone(report.Subnets), next.String())
	}
	asked, err := topology.ParseNetworkRange("10.9.0.0/16")
	runtest.OK(t, err)
	c = networked(t, func(o *Options) { o.Range = asked })
	runtest.Eventually(t, "the range is kept before the first app", func() string {
		if have, _ := c.numbers.Get(numbersKey); have.Value.Range != asked {
			return "it is " + have.Value.Range.String()
		}
		return ""
	})
}

func TestPutAddressChecksTheService(t *testing.T) {
	t.Parallel()
	c, a := networked(t), netip.MustParseAddr("10.0.0.50")
	if err := c.deploy(named("shop", nil)); err != nil {
		t.Fatal(err)
	}
	c.newNodes()
	if err := c.Addresses.PutAddress(t.Context(), a, "shop/b", "anna"); !errors.Is(err, topology.ErrInvalid) || len(c.Addresses.Addresses()) > 0 {
		t.Errorf("an unknown service: %v, %v", err, c.Addresses.Addresses())
	}
	for _, follows := range []string{"shop/a", ""} {
		err := c.Addresses.PutAddress(t.Context(), a, follows, "anna")
		if got := c.Addresses.Addresses(); err != nil || len(got) != 1 || got[0].Follows != follows {
			t.Errorf("following %q: %+v, %v", follows, got, err)
		}
	}
}

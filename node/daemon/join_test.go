package daemon_test

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// joinAgain checks that join changes nothing on a member, and fails if its options differ from the membership.
func joinAgain(t *testing.T, c *nodetest.Cluster) {
	sub := c.Node(1)
	before := tree(t, sub.Options.DataDir)
	for what, try := range map[string]struct {
		change func(*setup.JoinOptions)
		want   string // empty where nothing is refused
	}{
		"as it is":        {func(*setup.JoinOptions) {}, ""},
		"nothing said":    {func(o *setup.JoinOptions) { o.Name, o.Role, o.Advertise = "", "", netip.AddrPort{} }, ""},
		"no token":        {func(o *setup.JoinOptions) { o.Token = "" }, ""},
		"another name":    {func(o *setup.JoinOptions) { o.Name = "other" }, "its name to other"},
		"another role":    {func(o *setup.JoinOptions) { o.Role = topology.RoleMaster }, "its role to master"},
		"another address": {func(o *setup.JoinOptions) { o.Advertise = netip.MustParseAddrPort("127.0.0.77:0") }, "its address to 127.0.0.77"},
	} {
		o := c.JoinOptions(sub)
		o.Name = "sub-1"
		try.change(&o)
		res, err := setup.Join(bounded(t), o)
		switch {
		case try.want == "" && (err != nil || !res.Already || res.NodeID != sub.ID || res.Name != sub.Name || res.Role != topology.RoleSub || res.Warnings == nil):
			t.Errorf("%s: join = %+v, %v, want the sub's existing membership", what, res, err)
		case try.want != "" && (!errors.Is(err, datadir.ErrMember) || !strings.Contains(err.Error(), try.want)):
			t.Errorf("%s: join = %v, want ErrMember with %q", what, err, try.want)
		}
	}
	if after := tree(t, sub.Options.DataDir); before["node.json"] != after["node.json"] || before["node.key"] != after["node.key"] {
		t.Error("the identity changed")
	}
}

// A board loses power while joining as a master, and joins again after the cluster has stopped waiting for it.
func TestInterruptedMasterJoinsAgain(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	m := c.Master()
	restart := func(seatLimit time.Duration) {
		ok(t, m.Stop())
		m.Options.SeatLimit = seatLimit
		m.Start()
	}
	second := c.AddMaster("second", func(n *nodetest.Node) {
		dir, err := datadir.Open(n.Options.DataDir)
		ok(t, err)
		ok(t, errors.Join(dir.Clear(pki.NodeKeyFile), dir.Close())) // an interrupted join leaves only the key
		// The short limit applies only between the joins, which can take longer on a busy machine.
		restart(time.Second)
		waitNode(t, m, n.ID, "demoted", func(n topology.Node) bool { return n.Role == topology.RoleSub })
		restart(0)
		token, err := m.API().CreateToken(bounded(t), api.TokenRequest{Role: topology.RoleMaster})
		ok(t, err)
		o := c.JoinOptions(n)
		o.Role, o.Token = topology.RoleMaster, token.Token
		res, err := setup.Join(bounded(t), o)
		ok(t, err)
		if res.NodeID != n.ID || res.Role != topology.RoleMaster {
			t.Errorf("it is %+v, and was %s", res, n.ID)
		}
	})
	c.WaitStatus(second, topology.StatusReady)
	waitNode(t, m, second.ID, "standby", func(n topology.Node) bool { return n.Seat == topology.SeatStandby })
}

func TestInitWarnsOfAForeignAddress(t *testing.T) {
	t.Parallel()
	for address, foreign := range map[string]bool{"127.0.0.1:0": false, "192.0.2.250:0": true} {
		o := machine(t)
		o.Advertise = netip.MustParseAddrPort(address)
		res, err := setup.Init(bounded(t), o)
		ok(t, err)
		if said := strings.Contains(strings.Join(res.Warnings, "\n"), "no interface of this machine has"); said != foreign {
			t.Errorf("%s: warnings = %q, want one about a foreign address: %t", address, res.Warnings, foreign)
		}
	}
}

// Without Podman, init reports the problem and its remedy once, and leaves no data directory.
func TestInitFailsCleanlyWithoutPodman(t *testing.T) {
	t.Parallel()
	o := machine(t)
	o.PodmanSocket = "/nowhere/podman.sock"
	_, err := setup.Init(bounded(t), o)
	const want = "the Podman socket is not responding: podman socket not found (/nowhere/podman.sock)"
	if !errors.Is(err, preflight.ErrNotReady) || strings.Contains(err.Error(), "try:") || strings.Count(err.Error(), "join") != 1 {
		t.Errorf("error = %v, want ErrNotReady that mentions join once and has no hint", err)
	}
	if _, err := os.Stat(o.DataDir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it left behind %v, %v, want ErrNotExist", tree(t, o.DataDir), err)
	}
	report, _, err := preflight.Check(bounded(t), o.Options, preflight.CheckOptions{})
	ok(t, err)
	for _, r := range report.Results {
		if r.Check == "podman" && (r.Severity != readiness.SeverityError || r.Found != want && !strings.Contains(r.Found, "not installed")) {
			t.Errorf("podman check = %+v, want an error with %q, or that Podman is not installed", r, want)
		}
	}
}

// interruptedChecks checks that canceled readiness checks report the cancellation, not a fault of the board.
func interruptedChecks(t *testing.T, c *nodetest.Cluster) {
	ctx, cancel := context.WithCancel(bounded(t))
	defer cancel()
	o := c.JoinOptions(c.Prepare("newcomer"))
	o.Progress = func(step string, _ bool) {
		if step == "checking this board" {
			cancel()
		}
	}
	const want = "check this board: context canceled"
	if _, err := setup.Join(ctx, o); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), want) {
		t.Errorf("join: %v", err)
	}
	for _, options := range []config.Options{o.Options, c.Master().Options} {
		if report, _, err := preflight.Check(ctx, options, preflight.CheckOptions{}); !errors.Is(err, context.Canceled) || len(report.Results) > 0 {
			t.Errorf("check: %+v, %v", report, err)
		}
	}
}

// checkOfAMember checks that a member gets a result for every check, although its own daemon holds the ports.
func checkOfAMember(t *testing.T, c *nodetest.Cluster) {
	stranger := machine(t)
	before, _, err := preflight.Check(bounded(t), stranger.Options, preflight.CheckOptions{})
	ok(t, err)
	report, _, err := preflight.Check(bounded(t), c.Master().Options, preflight.CheckOptions{})
	ok(t, err)
	if report.Gate != readiness.GateRunning || len(report.Results) != len(before.Results) {
		t.Errorf("gate %s with %d checks, %d before it was a member", report.Gate, len(report.Results), len(before.Results))
	}
	for _, r := range report.Results {
		// The dependencies are those of the machine's own Podman, and this cluster has a fake one.
		if skipped := r.Check == "ports" || r.Check == "master" || r.Check == "gossip" || r.Check == "dependencies"; skipped != (r.Severity == readiness.SeveritySkipped) {
			t.Errorf("check = %+v, want skipped: %t", r, skipped)
		}
	}
}

package daemon_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// TestJoinAgainRefusesWhatItDoesNotDo: a member that is told to be another
// says so, and one that is asked for nothing new stays as it is.
func TestJoinAgainRefusesWhatItDoesNotDo(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub := c.Node(1)
	for what, try := range map[string]struct {
		change func(*setup.JoinOptions)
		want   string // empty where nothing is refused
	}{
		"as it is":        {func(*setup.JoinOptions) {}, ""},
		"nothing said":    {func(o *setup.JoinOptions) { o.Name, o.Role, o.Advertise = "", "", netip.AddrPort{} }, ""},
		"no token":        {func(o *setup.JoinOptions) { o.Token = "" }, ""},
		"another name":    {func(o *setup.JoinOptions) { o.Name = "other" }, "the name other"},
		"another role":    {func(o *setup.JoinOptions) { o.Role = topology.RoleMaster }, "the role master"},
		"another address": {func(o *setup.JoinOptions) { o.Advertise = netip.MustParseAddrPort("127.0.0.77:0") }, "the address 127.0.0.77"},
	} {
		o := c.JoinOptions(sub)
		o.Name = "sub-1"
		try.change(&o)
		res, err := setup.Join(bounded(t), o)
		switch {
		case try.want == "" && (err != nil || !res.Already || res.Role != topology.RoleSub || res.Warnings == nil):
			t.Errorf("%s: %+v, %v", what, res, err)
		case try.want != "" && (!errors.Is(err, datadir.ErrMember) || !strings.Contains(err.Error(), try.want)):
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestInterruptedMasterJoinsAgain: the power goes while a board joins as a master, and
// it comes back when the cluster waits for it no longer.
func TestInterruptedMasterJoinsAgain(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true, SeatLimit: time.Second})
	m := c.Master()
	second := c.AddMaster("second", func(n *nodetest.Node) {
		dir, err := datadir.Open(n.Options.DataDir)
		ok(t, err)
		ok(t, errors.Join(dir.Clear(pki.NodeKeyFile), dir.Close())) // all that counts before the end
		nodetest.Eventually(t, nodetest.Patience, "it is a sub", func() error {
			a, err := m.API().Node(bounded(t), n.ID)
			if err == nil && a.Value.Role != topology.RoleSub {
				err = fmt.Errorf("it is a %s", a.Value.Role)
			}
			return err
		})
		ok(t, m.Stop())
		m.Options.SeatLimit = 0 // a busy machine needs longer
		m.Start()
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
	nodetest.Eventually(t, nodetest.Patience, "it has all data", func() error {
		n, err := c.Record(second)
		if err == nil && n.Seat != topology.SeatStandby {
			err = fmt.Errorf("it is a %s, %q", n.Role, n.Seat)
		}
		return err
	})
}

func TestInitWarnsOfAForeignAddress(t *testing.T) {
	t.Parallel()
	for address, foreign := range map[string]bool{"127.0.0.1:0": false, "192.0.2.250:0": true} {
		o := machine(t)
		o.Advertise = netip.MustParseAddrPort(address)
		res, err := setup.Init(bounded(t), o)
		ok(t, err)
		if said := strings.Contains(strings.Join(res.Warnings, "\n"), "no interface of this machine has"); said != foreign {
			t.Errorf("%s: %q", address, res.Warnings)
		}
	}
}

// TestCheckOfPodmanSaysItOnce: what is wrong, and once what to try.
func TestCheckOfPodmanSaysItOnce(t *testing.T) {
	t.Parallel()
	o := machine(t)
	o.PodmanSocket = "/nowhere/podman.sock"
	_, err := setup.Init(bounded(t), o)
	const want = "the Podman socket is not responding: podman socket not found (/nowhere/podman.sock)"
	if !errors.Is(err, preflight.ErrNotReady) || strings.Contains(err.Error(), "try:") || strings.Count(err.Error(), "join") != 1 {
		t.Errorf("%v", err)
	}
	report, _, err := preflight.Check(bounded(t), o.Options, preflight.CheckOptions{})
	ok(t, err)
	for _, r := range report.Results {
		if r.Check == "podman" && (r.Severity != readiness.SeverityError || r.Found != want && !strings.Contains(r.Found, "not installed")) {
			t.Errorf("%+v", r)
		}
	}
}

// TestInterruptedChecksBlameNoBoard, neither in a join nor by themselves.
func TestInterruptedChecksBlameNoBoard(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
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

// TestCheckOfAMemberMakesEveryCheck though its own daemon holds the ports.
func TestCheckOfAMemberMakesEveryCheck(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
	stranger := machine(t)
	before, _, err := preflight.Check(bounded(t), stranger.Options, preflight.CheckOptions{})
	ok(t, err)
	report, _, err := preflight.Check(bounded(t), c.Master().Options, preflight.CheckOptions{})
	ok(t, err)
	if report.Gate != readiness.GateRunning || len(report.Results) != len(before.Results) {
		t.Errorf("gate %s with %d checks, %d before it was a member", report.Gate, len(report.Results), len(before.Results))
	}
	for _, r := range report.Results {
		if skipped := r.Check == "ports" || r.Check == "master" || r.Check == "gossip"; skipped != (r.Severity == readiness.SeveritySkipped) {
			t.Errorf("%+v", r)
		}
	}
}

// TestTraces: what a reset would find.
func TestTraces(t *testing.T) {
	t.Parallel()
	o := machine(t)
	traces := func(want bool) {
		t.Helper()
		if got, err := setup.Traces(o.Options); err != nil || got != want {
			t.Errorf("%v, %v", got, err)
		}
	}
	traces(false)
	_, err := setup.Init(bounded(t), o)
	ok(t, err)
	traces(true)
	ok(t, setup.Reset(bounded(t), o.Options))
	traces(false)
}

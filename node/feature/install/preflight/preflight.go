package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// CheckOptions of Check.
type CheckOptions struct {
	// Master, host or host:port, is tried where it is given.
	Master string
	// Fix applies the fixes that are safe.
	Fix bool
	// Waiting, if not nil, is called when a busy board makes the checks take longer.
	Waiting func(text string)
}

// Check runs the readiness checks and, if asked to, applies what fixes are
// safe; it changes nothing else. A machine that belongs to no cluster is
// judged by the join gate. For a member the running gate is asked, and the
// start gate for what that does not look at.
func Check(ctx context.Context, o config.Options, c CheckOptions) (readiness.Report, []readiness.FixResult, error) {
	if err := o.Validate(); err != nil {
		return readiness.Report{}, nil, err
	}
	o = o.WithDefaults()
	r := readiness.Options{}
	if c.Master != "" {
		address, err := config.MasterAddress(c.Master)
		if err != nil {
			return readiness.Report{}, nil, topology.Invalidf("%w", err)
		}
		r.Master = address
	}
	m, notMember := datadir.ReadMembership(o.DataDir)
	if notMember != nil {
		m = datadir.Membership{Role: topology.RoleMaster, APIPort: o.APIPort, GossipPort: o.GossipPort, EtcdPeerPort: o.EtcdPeerPort}
	} else {
		m.APIPort, m.GossipPort, m.EtcdPeerPort = 0, 0, 0 // its own daemon holds them
		r.Overlap = func() (string, error) { return Overlap(network.RangeHere()) }
	}
	checker, err := newChecker(o, m, r)
	if err != nil {
		return readiness.Report{}, nil, err
	}
	run := func() (readiness.Report, error) {
		if notMember != nil {
			return runGate(ctx, checker, readiness.GateJoin, c.Waiting)
		}
		report, err := runGate(ctx, checker, readiness.GateRunning, c.Waiting)
		if err != nil {
			return report, err
		}
		start, err := runGate(ctx, checker, readiness.GateStart, c.Waiting)
		return report.Over(start), err
	}
	report, err := run()
	if err != nil || !c.Fix {
		return report, nil, err
	}
	fixes := checker.Fix(ctx, report)
	report, err = run()
	return report, fixes, err
}

// runGate runs the checks of a gate, and waits for a busy board. It fails if ctx ends first:
// each check that had no time to answer would blame this board.
func runGate(ctx context.Context, checker *readiness.Checker, gate readiness.Gate, waiting func(text string)) (readiness.Report, error) {
	report := checker.RunPatiently(ctx, gate, func(checks []string) {
		if waiting != nil {
			waiting("the board is busy (no answer from " + strings.Join(checks, ", ") + "): checking again for up to 30 s; Ctrl-C ends this")
		}
	})
	if err := ctx.Err(); err != nil {
		return readiness.Report{}, fmt.Errorf("check this board: %w", err)
	}
	return report, nil
}

// ErrNotReady: the readiness gate refused.
var ErrNotReady = errors.New("this board is not ready to join")

// Join runs the readiness checks before this machine becomes a node. Only
// here may they refuse it. waiting, if not nil, is told when a busy board makes it take longer.
func Join(ctx context.Context, o config.Options, m datadir.Membership, r readiness.Options, waiting func(text string)) (readiness.Report, error) {
	checker, err := newChecker(o, m, r)
	if err != nil {
		return readiness.Report{}, err
	}
	report, err := runGate(ctx, checker, readiness.GateJoin, waiting)
	if err != nil {
		return report, err
	}
	if err := report.Err(); err != nil {
		return report, gateError{err}
	}
	return report, nil
}

// gateError is the join gate's refusal. It says by itself what ErrNotReady
// says.
type gateError struct{ error }

func (g gateError) Unwrap() error        { return g.error }
func (g gateError) Is(target error) bool { return target == ErrNotReady }

// startDelay leaves processor and disk to the start itself. It ends before
// Podman's service, which the start has woken, sleeps again.
const startDelay = 3 * time.Second

// Start tells what is wrong with this board when its daemon has started. It
// never keeps a node from its work.
func Start(ctx context.Context, o config.Options, m datadir.Membership) error {
	select {
	case <-time.After(startDelay):
	case <-ctx.Done():
		return nil
	}
	m.APIPort, m.GossipPort, m.EtcdPeerPort = 0, 0, 0 // they are being bound at the same time
	checker, err := newChecker(o, m, readiness.Options{})
	if err != nil {
		return err
	}
	for _, r := range checker.Run(ctx, readiness.GateStart).Results {
		if r.Severity.Bad() {
			o.Logger.Warn("this board is not in order", "check", r.Check, "found", r.Found, "mend", r.Mend)
		}
	}
	return nil
}

// newChecker is Checker, and asks Podman too.
func newChecker(o config.Options, m datadir.Membership, r readiness.Options) (*readiness.Checker, error) {
	engine, err := podman.New(podman.Options{Socket: o.PodmanSocket, Logger: o.Logger})
	if err != nil {
		return nil, err
	}
	r.PodmanVersion = podmanVersion(engine, o.PodmanSocket)
	r.PodmanNetwork = engine.NetworkBackend
	return Checker(o, m, r)
}

// Checker adds to r what is known of this node. It leaves Podman's service alone, which it would wake.
func Checker(o config.Options, m datadir.Membership, r readiness.Options) (*readiness.Checker, error) {
	r.DataDir, r.PodmanRoot = o.DataDir, o.PodmanRoot
	r.Name, r.BuildTime, r.Logger = m.Name, o.BuildTime, o.Logger
	r.Ports = nodePorts(m)
	if r.Overlap != nil { // the board is a node
		r.Diverted = network.Diverted
	}
	return readiness.New(r)
}

// podmanVersion asks Podman for its version. The check that asks says itself
// what is being done and what to try, so an error is only what is wrong.
func podmanVersion(engine *podman.Engine, socket string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		version, err := engine.Version(ctx)
		for _, known := range []error{podman.ErrNoSocket, podman.ErrRefused, podman.ErrDenied, podman.ErrTimeout, podman.ErrTooOld, podman.ErrNotPodman} {
			if errors.Is(err, known) {
				return "", podmanError{error: err, text: fmt.Sprintf("%v (%s)", known, socket)}
			}
		}
		return version, err
	}
}

// podmanError is an error of package podman in fewer words.
type podmanError struct {
	error
	text string
}

func (e podmanError) Error() string { return e.text }
func (e podmanError) Unwrap() error { return e.error }
func (e podmanError) Hint() string  { return podman.Hint(e.error) }

// nodePorts are those that the node is going to listen on.
func nodePorts(m datadir.Membership) []readiness.Port {
	var out []readiness.Port
	add := func(name, network string, port int) {
		if port != 0 {
			out = append(out, readiness.Port{Name: name, Network: network, Addr: net.JoinHostPort("", strconv.Itoa(port))})
		}
	}
	add("gossip", "tcp", m.GossipPort)
	add("gossip", "udp", m.GossipPort)
	add("API", "tcp", m.APIPort)
	add("etcd peers", "tcp", m.EtcdPeerPort)
	return out
}

// Overlap says which network of this board a range of addresses overlaps; empty for none.
func Overlap(r topology.NetworkRange) (string, error) {
	if !r.IsValid() {
		return "", nil
	}
	used, err := netmon.Subnets()
	if at := r.Conflict(used); err == nil && at != nil {
		return fmt.Sprintf("the cluster's network %s overlaps %s, which this board is in or has a route to", r, at), nil
	}
	return "", err
}

// Mounted fails where the disk that a directory belongs on is not mounted.
func Mounted(dir string) error {
	if point := hostpath.Unmounted(dir); point != "" {
		return fmt.Errorf("%s is not mounted", point)
	}
	return nil
}

// Warnings are the gate's results that did not refuse the board.
func Warnings(r readiness.Report) []string {
	out := []string{}
	for _, res := range r.Results {
		if res.Severity.Bad() {
			out = append(out, strings.TrimSuffix(res.Check+": "+res.Found+" ("+res.Mend+")", " ()"))
		}
	}
	return out
}

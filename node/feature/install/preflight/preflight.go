package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/lastlog"
	"piccolo.io/piccolo/node/feature/repair"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// CheckOptions configures Check.
type CheckOptions struct {
	// Master is an optional host or host:port whose reachability is checked.
	Master string
	// Fix enables the safe automatic fixes.
	Fix bool
	// Waiting, if not nil, is called when the checks are delayed because the board is busy.
	Waiting func(text string)
}

// Check runs the readiness checks and, if c.Fix is set, applies the safe fixes. It changes nothing else. On a machine
// that is not in a cluster it runs the join gate. On a node it runs the running gate, plus the start gate for the
// remaining checks.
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
		m = datadir.Membership{
			Role:         topology.RoleMaster,
			APIPort:      o.APIPort,
			GossipPort:   o.GossipPort,
			EtcdPeerPort: o.EtcdPeerPort,
		}
	} else {
		m.APIPort, m.GossipPort, m.EtcdPeerPort = 0, 0, 0 // in use by the node's own daemon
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

// runGate runs the checks of a gate and retries while the board is busy. It returns an error if ctx is done first,
// because the interrupted checks would report false failures.
func runGate(
	ctx context.Context,
	checker *readiness.Checker,
	gate readiness.Gate,
	waiting func(text string),
) (readiness.Report, error) {
	report := checker.RunPatiently(ctx, gate, func(checks []string) {
		if waiting != nil {
			waiting("the board is busy (no answer from " + strings.Join(checks, ", ") + "): retrying for up to 30 s; " +
				"press Ctrl-C to cancel")
		}
	})
	if err := ctx.Err(); err != nil {
		return readiness.Report{}, fmt.Errorf("check this board: %w", err)
	}
	return report, nil
}

// ErrNotReady means that the board failed the join gate.
var ErrNotReady = errors.New("this board is not ready to join")

// Join runs the readiness checks before this machine becomes a node. This is the only point at which they can reject
// it. waiting, if not nil, is called when the checks are delayed because the board is busy.
func Join(
	ctx context.Context,
	o config.Options,
	m datadir.Membership,
	r readiness.Options,
	waiting func(text string),
) (readiness.Report, error) {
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

// gateError is a join gate failure. It matches ErrNotReady without repeating its text.
type gateError struct{ error }

func (g gateError) Unwrap() error        { return g.error }
func (g gateError) Is(target error) bool { return target == ErrNotReady }

// startDelay keeps the checks from competing with daemon startup for CPU and disk. It expires before the Podman
// service, which startup activates, exits again.
const startDelay = 3 * time.Second

// Start logs failed readiness checks after the daemon has started. A failed check never stops the node.
func Start(ctx context.Context, o config.Options, m datadir.Membership) error {
	if !wake.Sleep(ctx, startDelay) {
		return nil
	}
	// the daemon is binding them concurrently
	m.APIPort, m.GossipPort, m.EtcdPeerPort = 0, 0, 0
	// the daemon checks those itself
	checker, err := newChecker(o, m, readiness.Options{Changed: func(context.Context) []string { return nil }})
	if err != nil {
		return err
	}
	for _, r := range checker.Run(ctx, readiness.GateStart).Results {
		if r.Severity.Bad() {
			o.Logger.Warn("readiness check failed", "check", r.Check, "found", r.Found, "mend", r.Mend)
		}
	}
	return nil
}

// newChecker is like Checker but also queries Podman.
func newChecker(o config.Options, m datadir.Membership, r readiness.Options) (*readiness.Checker, error) {
	engine, err := podman.New(podman.Options{Socket: o.PodmanSocket, Logger: o.Logger})
	if err != nil {
		return nil, err
	}
	r.PodmanVersion = podmanVersion(engine, o.PodmanSocket)
	r.PodmanNetwork = engine.NetworkBackend
	if r.Changed == nil && o.PodmanSocket == config.DefaultPodmanSocket {
		r.Changed = func(ctx context.Context) []string {
			return repair.Inspect(ctx, (&repair.Board{Podman: engine}).Table())
		}
	}
	r.LogsInMemory = lastlog.InMemory(o.RunDir)
	if !isMember(o) {
		r.LogsInMemory = agent.OnCard() // the default of a new cluster
	}
	return Checker(o, m, r)
}

func isMember(o config.Options) bool {
	_, err := datadir.ReadMembership(o.DataDir)
	return err == nil
}

// Checker returns a readiness checker configured with r and this node's settings. The checker does not query Podman,
// which would activate its service.
func Checker(o config.Options, m datadir.Membership, r readiness.Options) (*readiness.Checker, error) {
	r.DataDir = o.DataDir
	r.PodmanRoot = o.PodmanRoot
	r.Name = m.Name
	r.BuildTime = o.BuildTime
	r.Logger = o.Logger
	r.Ports = nodePorts(m)
	if r.Overlap != nil { // the board is already a node
		r.Diverted = network.Diverted
	}
	return readiness.New(r)
}

// podmanVersion returns a function that queries Podman's version. Its errors state only the cause, because the
// readiness check adds the context and the hint.
func podmanVersion(engine *podman.Engine, socket string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		version, err := engine.Version(ctx)
		knownErrors := []error{podman.ErrNoSocket, podman.ErrRefused, podman.ErrDenied, podman.ErrTimeout,
			podman.ErrTooOld, podman.ErrNotPodman}
		for _, known := range knownErrors {
			if errors.Is(err, known) {
				return "", podmanError{error: err, text: fmt.Sprintf("%v (%s)", known, socket)}
			}
		}
		return version, err
	}
}

// podmanError wraps an error from package podman with a shorter message.
type podmanError struct {
	error
	text string
}

func (e podmanError) Error() string { return e.text }
func (e podmanError) Unwrap() error { return e.error }
func (e podmanError) Hint() string  { return podman.Hint(e.error) }

func nodePorts(m datadir.Membership) []readiness.Port {
	var out []readiness.Port
	add := func(name, network string, port int) {
		if port != 0 {
			out = append(out, readiness.Port{
				Name:    name,
				Network: network,
				Addr:    net.JoinHostPort("", strconv.Itoa(port)),
			})
		}
	}
	add("gossip", "tcp", m.GossipPort)
	add("gossip", "udp", m.GossipPort)
	add("API", "tcp", m.APIPort)
	add("etcd peers", "tcp", m.EtcdPeerPort)
	return out
}

// Overlap returns a message naming the local network that overlaps r, or "" if there is none.
func Overlap(r topology.NetworkRange) (string, error) {
	if !r.IsValid() {
		return "", nil
	}
	used, err := netmon.Subnets()
	if at := r.Conflict(used); err == nil && at != nil {
		return fmt.Sprintf("the cluster's network %s overlaps %s, a local or routed network of this board", r, at), nil
	}
	return "", err
}

// Mounted returns an error if the disk configured for dir is not mounted.
func Mounted(dir string) error {
	if point := hostpath.Unmounted(dir); point != "" {
		return fmt.Errorf("%s is not mounted", point)
	}
	return nil
}

// Warnings formats the problems in a report that did not prevent the board from joining.
func Warnings(r readiness.Report) []string {
	out := []string{}
	for _, res := range r.Results {
		if res.Severity.Bad() {
			out = append(out, strings.TrimSuffix(res.Check+": "+res.Found+" ("+res.Mend+")", " ()"))
		}
	}
	return out
}

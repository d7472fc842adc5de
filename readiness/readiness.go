package readiness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shirou/gopsutil/v3/common"
	"github.com/shirou/gopsutil/v3/disk"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/topology"
)

// ErrNotReady is wrapped by Report.Err.
var ErrNotReady = errors.New("this board can't join yet")

const (
	// DefaultDataDir is where a node keeps its state.
	DefaultDataDir = "/var/lib/piccolo"
	// DefaultPodmanRoot is where Podman, run by root, keeps images and
	// containers (containers-storage.conf(5), graphroot).
	DefaultPodmanRoot = "/var/lib/containers/storage"
)

// Port is one port that the node is going to listen on.
type Port struct {
	// Name says what it is for, such as "gossip".
	Name string
	// Network is "tcp" or "udp".
	Network string
	// Addr is "host:port"; an empty host means every address.
	Addr string
}

// Options are what New needs. The zero value is usable: checks that need
// something that isn't given say that they were not made.
type Options struct {
	// DataDir is the node's data directory; absolute. Default DefaultDataDir.
	DataDir string
	// PodmanRoot is Podman's storage; absolute. Default DefaultPodmanRoot.
	PodmanRoot string
	// PodmanVersion asks Podman's socket for its version, such as "4.3.1".
	// Nil: only the presence of the program is checked.
	PodmanVersion func(context.Context) (string, error)
	// PodmanNetwork asks Podman by what it connects containers: "netavark" or "cni".
	// Nil: not asked.
	PodmanNetwork func(context.Context) (string, error)
	// Overlap says which of this board's networks the cluster's own overlaps; "" for none. Nil:
	// not asked.
	Overlap func() (string, error)
	// Diverted says where the kernel sends packets for the cluster's network if not into it; "" if it does. Nil: not asked.
	Diverted func() string
	// Ports are to be free at the join and the start gate.
	Ports []Port
	// Master is "host:port" of the master's API. Empty: not checked.
	Master string
	// MasterTime returns the master's time, as its handshake told. Nil: the
	// clock is compared with the build time only.
	MasterTime func(context.Context) (time.Time, error)
	// ClockDoubt says why the node does not believe the machine's clock, empty
	// where it does. Nil: not asked.
	ClockDoubt func() string
	// Name is the node's name. Default: topology.NameFrom(host name).
	Name string
	// BuildTime is when the program was built; no clock can be right that
	// says less. Default: 2026-01-01.
	BuildTime time.Time
	// Root is where /proc, /sys, /etc, /boot, /run, /usr and /lib are looked
	// for, so that a test can describe a board. DataDir and PodmanRoot are
	// not below it. Default "/".
	Root string
	// Timeout bounds a whole run. Default and maximum 5 s, minimum 1 s.
	Timeout time.Duration
	// System applies fixes. Default: the machine itself.
	System System
	// Logger is told how long each check took, at debug level. Default: none.
	Logger *slog.Logger
}

const (
	// maxTimeout is the promise of a gate: an answer within 5 s.
	maxTimeout = 5 * time.Second
	minTimeout = time.Second
	// grace is what a check gets after the end of its context to say in its
	// own words what didn't answer.
	grace = 250 * time.Millisecond
	// joinPatience covers a Podman that starts, or unpacks an image, on a slow card.
	joinPatience = 30 * time.Second
)

func (o Options) withDefaults() Options {
	o.DataDir = cmp.Or(o.DataDir, DefaultDataDir)
	o.PodmanRoot = cmp.Or(o.PodmanRoot, DefaultPodmanRoot)
	o.Root = cmp.Or(o.Root, "/")
	o.Timeout = cmp.Or(o.Timeout, maxTimeout)
	if o.BuildTime.IsZero() {
		o.BuildTime = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	o.System = cmp.Or[System](o.System, machineSystem{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return o
}

func (o Options) validate() error {
	for name, path := range map[string]string{"DataDir": o.DataDir, "PodmanRoot": o.PodmanRoot, "Root": o.Root} {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("option %s: %q is not an absolute path", name, path)
		}
	}
	for i, p := range o.Ports {
		if p.Network != "tcp" && p.Network != "udp" {
			return fmt.Errorf("option Ports[%d].Network: %q is neither tcp nor udp", i, p.Network)
		}
		if _, _, err := net.SplitHostPort(p.Addr); err != nil {
			return fmt.Errorf("option Ports[%d].Addr: %w", i, err)
		}
	}
	if o.Master != "" {
		if _, _, err := net.SplitHostPort(o.Master); err != nil {
			return fmt.Errorf("option Master: %w", err)
		}
	}
	if o.Timeout < minTimeout || o.Timeout > maxTimeout {
		return fmt.Errorf("option Timeout: %s is not between %s and %s", o.Timeout, minTimeout, maxTimeout)
	}
	return nil
}

// Checker runs the checks. It may be used by several goroutines.
type Checker struct {
	opts  Options
	probe probe
	// busy holds one slot per check, so that a check that hangs for good is
	// not started again and again on top of itself.
	busy map[string]chan struct{}
	// undervoltage: there was an alarm.
	undervoltage atomic.Bool
}

// New checks the options. It starts nothing and touches nothing.
func New(opts Options) (*Checker, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("make readiness checker: %w", err)
	}
	c := &Checker{opts: opts, probe: machineProbe(), busy: map[string]chan struct{}{}}
	for _, s := range table() {
		c.busy[s.name] = make(chan struct{}, 1)
	}
	return c, nil
}

// Run runs the checks of gate all at once and returns one result for each, at
// the latest after Options.Timeout or soon after ctx ends. A check that has not
// answered by then becomes a result too. An unknown gate has no checks.
func (c *Checker) Run(ctx context.Context, gate Gate) Report {
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout-grace)
	defer cancel()
	report := Report{Gate: gate, At: c.probe.now(), Results: []Result{}}
	var waiting []<-chan Result
	for _, s := range table() {
		if s.limit(gate) != "" {
			waiting = append(waiting, c.start(ctx, gate, s))
		}
	}
	for _, result := range waiting {
		report.Results = append(report.Results, <-result)
	}
	return report
}

// RunJoin is RunPatiently for the join gate.
func (c *Checker) RunJoin(ctx context.Context, waiting func(checks []string)) Report {
	return c.RunPatiently(ctx, GateJoin, waiting)
}

// RunPatiently runs a gate, and again for up to joinPatience while all its errors are
// timeouts: the board may be busy. waiting is called once, with the names of those checks.
func (c *Checker) RunPatiently(ctx context.Context, gate Gate, waiting func(checks []string)) Report {
	began := time.Now()
	for first := true; ; first = false {
		report := c.Run(ctx, gate)
		var late []string
		for _, r := range report.Results {
			if r.Severity != SeverityError {
				continue
			}
			if !r.timedOut {
				return report
			}
			late = append(late, r.Check)
		}
		if len(late) == 0 || ctx.Err() != nil || time.Since(began) >= joinPatience {
			return report
		}
		if first {
			waiting(late)
		}
	}
}

// start runs one check under its own deadline and always delivers a result.
func (c *Checker) start(ctx context.Context, gate Gate, s spec) <-chan Result {
	out := make(chan Result, 1)
	go func() {
		limit := s.timeout
		if gate == GateJoin { // no answer refuses the board there, which may only be busy
			limit = slow
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		began := time.Now()
		f := c.await(ctx, gate, s)
		c.opts.Logger.Debug("readiness check done", "check", s.name, "gate", gate, "severity", f.severity, "took", time.Since(began))
		result := s.result(gate, f)
		result.timedOut = errors.Is(ctx.Err(), context.DeadlineExceeded)
		out <- result
	}()
	return out
}

// await runs the check in a goroutine of its own, because a stat of a dead
// disk can't be interrupted, and gives up on it soon after ctx ends.
func (c *Checker) await(ctx context.Context, gate Gate, s spec) finding {
	slot := c.busy[s.name]
	began := time.Now()
	select {
	case slot <- struct{}{}:
	case <-ctx.Done():
		return s.hung(time.Since(began), "an earlier run of this check still hangs")
	}
	done := make(chan finding, 1)
	go func() {
		defer func() { <-slot }()
		done <- s.run(c, ctx, gate)
	}()
	select {
	case f := <-done:
		return f
	case <-ctx.Done():
	}
	select {
	case f := <-done:
		return f
	case <-time.After(grace):
		return s.hung(time.Since(began), "it did not answer")
	}
}

// path returns name below Options.Root.
func (c *Checker) path(name string) string { return filepath.Join(c.opts.Root, name) }

// nodeName returns the name the node is going to have.
func (c *Checker) nodeName() (string, error) {
	if c.opts.Name != "" {
		return c.opts.Name, nil
	}
	hostname, err := c.probe.hostname()
	if err != nil {
		return "", fmt.Errorf("read host name: %w", err)
	}
	return topology.NameFrom(hostname), nil
}

// probe is what the checks ask of the running kernel and can't read from a
// file below Options.Root. Tests replace single fields of it.
type probe struct {
	now      func() time.Time
	hostname func() (string, error)
	// machine is 'uname -m'.
	machine func() (string, error)
	// clockSynced says whether the kernel's clock is being disciplined.
	clockSynced func() (bool, error)
	usage       func(ctx context.Context, path string) (*disk.UsageStat, error)
	readOnly    func(path string) (bool, error)
	// fsync measures small safe writes in dir.
	fsync func(ctx context.Context, dir string) ([]time.Duration, error)
	// await waits until a file of the kernel has the wanted content.
	await func(ctx context.Context, path string, wanted func(string) bool) error
	// netavark asks the program at path for its version, as JSON.
	netavark func(ctx context.Context, path string) []byte
	// pageSize is the kernel's, in bytes.
	pageSize int
	// goarch and goarm are what this program was built for.
	goarch, goarm string
}

// machineProbe asks the machine itself.
func machineProbe() probe {
	return probe{
		now: time.Now, hostname: os.Hostname, machine: unameMachine, clockSynced: ClockSynced,
		usage: disk.UsageWithContext, readOnly: mountedReadOnly, fsync: timeWrites, await: awaitContent, netavark: netavarkVersion,
		pageSize: os.Getpagesize(), goarch: runtime.GOARCH, goarm: buildSetting("GOARM"),
	}
}

func unameMachine() (string, error) {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return "", err
	}
	return unix.ByteSliceToString(u.Machine[:]), nil
}

// buildSetting returns a setting of the build, such as GOARM's "6".
func buildSetting(key string) string {
	info, found := debug.ReadBuildInfo()
	if !found {
		return ""
	}
	for _, s := range info.Settings {
		if s.Key == key {
			value, _, _ := strings.Cut(s.Value, ",") // "6,softfloat"
			return value
		}
	}
	return ""
}

// maxFile bounds what is read of one file; the largest of them, the list of
// a kernel's modules, has about 1 MiB.
const maxFile = 4 * MiB

// read returns the text of a file below Root, or "" if it can't be read: what
// a kernel doesn't show, it doesn't have.
func (c *Checker) read(name string) string {
	f, err := os.Open(c.path(name))
	if err != nil {
		return ""
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxFile))
	if err != nil {
		return ""
	}
	return string(data)
}

// exists reports whether name is there, below Root.
func (c *Checker) exists(name string) bool {
	_, err := os.Stat(c.path(name))
	return err == nil
}

// program reports whether a program is installed where root's PATH looks.
func (c *Checker) program(name string) bool {
	for _, dir := range []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"} {
		if c.exists(filepath.Join(dir, name)) {
			return true
		}
	}
	return false
}

// env points gopsutil to Root.
func (c *Checker) env(ctx context.Context) context.Context {
	return context.WithValue(ctx, common.EnvKey, common.EnvMap{
		common.HostProcEnvKey: c.path("/proc"),
		common.HostSysEnvKey:  c.path("/sys"),
	})
}

// raspberry returns the board's model if it is a Raspberry Pi, else "".
func (c *Checker) raspberry() string {
	model := strings.TrimRight(c.read("/proc/device-tree/model"), "\x00\n")
	if !strings.HasPrefix(model, "Raspberry Pi") {
		return ""
	}
	return model
}

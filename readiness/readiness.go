package readiness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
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
	"github.com/shirou/gopsutil/v3/host"

	"piccolo.io/piccolo/topology"
)

// ErrNotReady is wrapped by Report.Err.
var ErrNotReady = errors.New("this board cannot join yet")

const (
	// DefaultDataDir is where a node keeps its state.
	DefaultDataDir = "/var/lib/piccolo"
	// DefaultPodmanRoot is where rootful Podman stores images and containers. See graphroot in
	// containers-storage.conf(5).
	DefaultPodmanRoot = "/var/lib/containers/storage"
)

// Port is a port that the node will listen on.
type Port struct {
	// Name is the port's purpose, such as "gossip".
	Name string
	// Network is "tcp" or "udp".
	Network string
	// Addr is "host:port"; an empty host means every address.
	Addr string
}

// Options configures a Checker. The zero value is valid. Checks whose options are unset are reported as skipped.
type Options struct {
	// DataDir is the absolute path of the node's data directory. It defaults to DefaultDataDir.
	DataDir string
	// PodmanRoot is the absolute path of Podman's storage. It defaults to DefaultPodmanRoot.
	PodmanRoot string
	// PodmanVersion queries the Podman socket for its version, such as "4.3.1". If it is nil, only the presence of the
	// binary is checked.
	PodmanVersion func(context.Context) (string, error)
	// PodmanNetwork, if set, returns Podman's network backend: "netavark" or "cni".
	PodmanNetwork func(context.Context) (string, error)
	// Overlap, if set, describes the local network that overlaps the cluster network, or returns "" if none does.
	Overlap func() (string, error)
	// Diverted, if set, describes where packets for the cluster network are misrouted, or returns "" if they are not.
	Diverted func() string
	// Changed, if set, describes what other software has changed of the things that the node depends on.
	Changed func(context.Context) []string
	// Ports must be free at GateJoin and GateStart.
	Ports []Port
	// Master is the "host:port" of the master's API. If it is empty, the master is not checked.
	Master string
	// MasterTime returns the master's time from the handshake. If it is nil, the clock is compared only with BuildTime.
	MasterTime func(context.Context) (time.Time, error)
	// ClockDoubt, if set, returns why the node distrusts the system clock, or "" if it trusts the clock.
	ClockDoubt func() string
	// LogsInMemory means that new containers do not log to the journal.
	LogsInMemory bool
	// Name is the node's name. It defaults to topology.NameFrom(hostname).
	Name string
	// BuildTime is when the binary was built, and so a lower bound for the clock. It defaults to 2026-01-01.
	BuildTime time.Time
	// Root is the prefix for /proc, /sys, /etc, /boot, /run, /usr and /lib, so that tests can simulate a board. It does
	// not apply to DataDir and PodmanRoot. It defaults to "/".
	Root string
	// Timeout limits a whole run. It must be between 1s and 5s, and defaults to 5s.
	Timeout time.Duration
	// System applies fixes. It defaults to the real machine.
	System System
	// Logger, if set, receives the duration of each check at debug level.
	Logger *slog.Logger
}

const (
	// maxTimeout is the longest that a gate may take.
	maxTimeout = 5 * time.Second
	minTimeout = time.Second
	// grace is the time that a check gets after its deadline to return a more specific error.
	grace = 250 * time.Millisecond
	// joinTimeout is how long timeouts are retried. It covers Podman starting or unpacking an image on a slow SD card.
	joinTimeout = 30 * time.Second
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

// Checker runs the checks. It is safe for concurrent use.
type Checker struct {
	opts  Options
	probe probe
	// busy holds one semaphore per check, so that a check that hangs forever does not pile up goroutines.
	busy map[string]chan struct{}
	// undervoltage is set once a voltage alarm has been seen.
	undervoltage atomic.Bool
}

// New validates the options and returns a Checker. It has no side effects.
func New(opts Options) (*Checker, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("create readiness checker: %w", err)
	}
	c := &Checker{opts: opts, probe: machineProbe(), busy: map[string]chan struct{}{}}
	for _, s := range table() {
		c.busy[s.name] = make(chan struct{}, 1)
	}
	return c, nil
}

// Run runs the checks of gate concurrently and returns one result per check, including checks that time out. It returns
// within Options.Timeout, or soon after ctx is done. An unknown gate has no checks.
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

// RunPatiently runs a gate and retries for up to joinTimeout while all its errors are timeouts, because the board may
// be busy. It calls waiting before the first retry, with the names of the checks that timed out.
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
		if len(late) == 0 || ctx.Err() != nil || time.Since(began) >= joinTimeout {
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
		if gate == GateJoin { // a timeout here would reject a board that may only be busy
			limit = slow
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		began := time.Now()
		f := c.await(ctx, gate, s)
		c.opts.Logger.Debug("readiness check done",
			"check", s.name, "gate", gate, "severity", f.severity, "took", time.Since(began))
		result := s.result(gate, f)
		result.timedOut = errors.Is(ctx.Err(), context.DeadlineExceeded)
		out <- result
	}()
	return out
}

// await runs the check in its own goroutine, because a stat on a failed disk cannot be interrupted. It abandons the
// check soon after ctx is done.
func (c *Checker) await(ctx context.Context, gate Gate, s spec) finding {
	slot := c.busy[s.name]
	began := time.Now()
	select {
	case slot <- struct{}{}:
	case <-ctx.Done():
		return s.hung(time.Since(began), "a previous run of this check has not finished")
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
		return s.hung(time.Since(began), "the check timed out")
	}
}

// path returns name prefixed with Options.Root.
func (c *Checker) path(name string) string { return filepath.Join(c.opts.Root, name) }

// nodeName returns the name that the node will have.
func (c *Checker) nodeName() (string, error) {
	if c.opts.Name != "" {
		return c.opts.Name, nil
	}
	hostname, err := c.probe.hostname()
	if err != nil {
		return "", fmt.Errorf("read hostname: %w", err)
	}
	return topology.NameFrom(hostname), nil
}

// probe holds the system queries that cannot be simulated with files under Options.Root. Tests replace individual
// fields.
type probe struct {
	now      func() time.Time
	hostname func() (string, error)
	// machine returns the output of 'uname -m'.
	machine func() (string, error)
	// clockSynced reports whether the kernel clock is synchronized.
	clockSynced func() (bool, error)
	usage       func(ctx context.Context, path string) (*disk.UsageStat, error)
	readOnly    func(path string) (bool, error)
	// fsync times small synced writes in dir.
	fsync func(ctx context.Context, dir string) ([]time.Duration, error)
	// await waits until a sysfs file has the wanted content.
	await func(ctx context.Context, path string, wanted func(string) bool) error
	// netavark returns the version information of the binary at path, as JSON.
	netavark func(ctx context.Context, path string) []byte
	// connect tests a Unix socket.
	connect func(ctx context.Context, path string) error
	// savesPower reports whether a Wi-Fi device has power saving on, according to the program iw.
	savesPower func(ctx context.Context, iw, device string) bool
	// pageSize is the kernel's page size in bytes.
	pageSize int
	// goarch and goarm are this binary's build target.
	goarch, goarm string
}

// machineProbe returns a probe for the real machine.
func machineProbe() probe {
	return probe{
		now:         time.Now,
		hostname:    os.Hostname,
		machine:     host.KernelArch,
		clockSynced: ClockSynced,
		usage:       disk.UsageWithContext,
		readOnly:    mountedReadOnly,
		fsync:       timeWrites,
		await:       awaitContent,
		netavark:    netavarkVersion,
		connect:     connectSocket,
		savesPower:  savesPower,
		pageSize:    os.Getpagesize(),
		goarch:      runtime.GOARCH,
		goarm:       buildSetting("GOARM"),
	}
}

// buildSetting returns the value of a build setting, such as "6" for GOARM.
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

// maxFile limits the bytes read from one file. The largest, the list of kernel modules, is about 1 MiB.
const maxFile = 4 * MiB

// read returns the content of a file under Root, or "" if it cannot be read. Callers treat both as a missing feature.
func (c *Checker) read(name string) string {
	f, err := os.Open(c.path(name))
	if err != nil {
		return ""
	}
	defer f.Close()
	return readAll(f)
}

// readAll returns up to maxFile bytes from r, or "" on error.
func readAll(r io.Reader) string {
	data, err := io.ReadAll(io.LimitReader(r, maxFile))
	if err != nil {
		return ""
	}
	return string(data)
}

// exists reports whether name exists under Root.
func (c *Checker) exists(name string) bool {
	_, err := os.Stat(c.path(name))
	return err == nil
}

// glob returns the files under Root that match pattern. The pattern and the results are relative to Root.
func (c *Checker) glob(pattern string) []string {
	names, _ := fs.Glob(os.DirFS(c.opts.Root), pattern) // the only error is a bad pattern
	return names
}

// find returns the path of name in the first of dirs that contains it, or "".
func (c *Checker) find(name string, dirs ...string) string {
	for _, dir := range dirs {
		if path := filepath.Join(dir, name); c.exists(path) {
			return path
		}
	}
	return ""
}

// program reports whether a binary is installed in root's default PATH.
func (c *Checker) program(name string) bool {
	return c.find(name, "/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin") != ""
}

// env points gopsutil to Root.
func (c *Checker) env(ctx context.Context) context.Context {
	return context.WithValue(ctx, common.EnvKey, common.EnvMap{
		common.HostProcEnvKey: c.path("/proc"),
		common.HostSysEnvKey:  c.path("/sys"),
	})
}

// raspberry reports whether the board is a Raspberry Pi.
func (c *Checker) raspberry() bool {
	return strings.HasPrefix(c.read("/proc/device-tree/model"), "Raspberry Pi")
}

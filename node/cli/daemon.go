package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	ucli "github.com/urfave/cli/v2"
	"golang.org/x/net/http/httpproxy"

	"piccolo.io/piccolo/node"
	"piccolo.io/piccolo/node/agent/fencer"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/network/tunnel"
	"piccolo.io/piccolo/readiness"
)

func (a *app) runCommand() *ucli.Command {
	return &ucli.Command{
		Name: "run", Usage: "run this node's daemon (what the systemd unit does)",
		Description: "Resumes from the data directory, with or without a network, and works until SIGINT or SIGTERM. The log goes to stderr.\n\n" +
			examples("piccolo run", "piccolo run --data-dir /srv/p1 --run-dir /run/p1 --log-level debug"),
		Action: noArguments(func(c *ucli.Context) error {
			return a.machine.run(c.Context, a.daemonOptions())
		}),
	}
}

// guardCommand is for daemonOptions' Guard alone.
func (a *app) guardCommand() *ucli.Command {
	return &ucli.Command{
		Name: "guard", Usage: "end exclusive containers when the daemon does not (the daemon starts it)", Hidden: true,
		Description: "Reads from the daemon how long the node's lease lasts and which containers it holds for.\n\n" + examples("piccolo guard"),
		Action: func(c *ucli.Context) error {
			return fencer.Main(c.Context, logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		},
	}
}

// tunnelCommand is for daemonOptions' Tunnel alone.
func (a *app) tunnelCommand() *ucli.Command {
	return &ucli.Command{
		Name: "tunnel", Usage: "join this board's containers with others', where the kernel has no WireGuard (the daemon starts it)", Hidden: true,
		ArgsUsage: "INTERFACE", Description: "Works until its interface is removed.\n\n" + examples("piccolo tunnel piccolo0"),
		Action: func(c *ucli.Context) error {
			name, err := words(c, "INTERFACE")
			if err != nil {
				return err
			}
			return tunnel.Main(c.Context, name[0], logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		},
	}
}

// daemonOptions are the node's options with the daemon's log, and systemd
// (where it waits for that) told of every step.
func (a *app) daemonOptions() config.Options {
	o := a.nodeOptions()
	o.Level = new(slog.LevelVar) // follows the plan
	var level slog.Leveler = o.Level
	var own slog.Level
	if own.UnmarshalText([]byte(a.settings["log-level"])) == nil {
		level = own // whoever sits at this board wants to see it, whatever the plan says
	}
	o.Logger = slog.New(withoutRepeated(logger(a.streams.Err, a.settings["log-format"], level).Handler()))
	notify := func(state string) {
		if _, err := daemon.SdNotify(false, state); err != nil {
			o.Logger.Warn("systemd was not told", "state", state, "error", err)
		}
	}
	o.Ready = func() {
		a.started()
		notify(daemon.SdNotifyReady)
		if !a.booted() || a.failedStarts() == "" { // not a service
			return
		}
		if err := unit.RestoreDropIns(); err != nil {
			o.Logger.Warn("Piccolo's settings for other systemd units were not written", "error", err)
		}
	}
	o.Status = func(text string) { notify("STATUS=" + plain(text)) }
	o.Alive = func() { notify(daemon.SdNotifyWatchdog) }
	o.Guard = []string{"/proc/self/exe", "guard"} // what runs now, whatever becomes of the file
	o.Tunnel = []string{"/proc/self/exe", "tunnel"}
	o.ReadUpload = []string{"/proc/self/exe", "read-upload"}
	// A further node on a machine leaves the usual port to the first one.
	filled := o.WithDefaults()
	o.SubConsole = filled.DataDir == config.DefaultDataDir || filled.APIPort != config.DefaultAPIPort
	if a.booted() {
		if self, err := os.Executable(); err == nil { // systemd does not start /proc/self/exe
			o.Tunnel[0] = self
		}
		o.Start = unit.Start
		o.Launch = unit.Launch
		o.Stopping = unit.Stopping
		if a.failedStarts() != "" { // it is the service
			o.BeginUpgrade = func(ctx context.Context, trial []byte) error {
				return launchUpgrade(ctx, o.WithDefaults().RunDir, trial)
			}
		}
	}
	return o
}

// nodeOptions are the node's options without a daemon's.
func (a *app) nodeOptions() config.Options {
	o := a.settings.options()
	o.Version = a.env.Build.Version
	o.BuildTime = a.buildTime()
	o.ReleaseKeys = a.env.Build.Keys
	return o
}

// buildTime is zero where the binary does not carry it.
func (a *app) buildTime() time.Time {
	t, _ := time.Parse(time.RFC3339, a.env.Build.Time)
	return t
}

func logger(w io.Writer, format string, level slog.Leveler) *slog.Logger {
	o := &slog.HandlerOptions{Level: level}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(w, o))
	}
	return slog.New(slog.NewTextHandler(w, o))
}

// runHere runs the daemon in this terminal and calls ready, beside it, once
// it serves. What ready returns is told, and the daemon goes on, unless the
// cluster has removed the node.
func (a *app) runHere(ctx context.Context, ready func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o := a.daemonOptions()
	tell, served := o.Ready, make(chan struct{})
	o.Ready = sync.OnceFunc(func() { tell(); close(served) })
	var gone error
	var beside sync.WaitGroup
	beside.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-served:
		}
		err := ready(ctx)
		switch {
		case errors.Is(err, errGone):
			gone = err
			cancel()
		case err != nil && ctx.Err() == nil:
			a.fail(err)
		}
	})
	err := a.machine.run(ctx, o)
	cancel()
	beside.Wait()
	return errors.Join(gone, err)
}

// exitForGood keeps systemd from starting the daemon again; see piccolo.service.
const exitForGood = 3

// maxStartPause is below the service's TimeoutStartSec.
const maxStartPause = time.Minute

// startFailed returns the exit code of a daemon that did not come to serve. systemd would start it again half a second
// later, for ever: it does not if only a person can help, and waits longer each time for what may pass, such as a disk
// that is mounted late.
func (a *app) startFailed(ctx context.Context, err error, code int) int {
	record := a.failedStarts()
	switch {
	case record == "" || !a.starting.Load() || code == exitForGood:
		return code
	case errors.Is(err, datadir.ErrNewer), errors.Is(err, datadir.ErrDamaged):
		return exitForGood
	}
	if wait := startPause(countFailure(record)); wait > 0 {
		a.say("The next attempt begins in %v.", wait)
		pause(ctx, wait)
	}
	return code
}

// started ends a row of failed starts.
func (a *app) started() {
	a.starting.Store(false)
	if record := a.failedStarts(); record != "" {
		_ = os.Remove(record) // mostly it is not there
	}
}

// failedStarts is the file in memory that outlives the daemon while systemd starts it again and again; empty without
// systemd.
func (a *app) failedStarts() string {
	dirs, _ := a.env.Lookup("RUNTIME_DIRECTORY")
	dir, _, _ := strings.Cut(dirs, ":")
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, "failed-starts")
}

// countFailure adds one to the starts in a row that have failed, a byte for each.
func countFailure(record string) (failures int) {
	f, err := os.OpenFile(record, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return 0
	}
	defer f.Close()
	if _, err := f.WriteString("."); err != nil {
		return 0
	}
	info, err := f.Stat()
	if err != nil {
		return 0
	}
	return int(info.Size())
}

// startPause is how long to wait after that many failed starts in a row.
func startPause(failures int) time.Duration {
	if failures < 2 {
		return 0
	}
	return min(time.Second<<min(failures-2, 10), maxStartPause)
}

// machine is what package node does to this machine, as functions so that a
// test can stand in for each.
type machine struct {
	init    func(context.Context, setup.InitOptions) (setup.InitResult, error)
	restore func(context.Context, setup.RestoreOptions) (setup.RestoreResult, error)
	join    func(context.Context, setup.JoinOptions) (setup.JoinResult, error)
	run     func(context.Context, config.Options) error
	reset   func(context.Context, config.Options) error
	// traces reports whether a reset would find anything.
	traces func(config.Options) (bool, error)
	check  func(context.Context, config.Options, preflight.CheckOptions) (readiness.Report, []readiness.FixResult, error)
	// discover asks this machine's networks for masters.
	discover func(context.Context, func(mdns.Master)) ([]mdns.Master, error)
}

func thisMachine() machine {
	return machine{init: setup.Init, restore: setup.Restore, join: setup.Join, run: runNode, reset: setup.Reset, traces: setup.Traces, check: preflight.Check, discover: discovery.Discover}
}

// runNode runs the daemon with the environment's proxy.
func runNode(ctx context.Context, o config.Options) error {
	var err error
	if o.RegistryProxy, err = proxyFromEnvironment(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dumpWhenHung(ctx, os.Stderr)
	return node.Run(ctx, o)
}

// proxyFromEnvironment gives the proxy that the environment names (HTTPS_PROXY, HTTP_PROXY,
// NO_PROXY), and hides it from the rest of this process: etcd would reach the other
// masters through it, has no option against that, and a proxy seldom lets it through.
// Go reads the environment at the first request and never again: call it before that.
func proxyFromEnvironment() (func(*http.Request) (*url.URL, error), error) {
	proxy := httpproxy.FromEnvironment().ProxyFunc()
	if err := os.Setenv("NO_PROXY", "*"); err != nil {
		return nil, fmt.Errorf("keep the masters' connections from the proxy: %w", err)
	}
	return func(r *http.Request) (*url.URL, error) { return proxy(r.URL) }, nil
}

// service is piccolo.service on this machine.
type service interface {
	Running(ctx context.Context) (bool, error)
	Install(ctx context.Context) error
	Start(ctx context.Context) error
	Reload(ctx context.Context) error
	Disable(ctx context.Context) error
}

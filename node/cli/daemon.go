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
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/feature/container"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network/tunnel"
	"piccolo.io/piccolo/readiness"
)

// daemonCommands returns the daemon and the hidden commands that it starts; see daemonOptions.
func (a *app) daemonCommands() []command {
	return []command{{
		path: "run", usage: "run this node's daemon (used by the systemd unit)",
		help: "Starts from the state in the data directory, with or without a network, and runs until SIGINT or SIGTERM. Logs are " +
			"written to stderr.\nWith a service as its argument, this is `piccolo app run`.",
		examples: []string{"piccolo run", "piccolo run --data-dir /srv/p1 --run-dir /run/p1 --log-level debug"},
		local: func(c *ucli.Context) error {
			return a.machine.run(c.Context, a.daemonOptions())
		},
	}, {
		path: "guard", hidden: true, usage: "stop exclusive containers if the daemon fails to (started by the daemon)",
		help: "Receives the node's lease deadline and the containers that it covers from the daemon.",
		local: func(c *ucli.Context) error {
			return fencer.Main(c.Context, logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		},
	}, {
		path: "tunnel", args: "INTERFACE", hidden: true,
		usage:    "run the tunnel in user space if the kernel has no WireGuard (started by the daemon)",
		help:     "Runs until its interface is removed.",
		examples: []string{"piccolo tunnel piccolo0"},
		local: func(c *ucli.Context) error {
			return tunnel.Main(c.Context, c.Args().First(), logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		},
	}, {
		path: "read-upload", hidden: true, usage: "parse Compose files uploaded through the console (started by the daemon)",
		help:  "Receives the location of the files from the daemon and returns the parsed app.",
		local: func(c *ucli.Context) error { return deploy.Main(c.Context, a.streams.In, a.streams.Out) },
	}, {
		path: transfer.Command, args: "JOB", hidden: true, usage: "read, replace or remove a volume's files (started by the daemon)",
		help: "JOB is JSON.",
		local: func(c *ucli.Context) error {
			return transfer.Main(c.Context, c.Args().First(), a.streams.In, a.streams.Out, a.streams.Err)
		},
	}, {
		path: container.Command, args: "JOB", hidden: true, usage: "reach a container's files or ports (started by the daemon)",
		help:  "JOB is JSON.",
		local: func(c *ucli.Context) error { return container.Main(c.Context, c.Args().First(), a.streams.Err) },
	}, {
		path: "disk", args: "NODE DIR", hidden: true, usage: "serve this node's protected volumes (started by piccolo-disk.service)",
		help: "NODE is the node's ID, and DIR its data directory.",
		local: func(c *ucli.Context) error {
			return server.Main(c.Context, c.Args().Get(0), c.Args().Get(1), logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		},
	}, {
		path: "disk-step", args: "STEP", hidden: true, usage: "mount, grow or unmount a protected volume (started by the daemon)",
		help: "STEP is JSON.",
		local: func(c *ucli.Context) error {
			err := server.Step(c.Context, c.Args().First())
			if err != nil {
				fmt.Fprintln(a.streams.Out, err) // the daemon reads the error from stdout
			}
			return err
		},
	}, {
		path: storage.Command, args: "STEP", hidden: true, usage: "check a disk, or prepare to move the storage to it (started by the daemon)",
		help:  "STEP is JSON.",
		local: a.storageStep,
	}, {
		path: "upgrade-begin", args: "TRIAL", hidden: true,
		usage: "save the current binary and start piccolo-upgrade.service (started by the daemon)",
		help:  "TRIAL is JSON.",
		local: a.beginTrial,
	}, {
		path: "upgrade-watch", hidden: true,
		usage: "install a new binary and roll back if it fails (started by piccolo-upgrade.service)",
		local: func(c *ucli.Context) error {
			return thisBoard.Watch(c.Context, logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		},
	}}
}

// daemonOptions extends nodeOptions with the daemon's logger and the systemd integration.
func (a *app) daemonOptions() config.Options {
	o := a.nodeOptions()
	o.Level = new(slog.LevelVar) // set from the plan
	var level slog.Leveler = o.Level
	var own slog.Level
	if own.UnmarshalText([]byte(a.settings["log-level"])) == nil {
		level = own // a locally configured level overrides the plan
	}
	o.Logger = slog.New(withoutRepeated(logger(a.streams.Err, a.settings["log-format"], level).Handler()))
	notify := func(state string) {
		if _, err := daemon.SdNotify(false, state); err != nil {
			o.Logger.Warn("cannot notify systemd", "state", state, "error", err)
		}
	}
	o.Ready = func() {
		a.started()
		notify(daemon.SdNotifyReady)
		if !a.booted() || a.failedStarts() == "" { // not running as a service
			return
		}
		if err := unit.RestoreDropIns(); err != nil {
			o.Logger.Warn("cannot write drop-ins for other systemd units", "error", err)
		}
	}
	o.Status = func(text string) { notify("STATUS=" + sanitize(text)) }
	o.Alive = func() { notify(daemon.SdNotifyWatchdog) }
	o.Guard = []string{"/proc/self/exe", "guard"} // the running binary, even if its file is replaced
	o.Tunnel = []string{"/proc/self/exe", "tunnel"}
	o.ReadUpload = []string{"/proc/self/exe", "read-upload"}
	// An additional node on the same machine leaves the default port to the first node.
	filled := o.WithDefaults()
	o.SubConsole = filled.DataDir == config.DefaultDataDir || filled.APIPort != config.DefaultAPIPort
	if a.booted() {
		if self, err := os.Executable(); err == nil { // systemd cannot start /proc/self/exe
			o.Tunnel[0] = self
		}
		o.Start = unit.Start
		o.Launch = unit.Launch
		o.Stopping = unit.Stopping
		if a.failedStarts() != "" { // running as a service
			o.BeginUpgrade = func(ctx context.Context, trial []byte) error {
				return launchUpgrade(ctx, o.WithDefaults().RunDir, trial)
			}
		}
	}
	return o
}

// nodeOptions returns the node's options without the daemon-only ones.
func (a *app) nodeOptions() config.Options {
	o := a.settings.options()
	o.Version = a.env.Build.Version
	o.BuildTime = a.buildTime()
	o.ReleaseKeys = a.env.Build.Keys
	return o
}

// buildTime returns the build time of the binary, or the zero time if it is unknown.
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

// runHere runs the daemon in the foreground and calls ready concurrently once the daemon is serving. If ready fails,
// the error is printed and the daemon keeps running, unless the node was removed from the cluster.
func (a *app) runHere(ctx context.Context, ready func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o := a.daemonOptions()
	emit, served := o.Ready, make(chan struct{})
	o.Ready = sync.OnceFunc(func() { emit(); close(served) })
	var gone error
	var background sync.WaitGroup
	background.Go(func() {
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
	background.Wait()
	return errors.Join(gone, err)
}

// exitNoRestart is the exit code that stops systemd from restarting the daemon; see piccolo.service.
const exitNoRestart = 3

// maxStartPause must be less than the service's TimeoutStartSec.
const maxStartPause = time.Minute

// startFailed returns the exit code of a daemon that failed to start. systemd would restart it every half second
// indefinitely, so errors that need the user's intervention return exitNoRestart. For other errors, which may be
// transient (such as a disk that is mounted late), it sleeps with exponential backoff.
func (a *app) startFailed(ctx context.Context, err error, code int) int {
	record := a.failedStarts()
	switch {
	case record == "" || !a.starting.Load() || code == exitNoRestart:
		return code
	case errors.Is(err, datadir.ErrNewer), errors.Is(err, datadir.ErrDamaged):
		return exitNoRestart
	}
	if wait := startPause(countFailure(record)); wait > 0 {
		a.notef("Retrying in %v.", wait)
		wake.Sleep(ctx, wait)
	}
	return code
}

// started resets the count of failed starts.
func (a *app) started() {
	a.starting.Store(false)
	if record := a.failedStarts(); record != "" {
		_ = os.Remove(record) // usually does not exist
	}
}

// failedStarts returns the path of the in-memory file that counts failed starts across restarts, or "" if the daemon is
// not run by systemd.
func (a *app) failedStarts() string {
	dirs, _ := a.env.Lookup("RUNTIME_DIRECTORY")
	dir, _, _ := strings.Cut(dirs, ":")
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, "failed-starts")
}

// countFailure records a failed start by appending one byte to record, and returns the number of consecutive failures.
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

// startPause returns the backoff after the given number of consecutive failed starts.
func startPause(failures int) time.Duration {
	if failures < 2 {
		return 0
	}
	return min(time.Second<<min(failures-2, 10), maxStartPause)
}

// machine holds the operations on the local machine, so that tests can replace them.
type machine struct {
	init    func(context.Context, setup.InitOptions) (setup.InitResult, error)
	restore func(context.Context, setup.RestoreOptions) (setup.RestoreResult, error)
	join    func(context.Context, setup.JoinOptions) (setup.JoinResult, error)
	newKeys func(context.Context, setup.NewKeysOptions) (setup.NewKeysResult, error)
	run     func(context.Context, config.Options) error
	reset   func(context.Context, config.Options) error
	// traces reports whether a reset would delete anything.
	traces func(config.Options) (bool, error)
	check  func(context.Context, config.Options, preflight.CheckOptions) (readiness.Report, []readiness.FixResult, error)
	// discover searches the local networks for masters.
	discover func(context.Context, func(mdns.Master)) ([]mdns.Master, error)
}

func thisMachine() machine {
	return machine{init: setup.Init, restore: setup.Restore, join: setup.Join, newKeys: setup.NewKeys, run: runNode, reset: setup.Reset, traces: setup.Traces, check: preflight.Check, discover: discovery.Discover}
}

// runNode runs the daemon, using the environment's proxy settings for registries.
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

// proxyFromEnvironment returns the proxy set by HTTPS_PROXY, HTTP_PROXY and NO_PROXY, and disables it for the rest of
// the process. Otherwise etcd would connect to the other masters through the proxy, which rarely works and cannot be
// turned off. Call it before the first HTTP request, because Go reads these variables only once.
func proxyFromEnvironment() (func(*http.Request) (*url.URL, error), error) {
	proxy := httpproxy.FromEnvironment().ProxyFunc()
	if err := os.Setenv("NO_PROXY", "*"); err != nil {
		return nil, fmt.Errorf("cannot disable the proxy for connections between masters: %w", err)
	}
	return func(r *http.Request) (*url.URL, error) { return proxy(r.URL) }, nil
}

// service controls the local piccolo.service.
type service interface {
	Running(ctx context.Context) (bool, error)
	Install(ctx context.Context) error
	Start(ctx context.Context) error
	Stop(ctx context.Context) error
	Reload(ctx context.Context) error
	Disable(ctx context.Context) error
}

package boardcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/agent/fencer"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/daemonlog"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/container"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network/tunnel"
	"piccolo.io/piccolo/topology/doubling"
)

// DaemonCommands returns the daemon and the hidden commands that it starts; see DaemonOptions.
func (a *Commands) DaemonCommands() []kit.Command {
	return []kit.Command{{
		Path:  "run",
		Usage: "run this node's daemon (used by the systemd unit)",
		Help: "Starts from the state in the data directory, with or without a network, " +
			"and runs until SIGINT or SIGTERM. Logs are written to stderr.",
		Examples: []string{"piccolo run", "piccolo run --data-dir /srv/p1 --run-dir /run/p1 --log-level debug"},
		Local: func(c *ucli.Context) error {
			return a.Machine.Run(c.Context, a.DaemonOptions())
		},
	}, {
		Path:   "guard",
		Hidden: true,
		Usage:  "stop exclusive containers if the daemon fails to (started by the daemon)",
		Help:   "Receives the node's lease deadline and the containers that it covers from the daemon.",
		Local: func(c *ucli.Context) error {
			return fencer.Main(c.Context, logger(a.Streams.Err, a.Settings["log-format"], slog.LevelInfo))
		},
	}, {
		Path:     "tunnel",
		Args:     "INTERFACE",
		Hidden:   true,
		Usage:    "run the tunnel in user space if the kernel has no WireGuard (started by the daemon)",
		Help:     "Runs until its interface is removed.",
		Examples: []string{"piccolo tunnel piccolo0"},
		Local: func(c *ucli.Context) error {
			log := logger(a.Streams.Err, a.Settings["log-format"], slog.LevelInfo)
			return tunnel.Main(c.Context, c.Args().First(), log)
		},
	}, {
		Path:   "read-upload",
		Hidden: true,
		Usage:  "parse Compose files uploaded through the console (started by the daemon)",
		Help:   "Receives the location of the files from the daemon and returns the parsed app.",
		Local:  func(c *ucli.Context) error { return deploy.Main(c.Context, a.Streams.In, a.Streams.Out) },
	}, {
		Path:   transfer.Command,
		Args:   "JOB",
		Hidden: true,
		Usage:  "read, replace or remove a volume's files (started by the daemon)",
		Help:   "JOB is JSON.",
		Local: func(c *ucli.Context) error {
			transfer.LimitGarbage()
			return transfer.Main(c.Context, c.Args().First(), a.Streams.In, a.Streams.Out, a.Streams.Err)
		},
	}, {
		Path:   container.Command,
		Args:   "JOB",
		Hidden: true,
		Usage:  "reach a container's files or ports (started by the daemon)",
		Help:   "JOB is JSON.",
		Local:  func(c *ucli.Context) error { return container.Main(c.Context, c.Args().First(), a.Streams.Err) },
	}, {
		Path:   "disk",
		Args:   "NODE DIR",
		Hidden: true,
		Usage:  "serve this node's protected volumes (started by piccolo-disk.service)",
		Help:   "NODE is the node's ID, and DIR its data directory.",
		Local: func(c *ucli.Context) error {
			log := logger(a.Streams.Err, a.Settings["log-format"], slog.LevelInfo)
			return server.Main(c.Context, c.Args().Get(0), c.Args().Get(1), log)
		},
	}, {
		Path:   "disk-step",
		Args:   "STEP",
		Hidden: true,
		Usage:  "mount, grow or unmount a protected volume (started by the daemon)",
		Help:   "STEP is JSON.",
		Local: func(c *ucli.Context) error {
			err := server.Step(c.Context, c.Args().First())
			if err != nil {
				fmt.Fprintln(a.Streams.Out, err) // the daemon reads the error from stdout
			}
			return err
		},
	}, {
		Path:   storage.Command,
		Args:   "STEP",
		Hidden: true,
		Usage:  "check a disk, or prepare to move the storage to it (started by the daemon)",
		Help:   "STEP is JSON.",
		Local:  a.storageStep,
	}, {
		Path:   "upgrade-begin",
		Args:   "TRIAL",
		Hidden: true,
		Usage:  "save the current binary and start piccolo-upgrade.service (started by the daemon)",
		Help:   "TRIAL is JSON.",
		Local:  a.beginTrial,
	}, {
		Path:   "upgrade-watch",
		Hidden: true,
		Usage:  "install a new binary and roll back if it fails (started by piccolo-upgrade.service)",
		Local: func(c *ucli.Context) error {
			return thisBoard.Watch(c.Context, logger(a.Streams.Err, a.Settings["log-format"], slog.LevelInfo))
		},
	}}
}

// DaemonOptions extends NodeOptions with the daemon's logger and the systemd integration.
func (a *Commands) DaemonOptions() config.Options {
	o := a.NodeOptions()
	o.Level = new(slog.LevelVar) // set from the plan
	var level slog.Leveler = o.Level
	var own slog.Level
	if own.UnmarshalText([]byte(a.Settings["log-level"])) == nil {
		level = own // a locally configured level overrides the plan
	}
	o.Logger = slog.New(daemonlog.WithoutRepeated(logger(a.Streams.Err, a.Settings["log-format"], level).Handler()))
	notify := func(state string) {
		if _, err := daemon.SdNotify(false, state); err != nil {
			o.Logger.Warn("cannot notify systemd", "state", state, "error", err)
		}
	}
	o.Ready = func() {
		a.started()
		notify(daemon.SdNotifyReady)
		if !a.Booted() || a.failedStarts() == "" { // not running as a service
			return
		}
		if err := unit.RestoreDropIns(); err != nil {
			o.Logger.Warn("cannot write drop-ins for other systemd units", "error", err)
		}
	}
	o.Status = func(text string) { notify("STATUS=" + display.Sanitize(text)) }
	o.Alive = func() { notify(daemon.SdNotifyWatchdog) }
	o.Guard = []string{"/proc/self/exe", "guard"} // the running binary, even if its file is replaced
	o.Tunnel = []string{"/proc/self/exe", "tunnel"}
	o.ReadUpload = []string{"/proc/self/exe", "read-upload"}
	// An additional node on the same machine leaves the default port to the first node.
	filled := o.WithDefaults()
	o.SubConsole = filled.DataDir == config.DefaultDataDir || filled.APIPort != config.DefaultAPIPort
	if a.Booted() {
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

func logger(w io.Writer, format string, level slog.Leveler) *slog.Logger {
	o := &slog.HandlerOptions{Level: level}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(w, o))
	}
	return slog.New(slog.NewTextHandler(w, o))
}

// runHere runs the daemon in the foreground and calls ready concurrently once the daemon is serving. If ready fails,
// the error is printed and the daemon keeps running, unless the node was removed from the cluster.
func (a *Commands) runHere(ctx context.Context, ready func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o := a.DaemonOptions()
	emit := o.Ready
	served := make(chan struct{})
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
			a.Fail(err)
		}
	})
	err := a.Machine.Run(ctx, o)
	cancel()
	background.Wait()
	return errors.Join(gone, err)
}

// ExitNoRestart is the exit code that stops systemd from restarting the daemon; see piccolo.service.
const ExitNoRestart = 3

// maxStartPause must be less than the service's TimeoutStartSec.
const maxStartPause = time.Minute

// StartFailed returns the exit code of a daemon that failed to start. systemd would restart it every half second
// indefinitely, so errors that need the user's intervention return ExitNoRestart. For other errors, which may be
// transient (such as a disk that is mounted late), it sleeps with exponential backoff.
func (a *Commands) StartFailed(ctx context.Context, err error, code int) int {
	record := a.failedStarts()
	switch {
	case record == "" || !a.Starting.Load() || code == ExitNoRestart:
		return code
	case errors.Is(err, datadir.ErrNewer), errors.Is(err, datadir.ErrDamaged):
		return ExitNoRestart
	}
	if wait := StartPause(countFailure(record)); wait > 0 {
		a.Notef("Retrying in %v.", wait)
		wake.Sleep(ctx, wait)
	}
	return code
}

// started resets the count of failed starts.
func (a *Commands) started() {
	a.Starting.Store(false)
	if record := a.failedStarts(); record != "" {
		_ = os.Remove(record) // usually does not exist
	}
}

// failedStarts returns the path of the in-memory file that counts failed starts across restarts, or "" if the daemon is
// not run by systemd.
func (a *Commands) failedStarts() string {
	dirs, _ := a.Env.Lookup("RUNTIME_DIRECTORY")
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

// StartPause returns the backoff after the given number of consecutive failed starts.
func StartPause(failures int) time.Duration {
	if failures < 2 {
		return 0
	}
	return doubling.Nth(time.Second, maxStartPause, failures-2)
}

func (a *Commands) storageStep(c *ucli.Context) error {
	out, err := storage.Main(c.Context, c.Args().First(), a.NodeOptions().WithDefaults().DataDir)
	if err != nil {
		return err
	}
	return a.PrintLine(out, "Done.\n")
}

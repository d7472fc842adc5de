package cli

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const thisBoard upgrade.Root = "/"

// beginTime is the timeout for saving the old files, which must be copied if they are on another file system.
const beginTime = 2 * time.Minute

// launchUpgrade runs upgradeBeginCommand with privileges that the daemon lacks.
func launchUpgrade(ctx context.Context, runDir string, trial []byte) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, beginTime)
	defer cancel()
	return unit.RunOnce(ctx, "piccolo-upgrade-begin", "Save Piccolo's files before an upgrade", runDir, []string{self, "upgrade-begin", string(trial)})
}

// upgradeBeginCommand is run only by launchUpgrade.
func (a *app) upgradeBeginCommand() *ucli.Command {
	return &ucli.Command{
		Name: "upgrade-begin", Usage: "save the current binary and start piccolo-upgrade.service (started by the daemon)", Hidden: true, ArgsUsage: "TRIAL",
		Description: "TRIAL is JSON.\n\n" + examples("piccolo upgrade-begin TRIAL"),
		Action: func(c *ucli.Context) error {
			args, err := words(c, "TRIAL")
			if err != nil {
				return err
			}
			var t upgrade.Trial
			if err = json.Unmarshal([]byte(args[0]), &t); err == nil {
				err = thisBoard.Begin(c.Context, t)
			}
			if err != nil {
				fmt.Fprintln(a.streams.Out, err) // the daemon reads the error from stdout
			}
			return err
		},
	}
}

// upgradeWatchCommand is run only by piccolo-upgrade.service.
func (a *app) upgradeWatchCommand() *ucli.Command {
	return &ucli.Command{
		Name: "upgrade-watch", Usage: "install a new binary and roll back if it fails (started by piccolo-upgrade.service)", Hidden: true,
		Description: examples("piccolo upgrade-watch"),
		Action: noArguments(func(c *ucli.Context) error {
			return thisBoard.Watch(c.Context, logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		}),
	}
}

func (a *app) upgradeBoardCommand() *ucli.Command {
	return &ucli.Command{
		Name: "board", Usage: "upgrade only this node, with the same health checks and rollback (requires root)",
		Description: "Use this on a node whose piccolo is too old to upgrade itself, by running the new release's binary there. It does not check whether the cluster can tolerate the node's restart.\n\n" +
			examples("piccolo upgrade board --release /root/dist", "piccolo upgrade board --back"),
		Flags: slices.Concat(releaseFlags(), gateFlags(), []ucli.Flag{&ucli.BoolFlag{Name: "back", Usage: "roll back to the binary that the last upgrade replaced"}}),
		Action: noArguments(func(c *ucli.Context) error {
			if !a.root() || !a.booted() {
				return &api.Error{Kind: api.KindDenied, Message: "upgrading a node requires root and systemd", Hint: "run it with sudo; without systemd, use install.sh"}
			}
			t, err := a.boardTrial(c)
			if err != nil {
				return err
			}
			if c.Bool("dry-run") { // inherited from the parent command
				return a.printLine(done{"checked"}, "This node can install %s.\n", plain(t.Version))
			}
			if err := a.snapshotIfMaster(c.Context); err != nil {
				return err
			}
			if err := thisBoard.Begin(c.Context, t); err != nil {
				return api.Conflictf("cannot upgrade this node: %w", err)
			}
			a.say("Installing %s. The node must stay healthy for %s.", plain(t.Version), span(time.Duration(t.Gate.Watch)))
			return a.awaitTrial(c.Context)
		}),
	}
}

// snapshotIfMaster requests and discards a backup, which makes a master of any release save a snapshot of its store.
func (a *app) snapshotIfMaster(ctx context.Context) error {
	conn, err := a.dialLocal()
	if err != nil {
		return err
	}
	defer conn.Close()
	status, err := conn.Stale().Status(ctx)
	if err != nil || status.Value.Self.Role != topology.RoleMaster {
		return a.noDaemon(err)
	}
	if err := conn.SaveBackup(ctx, io.Discard); err != nil {
		return fmt.Errorf("cannot save a snapshot before the upgrade: %w", err)
	}
	return nil
}

// boardTrial builds the upgrade trial from the flags and checks that this node can run it.
func (a *app) boardTrial(c *ucli.Context) (t upgrade.Trial, err error) {
	t = upgrade.Trial{ID: rand.Text()[:10], Socket: a.settings.options().WithDefaults().Socket()}
	if t.Gate, err = gateOf(c); err != nil {
		return t, err
	}
	var order workload.UpgradeOrder
	if c.Bool("back") {
		last, err := thisBoard.Trial()
		if order.Version = last.Previous.Version; err != nil || order.Version == "" {
			return t, api.Conflictf("this node has no previous binary to roll back to").WithHint("use install.sh to install any release")
		}
	} else if order, t.Tarball, err = a.boardOrder(c); err != nil {
		return t, err
	}
	t.Version = order.Version
	if err := thisBoard.Check(order, installedBuildTime(c.Context), time.Now()); err != nil {
		return t, api.Conflictf("cannot upgrade this node: %w", err)
	}
	return t, nil
}

// installedBuildTime returns the build time of the installed binary, which may not be the running one. It returns the
// zero time if that is unknown.
func installedBuildTime(ctx context.Context) time.Time {
	ctx, cancel := context.WithTimeout(ctx, beginTime)
	defer cancel()
	var v versionAnswer
	if out, err := exec.CommandContext(ctx, unit.DefaultProgram, "version", "-o", "json").Output(); err != nil || json.Unmarshal(out, &v) != nil {
		return time.Time{}
	}
	built, _ := time.Parse(time.RFC3339, v.BuildTime)
	return built
}

// boardOrder verifies the release and returns the upgrade order and the tarball for this node.
func (a *app) boardOrder(c *ucli.Context) (o workload.UpgradeOrder, tarball string, err error) {
	set, err := a.openRelease(c)
	if err != nil {
		return o, "", err
	}
	if tarball, err = set.Check(release.OwnArch()); err != nil {
		return o, "", api.Invalidf("%w", err)
	}
	t := set.Manifest.Tarballs[release.OwnArch()]
	o = workload.UpgradeOrder{Version: set.Manifest.Version, Built: set.Manifest.Time, Tarball: workload.UpgradeTarball{Digest: t.Digest, Size: t.Size, UnpackedSize: t.UnpackedSize}}
	tarball, err = filepath.Abs(tarball)
	return o, tarball, err
}

// awaitTrial waits for this node's upgrade trial to end. Interrupting it does not stop the trial.
func (a *app) awaitTrial(ctx context.Context) error {
	for pause(ctx, upgradePoll/4) {
		switch t, err := thisBoard.Trial(); {
		case err != nil:
			return err
		case t.Phase == upgrade.Passed:
			return a.printLine(done{"upgraded"}, "This node now runs %s.\n", plain(t.Version))
		case t.Phase == upgrade.Reverted:
			return &api.Error{
				Kind: api.KindInternal, Message: fmt.Sprintf("%s; the node rolled back to %s", t.Reason, t.Before.Version), Hint: "run `journalctl --namespace +piccolo -u piccolo` to see the log",
			}
		}
	}
	return ctx.Err()
}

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

// beginTime bounds keeping the old files, which are copied if they are on another file system.
const beginTime = 2 * time.Minute

// launchUpgrade runs upgradeBeginCommand with the rights that the daemon lacks.
func launchUpgrade(ctx context.Context, runDir string, trial []byte) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, beginTime)
	defer cancel()
	return unit.RunOnce(ctx, "piccolo-upgrade-begin", "Piccolo keeps its files before an upgrade", runDir, []string{self, "upgrade-begin", string(trial)})
}

// upgradeBeginCommand is for launchUpgrade alone.
func (a *app) upgradeBeginCommand() *ucli.Command {
	return &ucli.Command{
		Name: "upgrade-begin", Usage: "keep this board's program, and start piccolo-upgrade.service (the daemon starts it)", Hidden: true, ArgsUsage: "TRIAL",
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
				fmt.Fprintln(a.streams.Out, err) // for the daemon
			}
			return err
		},
	}
}

// upgradeWatchCommand is for piccolo-upgrade.service alone.
func (a *app) upgradeWatchCommand() *ucli.Command {
	return &ucli.Command{
		Name: "upgrade-watch", Usage: "install a new program, and the old one again if that fails (piccolo-upgrade.service starts it)", Hidden: true,
		Description: examples("piccolo upgrade-watch"),
		Action: noArguments(func(c *ucli.Context) error {
			return thisBoard.Watch(c.Context, logger(a.streams.Err, a.settings["log-format"], slog.LevelInfo))
		}),
	}
}

func (a *app) upgradeBoardCommand() *ucli.Command {
	return &ucli.Command{
		Name: "board", Usage: "upgrade only this board, with the same gate and way back (root)",
		Description: "For a board whose piccolo is too old to upgrade itself: run the new release's program there. It does not ask whether the cluster can spare the board now.\n\n" +
			examples("piccolo upgrade board --release /root/dist", "piccolo upgrade board --back"),
		Flags: slices.Concat(releaseFlags(), gateFlags(), []ucli.Flag{&ucli.BoolFlag{Name: "back", Usage: "return to the program that the last upgrade has replaced"}}),
		Action: noArguments(func(c *ucli.Context) error {
			if !a.root() || !a.booted() {
				return &api.Error{Kind: api.KindDenied, Message: "upgrading a board needs root and systemd", Hint: "run it with sudo; without systemd, use install.sh"}
			}
			t, err := a.boardTrial(c)
			if err != nil {
				return err
			}
			if c.Bool("dry-run") { // the parent's flag
				return a.printLine(done{"checked"}, "This board can install %s.\n", plain(t.Version))
			}
			if err := a.snapshotIfMaster(c.Context); err != nil {
				return err
			}
			if err := thisBoard.Begin(c.Context, t); err != nil {
				return api.Conflictf("upgrade this board: %w", err)
			}
			a.say("Installing %s. The board must be well with it for %s.", plain(t.Version), span(time.Duration(t.Gate.Watch)))
			return a.awaitTrial(c.Context)
		}),
	}
}

// snapshotIfMaster asks for a backup: every release saves a snapshot of its store for that.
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
		return fmt.Errorf("save a snapshot before the upgrade: %w", err)
	}
	return nil
}

// boardTrial is the one that the flags ask for, if this board can do it.
func (a *app) boardTrial(c *ucli.Context) (t upgrade.Trial, err error) {
	t = upgrade.Trial{ID: rand.Text()[:10], Socket: a.settings.options().WithDefaults().Socket()}
	if t.Gate, err = gateOf(c); err != nil {
		return t, err
	}
	var order workload.UpgradeOrder
	if c.Bool("back") {
		last, err := thisBoard.Trial()
		if order.Version = last.Previous.Version; err != nil || order.Version == "" {
			return t, api.Conflictf("this board has kept no earlier program").WithHint("install.sh installs any release")
		}
	} else if order, t.Tarball, err = a.boardOrder(c); err != nil {
		return t, err
	}
	t.Version = order.Version
	if err := thisBoard.Check(order, installedBuildTime(c.Context), time.Now()); err != nil {
		return t, api.Conflictf("upgrade this board: %w", err)
	}
	return t, nil
}

// installedBuildTime is that of the board's program, which need not be this one; zero if it does not say.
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

// boardOrder checks the release, and returns this board's tarball.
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

// awaitTrial waits for the end of this board's, which goes on without this command.
func (a *app) awaitTrial(ctx context.Context) error {
	for pause(ctx, upgradePoll/4) {
		switch t, err := thisBoard.Trial(); {
		case err != nil:
			return err
		case t.Phase == upgrade.Passed:
			return a.printLine(done{"upgraded"}, "This board runs %s.\n", plain(t.Version))
		case t.Phase == upgrade.Reverted:
			return &api.Error{
				Kind: api.KindInternal, Message: fmt.Sprintf("%s, and the board went back to %s", t.Reason, t.Before.Version), Hint: "`journalctl --namespace +piccolo -u piccolo` has its log",
			}
		}
	}
	return ctx.Err()
}

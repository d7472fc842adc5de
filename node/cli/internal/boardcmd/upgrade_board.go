package boardcmd

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

const thisBoard upgrade.Root = "/"

// beginTime is the timeout for saving the old files, which must be copied if they are on another file system.
const beginTime = 2 * time.Minute

// launchUpgrade runs upgrade-begin with privileges that the daemon lacks.
func launchUpgrade(ctx context.Context, runDir string, trial []byte) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, beginTime)
	defer cancel()
	return unit.RunOnce(ctx, "piccolo-upgrade-begin", "Save Piccolo's files before an upgrade", runDir, []string{
		self,
		"upgrade-begin",
		string(trial),
	})
}

// beginTrial implements upgrade-begin.
func (a *Commands) beginTrial(c *ucli.Context) error {
	var t upgrade.Trial
	err := json.Unmarshal([]byte(c.Args().First()), &t)
	if err == nil {
		err = thisBoard.Begin(c.Context, t)
	}
	if err != nil {
		fmt.Fprintln(a.Streams.Out, err) // the daemon reads the error from stdout
	}
	return err
}

func (a *Commands) upgradeBoard(c *ucli.Context) error {
	if !a.IsRoot() || !a.Booted() {
		return &api.Error{
			Kind:    api.KindDenied,
			Message: "upgrading a node requires root and systemd",
			Hint:    "run it with sudo; without systemd, use install.sh",
		}
	}
	t, err := a.boardTrial(c)
	if err != nil {
		return err
	}
	if err := a.prepareDaemon(c.Context, c.Bool("back")); err != nil {
		return err
	}
	if err := thisBoard.Begin(c.Context, t); err != nil {
		return api.Conflictf("cannot upgrade this node: %w", err)
	}
	a.Notef("Installing %s. The node must stay healthy for %s.",
		display.Sanitize(t.Version), display.Span(time.Duration(t.Gate.Watch)))
	return a.awaitTrial(c.Context)
}

// prepareDaemon checks that neither the running version nor the one to return to is too old. It then requests and
// discards a backup, which makes a master save a snapshot of its store.
func (a *Commands) prepareDaemon(ctx context.Context, back bool) error {
	conn, err := a.DialLocal()
	if err != nil {
		return err
	}
	defer conn.Close()
	status, err := conn.Stale().Status(ctx)
	if err != nil {
		return a.NoDaemon(err)
	}
	self := status.Value.Self
	// The record describes the daemon only if it has the daemon's version. A node that has never attached has none.
	if n, err := conn.Stale().Node(ctx, self.ID); err == nil && n.Value.Version == self.Version {
		if err := topology.Compatible(self.Name, n.Value.Format); err != nil {
			return err
		}
	}
	if last, _ := thisBoard.Trial(); back && last.Result() != self.Version { // boardTrial has read it
		return api.Conflictf("%s was installed by hand, and the saved binary may be too old to follow it", self.Version).
			WithHint("use install.sh to install the previous release")
	}
	if self.Role != topology.RoleMaster {
		return nil
	}
	if err := conn.SaveBackup(ctx, io.Discard); err != nil {
		return fmt.Errorf("cannot save a snapshot before the upgrade: %w", err)
	}
	return nil
}

// boardTrial builds the upgrade trial from the flags and checks that this node can run it.
func (a *Commands) boardTrial(c *ucli.Context) (t upgrade.Trial, err error) {
	t = upgrade.Trial{ID: rand.Text()[:10], Socket: a.Settings.Options().WithDefaults().Socket()}
	if t.Gate, err = gateOf(c); err != nil {
		return t, err
	}
	var order upgradeplan.UpgradeOrder
	if c.Bool("back") {
		last, err := thisBoard.Trial()
		if order.Version = last.Previous.Version; err != nil || order.Version == "" {
			return t, api.Conflictf("this node has no previous binary to roll back to").
				WithHint("use install.sh to install any release")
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
	var v versionOutput
	out, err := exec.CommandContext(ctx, unit.DefaultProgram, "version", "-o", "json").Output()
	if err != nil || json.Unmarshal(out, &v) != nil {
		return time.Time{}
	}
	built, _ := time.Parse(time.RFC3339, v.BuildTime)
	return built
}

// boardOrder verifies the release and returns the upgrade order and the tarball for this node.
func (a *Commands) boardOrder(c *ucli.Context) (o upgradeplan.UpgradeOrder, tarball string, err error) {
	set, err := a.openRelease(c)
	if err != nil {
		return o, "", err
	}
	if tarball, err = set.Check(release.OwnArch()); err != nil {
		return o, "", api.Invalidf("%w", err)
	}
	t := set.Manifest.Tarballs[release.OwnArch()]
	o = upgradeplan.UpgradeOrder{
		Version: set.Manifest.Version,
		Built:   set.Manifest.Time,
		Tarball: upgradeplan.UpgradeTarball{Digest: t.Digest, Size: t.Size, UnpackedSize: t.UnpackedSize},
	}
	tarball, err = filepath.Abs(tarball)
	return o, tarball, err
}

// awaitTrial waits for this node's upgrade trial to end. Interrupting it does not stop the trial.
func (a *Commands) awaitTrial(ctx context.Context) error {
	for wake.Sleep(ctx, 250*time.Millisecond) {
		switch t, err := thisBoard.Trial(); {
		case err != nil:
			return err
		case t.Phase == upgrade.Passed:
			return a.PrintLine(op.Outcome{Done: "upgraded"}, "This node now runs %s.\n", t.Version)
		case t.Phase == upgrade.Reverted:
			return &api.Error{
				Kind:    api.KindInternal,
				Message: fmt.Sprintf("%s; the node rolled back to %s", t.Reason, t.Before.Version),
				Hint:    "run `journalctl --namespace +piccolo -u piccolo` to see the log",
			}
		}
	}
	return ctx.Err()
}

package appcmd

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/dockerhost"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume/intake"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/doubling"
)

// This file ends a move from Docker whose command has failed or died.

const (
	// verdictTimeout is how long the app may take to start.
	verdictTimeout = 15 * time.Minute
	// lockTimeout is how long a move waits for an earlier one.
	lockTimeout = 3 * time.Minute
	// lateDeploy is how long a master may take to store a deploy whose client has gone.
	lateDeploy = 2 * time.Second
	// shortDiscard limits the deletion of staged files while the user waits. After a power cut, the nodes may need
	// longDiscard to return.
	shortDiscard, longDiscard = 20 * time.Second, 2 * time.Minute
)

// clusterRecord is Journal.Cluster.
type clusterRecord struct {
	Target kit.Target          `json:"target"`
	Parts  []intake.IntakePart `json:"parts,omitempty"`
	// InPlace names the paths whose files both sides use.
	InPlace string `json:"in_place,omitempty"`
}

// movedTo is the dockerhost.Cluster of a move.
type movedTo struct {
	*Commands
	clusterRecord
	conn           *client.HTTP
	app            string
	discardTimeout time.Duration
}

// awaitVerdict is FollowApp with a timeout.
func (a *Commands) awaitVerdict(ctx context.Context, conn *client.HTTP, d api.Deployment) (api.AppDetail, error) {
	limited, cancel := context.WithTimeout(ctx, verdictTimeout)
	defer cancel()
	settled, err := a.FollowApp(limited, conn, d)
	if ctx.Err() != nil {
		return settled, ctx.Err()
	} else if errors.Is(err, errDetached) {
		return settled, api.Conflictf("app %s has not started within %s: %w", d.App, verdictTimeout, errDetached)
	}
	return settled, err
}

// hasTakenOver reports whether an app has run, or the user has begun to work with it.
func hasTakenOver(app workload.AppStatus) bool {
	return app.Running > 0 || app.Revision > 1 || app.Verdict == workload.VerdictSucceeded
}

func (c movedTo) Serves(ctx context.Context) (bool, error) {
	now, err := c.conn.App(ctx, c.app)
	switch {
	case err != nil && kit.NotFound(err):
		return false, nil
	case err != nil:
		return false, err
	case now.AsOf != nil:
		return false, api.Unavailablef("the master has no quorum")
	case hasTakenOver(now.Value.AppStatus):
		return true, nil
	}
	// While this machine was off, a database may have accepted writes although another service has failed.
	status, err := c.conn.Status(ctx)
	if err != nil {
		return false, err
	}
	isReady := func(s workload.ServiceStatus) bool { return s.Good > 0 }
	wasUnattended := status.Value.Self.Now.Sub(now.Value.CreatedAt) > verdictTimeout
	if wasUnattended && slices.ContainsFunc(now.Value.Services, isReady) {
		return true, nil
	}
	settled, err := c.awaitVerdict(ctx, c.conn, api.Deployment{App: c.app, Revision: now.Value.Revision})
	if errors.Is(err, errDetached) {
		err = nil
	}
	return hasTakenOver(settled.AppStatus), err
}

func (c movedTo) Remove(ctx context.Context) error {
	// The containers of a lost node may go on running.
	instances, err := c.conn.Instances(ctx, c.app)
	if err != nil && !kit.NotFound(err) {
		return err
	}
	for _, i := range instances.Value {
		if i.State == workload.StateLost && c.InPlace != "" {
			return api.Unavailablef("node %s is lost, and may still write to %s", i.NodeName, c.InPlace)
		} else if i.State == workload.StateLost {
			c.Notef("Warning: node %s is lost, and may run %s until it returns.", i.NodeName, i.Service)
		}
	}

	err = c.removeEvenIfLate(ctx)
	if err != nil && !kit.NotFound(err) {
		return err
	}
	return c.awaitRemoval(ctx, c.conn, c.app)
}

// removeEvenIfLate removes the app, and tries once more after lateDeploy if it is missing.
//
// The command may have died while a master was storing its deploy. The app would then appear just after Docker has
// started again, and both would serve. There is no event to wait for instead: the answer went to the dead process, and
// a deploy that was never stored leaves no record.
func (c movedTo) removeEvenIfLate(ctx context.Context) error {
	err := c.conn.RemoveApp(ctx, c.app)
	isMissing := err != nil && kit.NotFound(err)
	if !isMissing {
		return err
	}
	if !wake.Sleep(ctx, lateDeploy) {
		return ctx.Err()
	}
	return c.conn.RemoveApp(ctx, c.app)
}

func (c movedTo) Discard(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.discardTimeout)
	defer cancel()
	_, err := kit.RetryUnavailable(ctx, func() (op.None, error) {
		return intake.Discard.Call(ctx, c.conn, intake.IntakeRequest{App: c.app, Parts: c.Parts})
	})
	if err != nil {
		c.Notef("Warning: the files that were copied so far stay on the nodes until the next attempt: %s",
			display.Sanitize(kit.Classify(err).Message))
	}
}

// printWhereWritesAre says where to find what an app has written before it was removed.
func (c movedTo) printWhereWritesAre() {
	c.Notef("The app is removed. Anything that it has written is in its volumes; see `piccolo volume ls`.")
	if c.InPlace != "" {
		c.Notef("It has used %s in place, and may have changed files there.", c.InPlace)
	}
}

func unsettledHint() string {
	if dockerhost.SystemGuard() == nil {
		return "run the command again, which first ends this move"
	}
	return "this machine keeps trying, also after a reboot; see `journalctl -u " + dockerhost.GuardUnit + "`"
}

// openHandover takes the lock for a move, and settles the one that a dead command may have left.
func (a *Commands) openHandover(ctx context.Context) (*dockerhost.Handover, error) {
	busy := api.Conflictf("another move from Docker is in progress on this machine").
		WithHint("try again when it has ended")
	limited, cancel := context.WithTimeoutCause(ctx, lockTimeout, busy)
	defer cancel()
	waiting := func() { a.Notef("Waiting for another move from Docker to end …") }
	h, err := dockerhost.Open(limited, dockerhost.StateDir, dockerhost.SystemGuard(), waiting)
	if err != nil {
		return nil, err
	}
	if err := a.endInterruptedMove(ctx, h, shortDiscard); err != nil {
		h.Close()
		return nil, kit.Classify(err).WithHint("an earlier move has not ended; to give it up, "+
			"start its project in either Docker or the cluster, and delete %s", filepath.Join(dockerhost.StateDir, "*"))
	}
	return h, nil
}

// endInterruptedMove completes or undoes the move in the journal, if there is one.
func (a *Commands) endInterruptedMove(ctx context.Context, h *dockerhost.Handover, discardTimeout time.Duration) error {
	app := h.Journal.App
	if app == "" {
		return h.Finish(ctx)
	}
	var record clusterRecord
	if err := json.Unmarshal(h.Journal.Cluster, &record); err != nil {
		return err
	}
	conn, err := a.DialTarget(record.Target)
	if err != nil {
		return err
	}
	defer conn.Close()
	cluster := movedTo{Commands: a, clusterRecord: record, conn: conn, app: app, discardTimeout: discardTimeout}
	wasDeployed := h.Journal.Deployed
	moved, err := h.Settle(ctx, cluster)
	if err != nil {
		return err
	}
	if moved {
		a.Notef("The interrupted move of %s is complete: the app has taken over, "+
			"and Docker's containers stay stopped.", app)
		return nil
	}
	a.Notef("The interrupted move of %s is undone: Docker's containers run as before.", app)
	if wasDeployed {
		cluster.printWhereWritesAre()
	}
	return nil
}

// SettleCommand returns the command of the guard.
func (a *Commands) SettleCommand() kit.Command {
	return kit.Command{
		Path:   dockerhost.GuardCommand,
		Hidden: true,
		Usage:  "end an interrupted move from Docker (started by systemd)",
		Help:   "Waits until `piccolo up --from-docker` has exited, and then completes or undoes its move.",
		Local:  func(c *ucli.Context) error { return a.guard(c.Context) },
	}
}

// guard settles a move, however long Docker or the cluster take to answer. It frees the lock between attempts.
func (a *Commands) guard(ctx context.Context) error {
	delay := doubling.New(time.Second, 30*time.Second)
	reported := ""
	for {
		h, err := dockerhost.Open(ctx, dockerhost.StateDir, dockerhost.SystemGuard(), func() {})
		if err == nil {
			err = a.endInterruptedMove(ctx, h, longDiscard)
			h.Close()
		}
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if err.Error() != reported {
			reported = err.Error()
			a.Notef("Trying again: %s", display.Sanitize(reported))
		}
		wake.Sleep(ctx, delay.NextBackOff())
	}
}

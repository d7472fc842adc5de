package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

var (
	// errDetached means that the user pressed Ctrl-C while the operation continues in the cluster.
	errDetached = errors.New("detached")
	errSettled  = errors.New("settled")
)

// unavailableTimeout is how long to retry an unavailable master. It is long enough for the other masters to reboot.
const unavailableTimeout = 5 * time.Minute

// following tracks the state of an app during a rollout.
type following struct {
	// recovery calls endRecovery, which ends the wait.
	recovery    *time.Timer
	endRecovery func()

	app  *app
	conn *client.HTTP
	// want starts as deployed, and moves on to a revision of the parent cluster that was waiting for it.
	deployed, want api.Deployment
	status         workload.AppStatus
	known          bool
	synced         bool
	instances      map[string]workload.InstanceStatus
	progress       *rolloutProgress
}

// followApp shows the progress of an app until it settles: as a live table on a terminal, otherwise as one line per
// change.
func (a *app) followApp(ctx context.Context, conn *client.HTTP, d api.Deployment) (workload.AppStatus, error) {
	f := &following{app: a, conn: conn, deployed: d, want: d, instances: map[string]workload.InstanceStatus{}, progress: a.newRolloutProgress()}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	f.endRecovery = func() { cancel(errSettled) }
	defer f.recovering(false)
	stop := f.progress.watchPulls(ctx, conn, d.App)
	err := conn.Watch(ctx, []string{feed.KindApp, feed.KindInstance}, "", func(ch feed.Change) error { return f.change(ctx, ch) })
	stop()
	switch {
	case errors.Is(err, errSettled), context.Cause(ctx) == errSettled:
		return f.status, nil
	case ctx.Err() != nil:
		return f.status, errDetached
	case err == nil:
		err = errors.New("the master closed the stream: run `piccolo app show " + d.App + "` to see the progress")
	}
	return f.status, err
}

func (f *following) change(ctx context.Context, ch feed.Change) error {
	switch {
	case ch.Type == feed.TypeReset:
		f.known, f.synced, f.instances = false, false, map[string]workload.InstanceStatus{}
	case ch.Type == feed.TypeSynced:
		f.synced = true
		if f.known {
			break
		}
		// A master that has just started may not list any apps yet.
		_, err := retryUnavailable(ctx, func() (client.Answer[api.AppDetail], error) { return f.conn.App(ctx, f.want.App) })
		if notFound(err) {
			return f.removed()
		} else if err != nil {
			return err
		}
	case ch.Kind == feed.KindApp && ch.Key == f.want.App:
		if ch.Type == feed.TypeDelete {
			return f.removed()
		}
		f.known, f.status = true, workload.AppStatus{}
		if err := json.Unmarshal(ch.Object, &f.status); err != nil {
			return fmt.Errorf("cannot decode app: %w", err)
		}
	case ch.Kind == feed.KindInstance && ch.Type == feed.TypeDelete:
		delete(f.instances, ch.Key)
	case ch.Kind == feed.KindInstance:
		var i workload.InstanceStatus
		if err := json.Unmarshal(ch.Object, &i); err != nil {
			return fmt.Errorf("cannot decode instance: %w", err)
		}
		if i.App == f.want.App {
			f.instances[ch.Key] = i
			if err := f.app.checkLocalOnly(ctx, f.deployed, i); err != nil {
				return err
			}
		}
	}
	if !f.synced || !f.known {
		return nil
	}
	if f.status.Generation >= f.want.Generation {
		f.progress.update(f.status, slices.Collect(maps.Values(f.instances)))
	}
	switch {
	case f.status.Generation < f.want.Generation: // the status predates our change
	case f.status.Revision > f.want.Revision && strings.HasSuffix(f.status.By, auth.Parent("").String()): // the parent cluster's revision was waiting for this change
		f.want.Revision = f.status.Revision
	case f.status.Revision != f.want.Revision:
		return &api.Error{Kind: api.KindConflict, Message: fmt.Sprintf("revision %d of app %s was deployed in the meantime", f.status.Revision, f.want.App)}
	case f.recovering(f.status.State == workload.AppDegraded && !anyStuck(maps.Values(f.instances))):
	case f.status.Settled():
		return errSettled
	}
	return nil
}

// recoveryTime is how long a degraded app may take to recover from a dependency that was down, or from a node's restart.
const recoveryTime = 20 * time.Second

// anyStuck reports whether an instance will not be ready soon.
func anyStuck(instances iter.Seq[workload.InstanceStatus]) (is bool) {
	for i := range instances {
		if justLost(i) { // the others may be waiting for its node
			return false
		}
		stopped := i.State == workload.StateStopped && !i.Completed
		is = is || stopped || i.State == workload.StateLost || i.State == workload.StateFailed || i.Node == "" || i.Failures > 3
	}
	return is
}

// justLost reports whether an instance's node may only be restarting, as it does for a new role.
func justLost(i workload.InstanceStatus) bool {
	return i.State == workload.StateLost && time.Since(i.Since).Abs() < recoveryTime
}

// recovering starts or stops the recoveryTime, and returns its argument.
func (f *following) recovering(on bool) bool {
	if on && f.recovery == nil {
		f.recovery = time.AfterFunc(recoveryTime, f.endRecovery)
	} else if !on && f.recovery != nil {
		f.recovery.Stop()
		f.recovery = nil
	}
	return on
}

func (f *following) removed() error {
	return &api.Error{Kind: api.KindNotFound, Message: fmt.Sprintf("app %s was removed in the meantime", f.want.App)}
}

// retryUnavailable retries request while the master is unavailable, for example after a restart.
func retryUnavailable[T any](ctx context.Context, request func() (T, error)) (T, error) {
	wait := &backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, Multiplier: 2, MaxInterval: 5 * time.Second}
	return backoff.Retry(ctx, func() (T, error) {
		answer, err := request()
		if err != nil && classify(err).Kind != api.KindUnavailable {
			err = backoff.Permanent(err)
		}
		return answer, err
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(unavailableTimeout))
}

// instanceReady reports whether an instance is ready: healthy, idle, or running without a health check.
func instanceReady(i workload.InstanceStatus) bool {
	return i.State == workload.StateHealthy || i.State == workload.StateIdle || i.State == workload.StateRunning && !i.Checked(nil)
}

// slotText returns the slot to display. It hides slots that are node IDs, because the node name is already shown.
func slotText(i workload.InstanceStatus) string {
	if i.Slot == i.Node {
		return "-"
	}
	return i.Slot
}

func clipText(s string, most int) string {
	if r := []rune(s); len(r) > most {
		return string(r[:most-1]) + "…"
	}
	return s
}

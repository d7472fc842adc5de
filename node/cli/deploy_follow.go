package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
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
	// expiry ends the wait when time alone changes a verdict that the master is too old to publish.
	expiry *time.Timer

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
	f.expiry = time.AfterFunc(math.MaxInt64, func() { cancel(errSettled) })
	defer f.expiry.Stop()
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
	if f.status.Generation < f.want.Generation { // the status predates our change
		return nil
	}
	instances := slices.Collect(maps.Values(f.instances))
	f.progress.update(f.status, instances)
	f.expiry.Stop()
	switch v, again := verdict(f.status, instances); {
	case f.status.Revision > f.want.Revision && strings.HasSuffix(f.status.By, auth.Parent("").String()): // the parent cluster's revision was waiting for this change
		f.want.Revision = f.status.Revision
	case f.status.Revision != f.want.Revision:
		return &api.Error{Kind: api.KindConflict, Message: fmt.Sprintf("revision %d of app %s was deployed in the meantime", f.status.Revision, f.want.App)}
	case v != workload.VerdictPending:
		return errSettled
	case again > 0:
		f.expiry.Reset(again)
	}
	return nil
}

// verdict returns the master's verdict. For an older master, it returns what a current one would decide.
func verdict(st workload.AppStatus, instances []workload.InstanceStatus) (workload.Verdict, time.Duration) {
	if st.Verdict != "" {
		return st.Verdict, 0
	}
	return st.Judge(instances, time.Now())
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

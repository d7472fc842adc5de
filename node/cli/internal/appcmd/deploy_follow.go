package appcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

var (
	// errDetached means that the user pressed Ctrl-C while the operation continues in the cluster.
	errDetached = errors.New("detached")
	errSettled  = errors.New("settled")
)

// following tracks the state of an app during a rollout.
type following struct {
	app  *Commands
	conn *client.HTTP
	// want starts as deployed, and moves on to a revision of the parent cluster that was waiting for it.
	deployed, want api.Deployment
	status         workload.AppStatus
	known          bool
	synced         bool
	instances      map[string]workload.InstanceStatus
	progress       *rolloutProgress
}

// FollowApp shows the progress of an app until it settles: as a live table on a terminal, otherwise as one line per
// change. The result has only the app's last status and instances.
func (a *Commands) FollowApp(ctx context.Context, conn *client.HTTP, d api.Deployment) (api.AppDetail, error) {
	f := &following{
		app:       a,
		conn:      conn,
		deployed:  d,
		want:      d,
		instances: map[string]workload.InstanceStatus{},
		progress:  a.NewRolloutProgress(),
	}
	stop := f.progress.watchPulls(ctx, conn, d.App)
	err := conn.Watch(ctx, []string{feed.KindApp, feed.KindInstance}, "", func(ch feed.Change) error {
		return f.change(ctx, ch)
	})
	stop()
	last := api.AppDetail{AppStatus: f.status, Instances: slices.Collect(maps.Values(f.instances))}
	lean.SortFunc(last.Instances, workload.InstanceStatus.Compare)
	switch {
	case errors.Is(err, errSettled):
		return last, nil
	case ctx.Err() != nil:
		return last, errDetached
	case err == nil:
		err = errors.New("the master closed the stream: run `piccolo app show " + d.App + "` to see the progress")
	}
	return last, err
}

func (f *following) change(ctx context.Context, ch feed.Change) error {
	switch {
	case ch.Type == feed.TypeReset:
		f.known = false
		f.synced = false
		f.instances = map[string]workload.InstanceStatus{}
	case ch.Type == feed.TypeSynced:
		f.synced = true
		if f.known {
			break
		}
		// A master that has just started may not list any apps yet.
		_, err := kit.RetryUnavailable(ctx, func() (client.Answer[api.AppDetail], error) {
			return f.conn.App(ctx, f.want.App)
		})
		if kit.NotFound(err) {
			return f.removed()
		} else if err != nil {
			return err
		}
	case ch.Kind == feed.KindApp && ch.Key == f.want.App:
		if ch.Type == feed.TypeDelete {
			return f.removed()
		}
		f.known = true
		f.status = workload.AppStatus{}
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
			if err := f.app.CheckLocalOnly(ctx, f.deployed, i); err != nil {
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
	f.progress.Update(f.status, instances)
	switch v := f.status.Verdict; {
	case f.status.Revision > f.want.Revision && strings.HasSuffix(f.status.By, auth.Parent("").String()):
		// The parent cluster's revision was waiting for this change.
		f.want.Revision = f.status.Revision
	case f.status.Revision > f.want.Revision && f.status.By == workload.AdoptedBy:
		// This change has worked, and the next revision extends its protection to anonymous volumes.
		f.want.Revision = f.status.Revision
		if v != workload.VerdictPending {
			return errSettled
		}
	case f.status.Revision != f.want.Revision:
		return &api.Error{
			Kind:    api.KindConflict,
			Message: fmt.Sprintf("revision %d of app %s was deployed in the meantime", f.status.Revision, f.want.App),
		}
	case v != workload.VerdictPending:
		return errSettled
	}
	return nil
}

func (f *following) removed() error {
	return &api.Error{Kind: api.KindNotFound, Message: fmt.Sprintf("app %s was removed in the meantime", f.want.App)}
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

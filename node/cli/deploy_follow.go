package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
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
	// errDetached: a person has let go (Ctrl-C) of what goes on by itself.
	errDetached = errors.New("detached")
	errSettled  = errors.New("settled")
)

// redrawPause is the least time between two pictures of the live table.
const redrawPause = 100 * time.Millisecond

// restartPatience is how long a master may be there and answer nothing: a board has
// started in less, and the other masters may have to.
const restartPatience = 5 * time.Minute

// following is what is known of an app while it changes.
type following struct {
	app *app
	// there returns nil if the master has the app.
	there func() error
	// lacksImage is an error for an instance that waits for an image which only this
	// machine has.
	lacksImage func(i workload.InstanceStatus) error
	want       api.Deployment
	status     workload.AppStatus
	known      bool
	synced     bool
	instances  map[string]workload.InstanceStatus
	// shown is on the terminal since drawn.
	shown picture
	drawn time.Time
	told  map[string]workload.InstanceState
}

// followApp shows how an app changes until nothing does any more: a live table on
// a terminal, else a line for each change.
func (a *app) followApp(ctx context.Context, conn *client.HTTP, d api.Deployment) (workload.AppStatus, error) {
	f := &following{app: a, want: d, instances: map[string]workload.InstanceStatus{}, told: map[string]workload.InstanceState{}, shown: picture{out: a.streams.Err}}
	f.there = func() error {
		_, err := untilAnswered(ctx, func() (client.Answer[api.AppDetail], error) { return conn.App(ctx, d.App) })
		return err
	}
	f.lacksImage = func(i workload.InstanceStatus) error { return a.onlyHere(ctx, d, i) }
	err := conn.Watch(ctx, []string{feed.KindApp, feed.KindInstance}, "", f.change)
	f.draw(true)
	switch {
	case errors.Is(err, errSettled):
		return f.status, nil
	case ctx.Err() != nil:
		return f.status, errDetached
	case err == nil:
		err = errors.New("the master has ended the stream: `piccolo app show " + d.App + "` tells how far it is")
	}
	return f.status, err
}

func (f *following) change(ch feed.Change) error {
	switch {
	case ch.Type == feed.TypeReset:
		f.known, f.synced, f.instances = false, false, map[string]workload.InstanceStatus{}
	case ch.Type == feed.TypeSynced:
		f.synced = true
		if f.known {
			break
		}
		// A master that has just started tells of no app yet.
		if err := f.there(); err != nil && classify(err).Kind == api.KindNotFound {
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
			return fmt.Errorf("read app: %w", err)
		}
	case ch.Kind == feed.KindInstance && ch.Type == feed.TypeDelete:
		delete(f.instances, ch.Key)
	case ch.Kind == feed.KindInstance:
		var i workload.InstanceStatus
		if err := json.Unmarshal(ch.Object, &i); err != nil {
			return fmt.Errorf("read instance: %w", err)
		}
		if i.App == f.want.App {
			f.instances[ch.Key] = i
			if err := f.lacksImage(i); err != nil {
				return err
			}
			f.printChange(i)
		}
	}
	if !f.synced || !f.known {
		return nil
	}
	switch {
	case f.status.Generation < f.want.Generation: // told before the change
	case f.status.Revision > f.want.Revision && strings.HasSuffix(f.status.By, auth.Parent("").String()): // it has waited for this
		f.want.Revision = f.status.Revision
	case f.status.Revision != f.want.Revision:
		return &api.Error{Kind: api.KindConflict, Message: fmt.Sprintf("somebody asked for revision %d of app %s meanwhile", f.status.Revision, f.want.App)}
	case f.status.Settled():
		return errSettled
	}
	f.draw(false)
	return nil
}

func (f *following) removed() error {
	return &api.Error{Kind: api.KindNotFound, Message: fmt.Sprintf("app %s was removed meanwhile", f.want.App)}
}

// untilAnswered asks again what a master cannot answer just now, as after a restart.
func untilAnswered[T any](ctx context.Context, ask func() (T, error)) (T, error) {
	wait := &backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, Multiplier: 2, MaxInterval: 5 * time.Second}
	return backoff.Retry(ctx, func() (T, error) {
		answer, err := ask()
		if err != nil && classify(err).Kind != api.KindUnavailable {
			err = backoff.Permanent(err)
		}
		return answer, err
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(restartPatience))
}

// printChange writes a line for a change, where nobody sees a table.
func (f *following) printChange(i workload.InstanceStatus) {
	news := i.State
	if news == workload.StatePending { // what it waits for is news, too
		news += workload.InstanceState(i.Reason)
	}
	if f.live() || f.told[i.Node+i.ID] == news || i.Revision != f.want.Revision {
		return
	}
	f.told[i.Node+i.ID] = news
	line := fmt.Sprintf("%s  %s  %s", i.ID, orDash(i.NodeName), i.State)
	if i.Reason != "" {
		line += ": " + i.Reason
	}
	f.app.say("%s", plain(line))
}

func (f *following) live() bool { return f.app.terminal(f.app.streams.Err) }

// draw replaces the picture on the terminal.
func (f *following) draw(last bool) {
	if !f.live() || !last && time.Since(f.drawn) < redrawPause {
		return
	}
	f.drawn = time.Now()
	g := &grid{app: f.app, head: []string{"SERVICE", "SLOT", "NODE", "STATE", "REASON"}}
	list := make([]workload.InstanceStatus, 0, len(f.instances))
	for _, i := range f.instances {
		list = append(list, i)
	}
	crowded := f.shown.rows() > 0 && len(list)+2 > f.shown.rows()
	slices.SortFunc(list, func(a, b workload.InstanceStatus) int {
		if crowded && !last && well(a) != well(b) { // what is still to come, before what is well and may be cut off
			if well(b) {
				return -1
			}
			return 1
		}
		return cmp.Or(strings.Compare(a.Service, b.Service), cmp.Compare(len(a.Slot), len(b.Slot)), strings.Compare(a.Slot, b.Slot), strings.Compare(a.ID, b.ID))
	})
	for _, i := range list {
		g.add(i.Service, slotText(i), orDash(i.NodeName), string(i.State), clipText(i.Reason, 60))
	}
	var page bytes.Buffer
	fmt.Fprintf(&page, "%s: revision %d is %s\n", plain(f.want.App), f.want.Revision, f.status.State)
	g.write(&page)
	_ = f.shown.draw(page.String(), last) // a terminal that is gone ends nothing
}

// well reports whether an instance is as it is to be.
func well(i workload.InstanceStatus) bool {
	return i.State == workload.StateHealthy || i.State == workload.StateRunning && !i.Checked(nil)
}

// slotText leaves a node's id out, which the node's name says better.
func slotText(i workload.InstanceStatus) string {
	if i.Slot == i.Node {
		return "-"
	}
	return i.Slot
}

// clipText cuts a text for a narrow column.
func clipText(s string, most int) string {
	if r := []rune(s); len(r) > most {
		return string(r[:most-1]) + "…"
	}
	return s
}

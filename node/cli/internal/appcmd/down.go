package appcmd

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
)

// downTimeout limits the wait for the containers of a removed app.
const downTimeout = 5 * time.Minute

// awaitRemoval waits until no reachable node has an instance of a removed app. Scripts written for Docker Compose rely
// on that, for example to copy a volume after `down`.
func (a *Commands) awaitRemoval(ctx context.Context, conn *client.HTTP, name string) error {
	limited, cancel := context.WithTimeout(ctx, downTimeout)
	defer cancel()
	left := map[string]bool{}
	synced := false
	err := conn.Watch(limited, []string{feed.KindInstance}, "", func(ch feed.Change) error {
		var i workload.InstanceStatus
		switch {
		case ch.Type == feed.TypeReset:
			synced = false
			clear(left)
		case ch.Type == feed.TypeSynced:
			synced = true
		case ch.Type != feed.TypeDelete && json.Unmarshal(ch.Object, &i) == nil &&
			i.App == name && i.State != workload.StateLost:
			left[ch.Key] = true
		default:
			delete(left, ch.Key)
		}
		if synced && len(left) == 0 {
			return errSettled
		}
		return nil
	})
	switch {
	case ctx.Err() != nil:
		return kit.ExitCode(kit.ExitInterrupted)
	case errors.Is(err, errSettled) || err != nil && kit.Classify(err).Kind == api.KindDenied:
		// The user may not read instances.
		return nil
	}
	return api.Unavailablef("app %s is removed, but its containers may still be stopping", display.Sanitize(name)).
		WithHint("run `piccolo ps` to see them")
}

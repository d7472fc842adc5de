package volume

import (
	"context"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

// AwaitStart continues the wait for the services after a move or restore whose result has Starting set. Repeating a
// restore instead would set aside what the services have written since. Like those operations, it reports services that
// fail or take minutes as progress, and succeeds.
var AwaitStart = op.Op[string, op.None]{
	ID:      "awaitVolumeServices",
	Route:   "GET /api/v1/volumes/{volume}/started",
	Summary: "wait for the services of a moved or restored volume",
	Needs:   auth.AppsRead,
	On:      OfVolume,
	Flags:   op.Long,
}

func (s *server) awaitStart(ctx context.Context, _ auth.Principal, ref string) error {
	if _, err := s.places.Find(ref); err != nil {
		return err
	}
	s.places.AwaitStart(ctx, []string{ref})
	return context.Cause(ctx)
}

// continueWaiting calls AwaitStart for each volume. It fails only if ctx ends, because the work on the volumes has
// succeeded and must not be repeated.
func continueWaiting(ctx context.Context, c op.Doer, refs []string) error {
	if len(refs) == 0 {
		return nil
	}
	err := api.Resume(ctx, api.Interruptedf("the master has stopped"), func() error {
		for _, ref := range refs {
			if _, err := AwaitStart.Call(ctx, c, ref); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil && ctx.Err() == nil {
		op.Report(ctx, op.Progress{Text: "cannot wait for the services: " + err.Error()})
	}
	return ctx.Err()
}

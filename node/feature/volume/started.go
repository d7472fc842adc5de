package volume

import (
	"context"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

// AwaitStart waits for the services of a volume, as a move or restore does at its end. It reports services that fail or
// take minutes as progress, and succeeds.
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

package volume

import (
	"cmp"
	"context"
	"fmt"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
)

// RepairRequest names a protected volume whose file system has errors.
type RepairRequest struct {
	Volume string `json:"-" path:"volume"`
}

// Repair makes the repairs that Piccolo does not make by itself, because they may lose files. A snapshot keeps the
// previous state.
var Repair = op.Op[RepairRequest, op.None]{
	ID:      "repairVolume",
	Route:   "POST /api/v1/volumes/{volume}/repair",
	Summary: "repair a file system, even if that loses files",
	Needs:   auth.NewAction("volumes:repair", auth.RoleAdmin),
	Flags:   op.Long,
	On:      func(r RepairRequest) auth.Resource { return OfVolume(r.Volume) },
	Audit:   func(r RepairRequest) (string, string) { return "repair volume", r.Volume },
}

func (s *server) repair(ctx context.Context, _ auth.Principal, r RepairRequest) error {
	d, _, ok := s.diskOf(r.Volume)
	if !ok {
		_, err := s.places.Find(r.Volume)
		unprotected := api.Conflictf("volume %s has no copies, so it has no file system of its own", r.Volume)
		return cmp.Or[error](err, unprotected)
	}
	return s.disks.Repair(ctx, d)
}

func repairCommand() op.Command {
	return op.Command{
		Path:  "volume repair",
		Args:  "VOLUME",
		Usage: "repair a protected volume's file system, even if that loses files",
		Help: "Piccolo makes harmless repairs by itself. " +
			"This command runs `e2fsck -y`, which may delete damaged files or move them to the disk's lost+found. " +
			"The snapshot repair-DATE keeps the previous state.",
		Examples: []string{"piccolo volume repair shop/pgdata"},
		Action: op.Custom(func(ctx context.Context, c op.Doer, r struct {
			RepairRequest
			consent
		}) (op.Output, error) {
			question := fmt.Sprintf("The services of %s may start without some of their files. Continue?", r.Volume)
			err := op.TerminalOf(ctx).Confirm(question)
			if err == nil {
				_, err = Repair.Call(ctx, c, r.RepairRequest)
			}
			text := fmt.Sprintf("Repaired volume %s. Check the app's data.", r.Volume)
			return op.Output{Value: map[string]string{"repaired": r.Volume}, Text: text}, err
		}),
	}
}

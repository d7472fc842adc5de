package disk

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/workload"
)

const repairStream = "disk-repair"

func serveRepair(n *feature.Node, client *server.Client) {
	n.Handle(repairStream, func(ctx context.Context, request json.RawMessage, _ io.ReadWriter) error {
		var id string
		if err := json.Unmarshal(request, &id); err != nil {
			return api.Invalidf("invalid request for a repair: %w", err)
		}
		if err := client.Repair(ctx, id); err != nil {
			return api.Conflictf("%w", err).WithHint("restore an earlier state with `piccolo volume restore`")
		}
		return nil
	})
}

// Repair repairs a file system that the writer has not repaired by itself, even if that loses files.
func (s *Service) Repair(ctx context.Context, r Record) error {
	if !s.Status(r.Writer, r.ID).Corrupt {
		return api.Conflictf("the file system of volume %s has no known errors", r.label()).
			WithHint("run `piccolo volume show %s`", r.label())
	}
	op.Report(ctx, op.Progress{Text: "running e2fsck"})
	stream, err := s.h.Open(ctx, r.Writer, repairStream, r.ID)
	if err != nil {
		return err
	}
	defer stream.Close()
	_, err = io.Copy(io.Discard, stream)
	return err
}

// repairAlerts returns an alert for each repair whose snapshot the user has not removed yet.
func (s *Service) repairAlerts() (list []workload.Alert) {
	for _, r := range s.All() {
		for _, id := range r.Nodes() {
			if status := s.Status(id, r.ID); status.Repaired != "" && !status.Corrupt {
				message := fmt.Sprintf("the file system of volume %s had errors on %s; "+
					"snapshot %s has its state before the repair",
					r.label(), s.nameOf(id), status.Repaired)
				hint := fmt.Sprintf("check the app's data and the node's card, "+
					"then run `piccolo volume snapshot %s %s --rm`", r.label(), status.Repaired)
				alertID := r.ID + "-" + id + "-" + status.Repaired
				list = append(list, alert("VolumeRepaired", workload.SeverityWarning, r.App, alertID, message, hint))
			}
		}
	}
	return list
}

package volume

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// rollbackCheckTime limits how long a rollback waits for the nodes' comparisons.
const rollbackCheckTime = 5 * time.Second

type restoredDisksKey struct{}

// withRestoredDisks marks a rollback that also takes the protected volumes back, so that their files cannot conflict.
func withRestoredDisks(ctx context.Context) context.Context {
	return context.WithValue(ctx, restoredDisksKey{}, true)
}

// checkRollback refuses a rollback whose project files a node could not deliver, while the services still run. A node
// that cannot be asked does not prevent the rollback, because that may be the way out of an outage. It compares the
// files again in any case, before it starts the service.
func (s *server) checkRollback(ctx context.Context, target workload.App) error {
	running := s.targetRevision(target.Name)
	hostPath := compose.ConvertedPath(target, running)
	if hostPath != "" && target.Revision < running.Revision {
		return api.Conflictf("revision %d mounts the host path %s, which lacks what was written since its conversion",
			target.Revision, hostPath).
			WithHint("undo the change in the project, and deploy that")
	}

	ctx, cancel := context.WithTimeout(ctx, rollbackCheckTime)
	defer cancel()
	deliveries := target.Deliveries()
	for _, name := range slices.Sorted(maps.Keys(deliveries)) {
		if current, mounted := running.Deliveries()[name]; mounted && current == deliveries[name] {
			continue
		}
		own := workload.OwnPath(target.Name, name)
		secret, _ := s.File(workload.KindSecret, target.FirstContents(own)) // a large path has none
		for _, h := range s.holders(target.Name, own) {
			n, err := s.Cluster.Node(h.node)
			isRestored := h.path != own && ctx.Value(restoredDisksKey{}) != nil
			if err != nil || n.Lost() || n.Format < transfer.RollbackFormat || isRestored {
				continue
			}
			d := transfer.Delivery{ID: deliveries[name], Plain: own}
			conflicts, _ := transfer.On(s.Host, n.ID).RollbackConflicts(ctx, h.path, d, bytes.NewReader(secret.Content))
			if len(conflicts) > 0 {
				return api.Conflictf("nothing was rolled back, because revision %d has other versions of these files, "+
					"which may hold the service's data on %s: %s", target.Revision, n.Name, conflicts.List(own)).
					WithHint("undo the change in the project, and run `piccolo deploy` with --keep-files " +
						"or --overwrite-files")
			}
		}
	}
	return nil
}

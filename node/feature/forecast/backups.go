package forecast

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"slices"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/topology"
)

// backupTimes names the handler that returns a master's loss.Cluster.Backups. Only the leader knows them. A follower asks
// for them instead of forwarding the whole request.
const backupTimes = "backup-times"

func (s *server) sendBackupTimes(_ context.Context, _ json.RawMessage, to io.ReadWriter) error {
	var c loss.Cluster
	s.h.DescribeData(&c)
	return json.NewEncoder(to).Encode(c.Backups)
}

// addBackupTimes completes the facts of a follower.
func (s *server) addBackupTimes(ctx context.Context, c *loss.Cluster) {
	if len(c.BackupTargets) == 0 || len(c.Backups) > 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	others := slices.DeleteFunc(s.h.Masters(), func(n topology.Node) bool {
		return n.ID == s.h.Self() || n.Lost()
	})
	for _, reply := range feature.Ask[map[string]loss.Backup](ctx, s.h, others, backupTimes, nil) {
		maps.Copy(c.Backups, reply.Value)
	}
}

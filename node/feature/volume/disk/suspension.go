package disk

import (
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/topology"
)

// rests reports whether a disk's record must stay as it is, because the cluster is suspended and the writer is away or
// about to be. A lost writer is then no reason for a failover. Nor may its last report count, which calls a copy silent
// that was only switched off earlier: releasing that copy would leave none to take over if the writer never returned.
func rests(s apps.Suspension, writer string, lost bool) bool {
	return s.Stage == apps.PoweringOff || s.Active() && lost || slices.Contains(s.Away, writer)
}

// steadyLosses measures the losses of nodes without the wall clock.
type steadyLosses struct {
	mu     sync.Mutex
	began  time.Time
	losses topology.Losses
}

// lostFor returns how long a node has been lost. The recorded time is in the future if the masters have since booted
// with clocks that are behind. The loss then counts from when this master first noticed that.
func (s *Service) lostFor(n topology.Node) time.Duration {
	now := s.h.Now()
	if d := now.Sub(n.LostAt()); d >= 0 {
		return d
	}
	s.steady.mu.Lock()
	defer s.steady.mu.Unlock()
	if s.steady.began.IsZero() {
		s.steady.began = time.Now()
	}
	return s.steady.losses.Look(s.h.Cluster.Nodes(), now, time.Since(s.steady.began), 0)[n.ID]
}

// unsynced returns the disks that a node writes, and that are not yet unmounted with all their writes on the copies.
// It omits what waiting would not help, such as a lost copy.
func (s *Service) unsynced(node string) (labels []string) {
	for _, r := range s.All() {
		if r.Writer != node || r.Phase == state.Creating {
			continue
		}
		status := s.Status(node, r.ID)
		synced := status.Drained && !slices.ContainsFunc(s.Info(r).Copies, DiskCopy.CatchingUp)
		if !synced && !status.Failed {
			labels = append(labels, r.label())
		}
	}
	return labels
}

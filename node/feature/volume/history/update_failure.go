package history

import (
	"fmt"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/workload"
)

// snapshotTimeout covers a failover, or the reboot of a copy's node.
const snapshotTimeout = 2 * time.Minute

// failingSnapshot is the snapshot of an update, while the attempts to take it fail.
type failingSnapshot struct {
	revision int
	since    time.Time
	// failure is why the update fails. It is empty until SnapshotTimeout has passed.
	failure string
}

// recordFailure records a failed attempt to take the snapshot for a revision, and returns err.
func (s *Service) recordFailure(r disk.Record, app workload.App, err error) error {
	s.failingMu.Lock()
	f := s.failing[r.ID]
	first := f.revision != app.Revision
	if first {
		f = failingSnapshot{revision: app.Revision, since: time.Now()}
	}
	expired := time.Since(f.since) >= s.SnapshotTimeout
	if expired {
		f.failure = fmt.Sprintf("cannot take a snapshot of volume %s before the update: %s",
			r.Volumes[0].Name, api.Classify(err).Message)
	}
	s.failing[r.ID] = f
	s.failingMu.Unlock()

	if first {
		s.warn(r, err, "the update waits for its snapshot")
	}
	if expired {
		s.h.Changed()
	}
	return err
}

// snapshotFailure returns why the update to a revision fails, or "".
func (s *Service) snapshotFailure(id string, revision int) string {
	s.failingMu.Lock()
	defer s.failingMu.Unlock()
	if f := s.failing[id]; f.revision == revision {
		return f.failure
	}
	return ""
}

func (s *Service) forgetFailure(id string) {
	s.failingMu.Lock()
	defer s.failingMu.Unlock()
	delete(s.failing, id)
}

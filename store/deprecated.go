package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Former type names.
//
// Deprecated: Use the types that they alias.
type (
	Aside        = Quarantined
	Shelf        = SnapshotStore
	ShelfOptions = SnapshotStoreOptions
	Shelved      = StoredSnapshot
)

// WayRejoin recovers a damaged member by rejoining the others with an empty directory.
//
// Deprecated: [FindRemedy] never returns it.
const WayRejoin Way = "rejoin"

// ErrElection means that the masters are electing a leader.
//
// Deprecated: Calls wait for an election, and return only [ErrNoQuorum] if it fails.
var ErrElection = errors.New("the masters are electing a leader")

// Electing reports whether a leader was lost so recently that a missing quorum may be only an election.
//
// Deprecated: Use [Member.WithTimeout], which waits for an election.
func (m *Member) Electing() bool { return time.Since(m.leads.lastLed()) < slowElection }

// Lease is a granted lease.
//
// Deprecated: [Member.Grant] returns only the LeaseID.
type Lease struct {
	ID  LeaseID
	TTL time.Duration
}

// SetAside moves an etcd directory that must not be used again.
//
// Deprecated: Use [Quarantine].
func SetAside(dir string, now time.Time) (Aside, error) { return Quarantine(dir, now) }

// NewShelf returns a store for snapshots.
//
// Deprecated: Use [NewSnapshotStore].
func NewShelf(opts ShelfOptions) (*Shelf, error) { return NewSnapshotStore(opts) }

// KeyID returns the public ID of the key that encrypts new values.
//
// Deprecated: [Sealer.String] includes the ID.
func (s *Sealer) KeyID() string { return s.newest.String() }

// FollowLeader calls fn with the current leader, and again after each change. It returns fn's error, nil when ctx is
// done, or ErrClosed when the member stops.
//
// Deprecated: Use [Member.Leader] and [Member.LeaderChanged].
func (m *Member) FollowLeader(ctx context.Context, fn func(Leader) error) error {
	for ctx.Err() == nil {
		if m.life.Err() != nil {
			return fmt.Errorf("follow the leader: %w", ErrClosed)
		}
		changed := m.LeaderChanged()
		if err := fn(m.Leader()); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-m.life.Done():
		}
	}
	return nil
}

// Revoke ends a lease and deletes its records. It returns ErrNotFound if the lease has expired.
//
// Deprecated: Delete the records, or let the lease expire.
func (m *Member) Revoke(ctx context.Context, id LeaseID) error {
	_, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.LeaseRevokeResponse, error) {
		return c.Revoke(ctx, clientv3.LeaseID(id))
	})
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		err = ErrNotFound
	}
	if err != nil {
		return fmt.Errorf("revoke lease %x: %w", int64(id), err)
	}
	return nil
}

// List verifies all snapshots and returns them, newest first.
//
// Deprecated: Use [SnapshotStore.Files] and [VerifySnapshot].
func (s *SnapshotStore) List(ctx context.Context) ([]StoredSnapshot, error) {
	list, err := s.Files()
	for i := range list {
		var info SnapshotInfo
		if info, list[i].Err = VerifySnapshot(ctx, list[i].Path, s.opts.Sealer); list[i].Err == nil {
			list[i].SnapshotInfo = info
		}
	}
	return list, errors.Join(err, ctx.Err())
}

// Stats holds a member's metrics.
//
// Deprecated: Use [Member.Leader], [Member.Peers] and [Member.Revision].
type Stats struct {
	Serving, Leader    bool
	Members, Voters    int
	Revision, History  int64 // History is the number of revisions that can still be watched
	Term               uint64
	WALFsync, DBCommit Latency // of all members in this process
}

// Latency summarizes a histogram of durations.
//
// Deprecated: Read etcd's metrics from the default Prometheus registry.
type Latency struct {
	Count uint64
	Mean  time.Duration
	P99   time.Duration // upper bound of the bucket; negative if beyond the last bucket
}

// Stats returns the member's metrics, or ErrClosed if it is not running.
//
// Deprecated: Use [Member.Leader], [Member.Peers] and [Member.Revision].
func (m *Member) Stats() (Stats, error) {
	select {
	case <-m.started:
	default:
		return Stats{}, fmt.Errorf("read the store's metrics: %w", ErrClosed)
	}
	s, err := call(context.Background(), m, func(context.Context, *clientv3.Client) (Stats, error) {
		kv := m.etcd.Server.KV()
		leader := m.Leader()
		s := Stats{
			Leader:   leader.Self,
			Term:     leader.Term,
			Revision: kv.Rev(),
			History:  kv.Rev() - max(kv.FirstRev(), 0),
		}
		for _, p := range m.etcd.Server.Cluster().Members() {
			s.Members++
			if !p.IsLearner {
				s.Voters++
			}
		}
		return s, nil
	})
	if err != nil {
		return Stats{}, fmt.Errorf("read the store's metrics: %w", err)
	}
	select {
	case <-m.ready:
		s.Serving = true
	default:
	}
	families, err := prometheus.DefaultGatherer.Gather()
	s.WALFsync = latencyOf(families, "etcd_disk_wal_fsync_duration_seconds")
	s.DBCommit = latencyOf(families, "etcd_disk_backend_commit_duration_seconds")
	return s, err
}

func latencyOf(families []*dto.MetricFamily, name string) Latency {
	var h *dto.Histogram
	for _, f := range families {
		if f.GetName() == name && len(f.GetMetric()) > 0 {
			h = f.GetMetric()[0].GetHistogram()
		}
	}
	count := h.GetSampleCount()
	if count == 0 {
		return Latency{}
	}
	l := Latency{Count: count, Mean: time.Duration(h.GetSampleSum() / float64(count) * float64(time.Second)), P99: -1}
	for _, b := range h.GetBucket() {
		if float64(b.GetCumulativeCount()) >= 0.99*float64(count) && !math.IsInf(b.GetUpperBound(), 1) {
			l.P99 = time.Duration(b.GetUpperBound() * float64(time.Second))
			break
		}
	}
	return l
}

package store

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/lease"
)

// LeaseID identifies a lease.
type LeaseID int64

// NoLease is the LeaseID of a record that does not expire.
const NoLease LeaseID = 0

// Limits of a lease's TTL. etcd counts whole seconds on its monotonic clock and checks for expired leases twice a
// second. A new leader resets every lease to its full TTL.
const (
	MinTTL = time.Second
	MaxTTL = 365 * 24 * time.Hour
)

// Grant creates a lease, which is a write. ttl is rounded up to whole seconds. When the lease expires, all records
// attached to it (see WithLease) are deleted, and Follow reports them as ordinary deletes.
func (m *Member) Grant(ctx context.Context, ttl time.Duration) (LeaseID, error) {
	return m.grant(ctx, ttl, func() bool { return false })
}

// GrantForRemoval is like Grant for a lease that a removal depends on; see [Member.BeginRemoval].
func (m *Member) GrantForRemoval(ctx context.Context, ttl time.Duration) (LeaseID, error) {
	return m.grant(ctx, ttl, func() bool { return m.admitRemoval(ctx, 0) })
}

// grant calls admitted to decide whether the lease is allowed on a full disk.
func (m *Member) grant(ctx context.Context, ttl time.Duration, admitted func() bool) (LeaseID, error) {
	if ttl < MinTTL || ttl > MaxTTL {
		return NoLease, fmt.Errorf("grant a lease of %v: must be between %v and %v: %w",
			ttl, MinTTL, MaxTTL, ErrInvalid)
	}
	id := LeaseID(randomID()) // chosen here so that a retry does not create a second lease
	_, err := call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (struct{}, error) {
		err := m.roomToWrite(ctx)
		if err == nil || errors.Is(err, ErrDiskFull) && admitted() {
			seconds := int64(math.Ceil(ttl.Seconds()))
			_, err = m.etcd.Server.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: seconds})
		}
		if errors.Is(err, lease.ErrLeaseExists) { // created by an earlier attempt
			err = nil
		}
		return struct{}{}, err
	})
	if err != nil {
		return NoLease, fmt.Errorf("grant a lease of %v: %w", ttl, err)
	}
	return id, nil
}

// randomID returns a random positive ID.
func randomID() int64 {
	var b [8]byte
	rand.Read(b[:]) //nolint:errcheck // never fails: crypto/rand ends the process instead
	return int64(binary.BigEndian.Uint64(b[:])>>1 | 1)
}

// KeepAlive renews a lease without writing on any member. It returns ErrNotFound if the lease has expired.
func (m *Member) KeepAlive(ctx context.Context, id LeaseID) error {
	seconds, err := call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (int64, error) {
		return m.etcd.Server.LeaseRenew(ctx, lease.LeaseID(id))
	})
	expired := err == nil && seconds <= 0
	unknown := errors.Is(err, rpctypes.ErrLeaseNotFound) || errors.Is(err, lease.ErrLeaseNotFound)
	if expired || unknown {
		err = ErrNotFound
	}
	if err != nil {
		return fmt.Errorf("keep lease %x alive: %w", int64(id), err)
	}
	return nil
}

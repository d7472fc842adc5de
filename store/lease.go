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

// LeaseID names a lease.
type LeaseID int64

// NoLease is the lease of a record that stays until it is deleted.
const NoLease LeaseID = 0

// Bounds of a lease's time to live. etcd counts whole seconds, on its own
// monotonic clock, and looks for expired leases twice a second; a new leader
// gives every lease its full time again.
const (
	MinTTL = time.Second
	MaxTTL = 365 * 24 * time.Hour
)

// Grant makes a lease, a span of time that must be renewed; ttl is rounded up to whole seconds. When it has
// passed, every record attached to it (WithLease) is deleted, which Follow shows like any delete. This is a write.
func (m *Member) Grant(ctx context.Context, ttl time.Duration) (LeaseID, error) {
	if ttl < MinTTL || ttl > MaxTTL {
		return NoLease, fmt.Errorf("grant a lease of %v: want %v to %v: %w", ttl, MinTTL, MaxTTL, ErrInvalid)
	}
	id := LeaseID(randomID()) // chosen here: a second try must not make a second lease
	_, err := call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (struct{}, error) {
		err := m.roomToWrite(ctx)
		if err == nil {
			_, err = m.etcd.Server.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: int64(math.Ceil(ttl.Seconds()))})
		}
		if errors.Is(err, lease.ErrLeaseExists) { // an earlier try has made it
			err = nil
		}
		return struct{}{}, err
	})
	if err != nil {
		return NoLease, fmt.Errorf("grant a lease of %v: %w", ttl, err)
	}
	return id, nil
}

// randomID is a positive number that was never used before.
func randomID() int64 {
	var b [8]byte
	rand.Read(b[:]) //nolint:errcheck // never fails: crypto/rand ends the process instead
	return int64(binary.BigEndian.Uint64(b[:])>>1 | 1)
}

// KeepAlive renews a lease. It writes nothing, on no member. ErrNotFound: it has expired.
func (m *Member) KeepAlive(ctx context.Context, id LeaseID) error {
	seconds, err := call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (int64, error) {
		return m.etcd.Server.LeaseRenew(ctx, lease.LeaseID(id))
	})
	if err == nil && seconds <= 0 || errors.Is(err, rpctypes.ErrLeaseNotFound) || errors.Is(err, lease.ErrLeaseNotFound) {
		err = ErrNotFound
	}
	if err != nil {
		return fmt.Errorf("keep lease %x alive: %w", int64(id), err)
	}
	return nil
}

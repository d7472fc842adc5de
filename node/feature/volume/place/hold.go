package place

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// A hold expires after leaseTime. Its owner gives up after giveUp without a renewal, which leaves it time to stop.
	leaseTime, renewEvery, giveUp = 30 * time.Second, 3 * time.Second, 20 * time.Second
	// stopTimeout is how long Hold waits for the services to stop, and stopPoll how often it checks.
	stopTimeout, stopPoll = 5 * time.Minute, 100 * time.Millisecond
	releaseTimeout        = 10 * time.Second
)

type holdRecord struct {
	Keys []string `json:"keys"`
	// Reason is why the services wait. It is empty if they keep running.
	Reason string `json:"reason,omitempty"`
	// Standby is the ID of a node that fetches the services' images.
	Standby string `json:"standby,omitempty"`
	// Operation is the ID of the operation that the hold belongs to, if any.
	Operation string `json:"operation,omitempty"`
}

func (r holdRecord) overlaps(other holdRecord) bool {
	return slices.ContainsFunc(other.Keys, func(key string) bool { return slices.Contains(r.Keys, key) })
}

// succeeds reports whether r takes the place of a hold that an earlier attempt of its operation has left.
func (r holdRecord) succeeds(other holdRecord) bool {
	return r.Operation != "" && r.Operation == other.Operation && r.overlaps(other)
}

// blockedBy reports whether r must wait for another hold.
func (r holdRecord) blockedBy(other holdRecord) bool { return r.overlaps(other) && !r.succeeds(other) }

// Hold is exclusive access to volumes.
type Hold struct {
	s      *Service
	id     string
	lease  store.LeaseID
	ctx    context.Context
	cancel context.CancelCauseFunc
	// left means that Release keeps the record.
	left bool
	// tookOver means that the hold has replaced one that an earlier attempt had left.
	tookOver bool
}

// Lock excludes other holds on the data with the given keys, and leaves their services running.
func (s *Service) Lock(ctx context.Context, keys ...string) (*Hold, error) {
	return s.acquireOrWait(ctx, holdRecord{Keys: keys})
}

// TryLock is like Lock, but does not wait for another hold.
func (s *Service) TryLock(ctx context.Context, keys ...string) (*Hold, error) {
	return s.acquire(ctx, holdRecord{Keys: keys})
}

// Hold stops the services that use the data, and waits until they have stopped. reason is shown as their status.
func (s *Service) Hold(ctx context.Context, reason string, data ...workload.Data) (*Hold, error) {
	record := holdRecord{Reason: reason}
	for _, d := range data {
		record.Keys = append(record.Keys, d.Key)
	}
	h, err := s.acquireOrWait(ctx, record)
	if err != nil {
		return nil, err
	}
	if err := h.awaitStops(data); err != nil {
		h.left = h.tookOver // the volumes are still as the earlier attempt has left them
		h.Release()
		return nil, err
	}
	return h, nil
}

// StopServices turns a Lock into a Hold, so that no other operation can come between the two. The caller must still
// release it after an error.
func (h *Hold) StopServices(reason string, data ...workload.Data) error {
	setReason := func(r *holdRecord) error {
		r.Reason = reason
		return nil
	}
	if _, err := h.s.holds.Update(h.ctx, operation.Writer(h.ctx), h.id, setReason, store.WithLease(h.lease)); err != nil {
		return err
	}
	return h.awaitStops(data)
}

// awaitStops waits until the services of a stored hold have stopped.
func (h *Hold) awaitStops(data []workload.Data) error {
	err := h.s.h.Fresh(h.ctx) // no later plan starts the services
	for i := 0; i < len(data) && err == nil; i++ {
		err = h.awaitStop(data[i])
	}
	return err
}

// acquire stores a hold under a new lease, and renews it until the hold ends. It returns errBusy if another hold has
// one of the keys.
func (s *Service) acquire(ctx context.Context, record holdRecord) (*Hold, error) {
	renewed := time.Now()
	lease, err := s.h.Store.GrantForRemoval(ctx, leaseTime)
	if err != nil {
		return nil, err
	}
	h := &Hold{s: s, id: rand.Text(), lease: lease}
	opts := []store.WriteOption{store.WithLease(lease)}
	if record.Reason == "" { // a removal needs a lock, and stops no services
		opts = append(opts, store.ForRemoval())
	}
	err = s.holds.Save(ctx, h.id, record, func(other holdRecord) error {
		if record.blockedBy(other) {
			return errBusy
		}
		return nil
	}, operation.Writer(ctx).Options(opts...)...)
	if err != nil {
		return nil, err
	}
	for _, other := range s.holds.All() {
		if other.Key != h.id && record.succeeds(other.Value) {
			s.removeLeftover(ctx, other.Key)
			h.tookOver = true
		}
	}
	h.ctx, h.cancel = context.WithCancelCause(ctx)
	go h.renew(renewed)
	return h, nil
}

// renew keeps the lease alive. If it cannot, it cancels the hold before the lease expires, so that the work on the
// volumes ends before their services start again.
func (h *Hold) renew(renewed time.Time) {
	lost := api.Interruptedf("this master lost contact with the others").
		WithHint("run `piccolo status`, then try again")
	expiry := time.AfterFunc(giveUp-time.Since(renewed), func() { h.cancel(lost) })
	defer expiry.Stop()
	for wake.Sleep(h.ctx, renewEvery) {
		sent := time.Now()
		if err := h.s.h.Store.KeepAlive(h.ctx, h.lease); err == nil {
			expiry.Reset(giveUp - time.Since(sent))
		} else if errors.Is(err, store.ErrNotFound) {
			h.cancel(lost)
		}
	}
}

// awaitStop waits until no container uses the current files of d. It fails if their node is lost, because its
// containers may still be writing.
func (h *Hold) awaitStop(d workload.Data) error {
	for deadline := time.Now().Add(stopTimeout); ; {
		l, located := h.s.Location(d.Key)
		// A lost node keeps its last report. If the data was restored elsewhere, that node uses only an old copy.
		users := slices.DeleteFunc(h.s.h.Users(d.Key), func(id string) bool {
			n, _ := h.s.h.Cluster.Node(id)
			return located && d.Protection.Copies == nil && id != l.Node && n.Lost()
		})
		if d.Protection.Copies != nil { // a lost node may be a former writer, which the disk's epoch has fenced
			users = slices.DeleteFunc(users, func(id string) bool {
				n, _ := h.s.h.Cluster.Node(id)
				return n.Lost()
			})
		}
		if len(users) == 0 {
			return nil
		}
		for _, id := range users {
			switch n, _ := h.s.h.Cluster.Node(id); { // a removed node's instances are about to leave the list
			case n.Lost() && h.s.Restarting(id) == nil:
				return api.Unavailablef("cannot stop the services of volume %s/%s: node %s is lost",
					d.App, d.Name, n.Name)
			case time.Now().After(deadline):
				return api.Unavailablef("the services of volume %s/%s on node %s did not stop within %s",
					d.App, d.Name, n.Name, stopTimeout)
			}
		}
		if !wake.Sleep(h.ctx, stopPoll) {
			return context.Cause(h.ctx)
		}
	}
}

// Context returns a context that is done when the hold ends. Use it for all work on the volumes.
func (h *Hold) Context() context.Context { return h.ctx }

// Set is like Service.Set, but fails if the hold has ended.
func (h *Hold) Set(node string, data ...workload.Data) error { return h.Pin(node, "", data...) }

// SetCopied is like Set for a node that has received all files. The nodes that had them keep saved copies.
func (h *Hold) SetCopied(node string, data ...workload.Data) error {
	return h.set(choice{node: node, copied: true}, data)
}

// SetEarly is like Set for the data of an app that is about to be deployed.
func (h *Hold) SetEarly(node string, data ...workload.Data) error {
	return h.set(choice{node: node, early: true}, data)
}

// Pin is like Set, and also records that the node next is about to get a copy, which the services must not use yet.
func (h *Hold) Pin(node, next string, data ...workload.Data) error {
	return h.set(choice{node: node, next: next}, data)
}

func (h *Hold) set(c choice, data []workload.Data) error {
	return h.s.set(h.ctx, []records.Write{h.s.holds.Check(h.id, store.AnyRevision)}, c, data)
}

// Release lets the services start again. It may be called more than once.
func (h *Hold) Release() {
	h.cancel(nil)
	if h.left {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(h.ctx), releaseTimeout)
	defer cancel()
	_ = h.s.holds.Remove(ctx, h.id) // otherwise it expires
}

// LeaveForNextAttempt makes Release keep the services stopped, until the operation's next attempt takes the hold over
// or it expires. Attempts that cannot take it over must call RenewLeftovers.
func (h *Hold) LeaveForNextAttempt() { h.left = true }

// RenewLeftovers keeps the holds that earlier attempts of an operation have left from expiring. The attempts may go on
// for longer than a lease lasts.
func (s *Service) RenewLeftovers(ctx context.Context) {
	for _, hold := range s.leftovers(ctx) {
		_ = s.h.Store.KeepAlive(ctx, hold.Lease) // the next attempt tries again
	}
}

// ReleaseLeftovers releases the holds that earlier attempts of an operation have left. Call it once the work on the
// volumes is complete.
func (s *Service) ReleaseLeftovers(ctx context.Context) {
	for _, hold := range s.leftovers(ctx) {
		s.removeLeftover(ctx, hold.Key)
	}
}

// leftovers returns the holds of the attempt's operation.
func (s *Service) leftovers(ctx context.Context) (holds []store.Record[holdRecord]) {
	id := operation.Current(ctx).ID
	for _, hold := range s.holds.All() {
		if id != "" && hold.Value.Operation == id {
			holds = append(holds, hold)
		}
	}
	return holds
}

// removeLeftover deletes a hold of the attempt's operation. The term keeps a former leader from deleting the holds of
// its successor.
func (s *Service) removeLeftover(ctx context.Context, id string) {
	_ = operation.Writer(ctx).Commit(ctx, s.holds.Delete(id, store.AnyRevision)) // otherwise it expires
}

package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

const (
	followFirstPause = 50 * time.Millisecond
	followMaxPause   = 2 * time.Second
)

// Batch is a set of changes to a collection. Each record appears at most once, in its state at Revision. An empty Batch
// means that nothing changed up to Revision; see Collection.TellProgress.
type Batch[T any] struct {
	// Reset means that Puts and Unreadable are the complete contents and replace all earlier state.
	Reset bool
	// Puts are new or changed records. With Reset, they are in key order.
	Puts []Record[T]
	// Deletes are the keys of removed records.
	Deletes []string
	// Unreadable lists records that exist but cannot be decoded, so that one damaged record does not hide the rest.
	Unreadable []Unreadable
	// Revision is the store revision that the follower has reached. It never decreases.
	Revision int64
}

// Unreadable identifies a record that cannot be decoded. Err wraps ErrUnreadable.
type Unreadable struct {
	Key string
	Err error
}

// Follow calls fn with the whole collection (Reset) and then with every change, in order. It sends another Reset only
// if the history it needs has been compacted. fn runs in the caller's goroutine and should be fast, because changes are
// buffered in memory meanwhile. A partitioned member delivers its last known state and catches up later.
//
// Follow returns fn's error, nil when ctx is done, or ErrClosed when the member stops. It retries after any other
// error, with a backoff of up to two seconds.
//
//go:noinline
func (c *Collection[T]) Follow(ctx context.Context, fn func(Batch[T]) error) error {
	return c.raw.follow(ctx, typedBatches(fn))
}

//go:noinline
func (c *untyped) follow(ctx context.Context, fn func(Batch[any]) error) error {
	f := follower{c: c, fn: fn, watch: c.watch}
	return f.run(ctx)
}

//go:noinline
func typedBatches[T any](fn func(Batch[T]) error) func(Batch[any]) error {
	return func(b Batch[any]) error {
		return fn(Batch[T]{
			Reset:      b.Reset,
			Puts:       allTyped[T](b.Puts),
			Deletes:    b.Deletes,
			Unreadable: b.Unreadable,
			Revision:   b.Revision,
		})
	}
}

// watch delivers the collection's changes starting at revision rev.
func (c *untyped) watch(ctx context.Context, rev int64) clientv3.WatchChan {
	changes := c.m.client.Watch(c.stream(ctx), c.prefix, clientv3.WithPrefix(), clientv3.WithRev(rev))
	c.m.syncWatches()
	return changes
}

// stream gives the collection's watches their own gRPC stream. etcd's in-process client and server have no buffer
// between them and deadlock when about 20 watches on one stream end at once.
func (c *untyped) stream(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "collection", c.prefix)
}

// TellProgress asks every Follow of the collection on this member to deliver its current revision, as an empty Batch if
// nothing has changed. This is the only way for a follower to learn that it is up to date. The request is dropped while
// any of the followers is starting or lagging, so a caller that waits for the result must repeat it. TellProgress
// neither contacts other members nor writes.
//
//go:noinline
func (c *Collection[T]) TellProgress(ctx context.Context) error { return c.raw.requestProgress(ctx) }

func (c *untyped) requestProgress(ctx context.Context) error {
	_, err := call(ctx, c.m, func(ctx context.Context, client *clientv3.Client) (struct{}, error) {
		c.m.syncWatches()
		return struct{}{}, client.RequestProgress(c.stream(ctx))
	})
	if err != nil {
		return fmt.Errorf("request watch progress for %s: %w", c.prefix, err)
	}
	return nil
}

type follower struct {
	c     *untyped
	fn    func(Batch[any]) error
	watch func(context.Context, int64) clientv3.WatchChan
	next  int64 // first revision not yet delivered to fn; 0 means list first
	moved bool  // fn was called since the last backoff
}

// fnError wraps an error returned by the caller's function.
type fnError struct{ error }

func (f *follower) run(parent context.Context) error {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	defer context.AfterFunc(f.c.m.life, cancel)()

	pauses := backoff.NewExponentialBackOff()
	pauses.InitialInterval = followFirstPause
	pauses.MaxInterval = followMaxPause
	for {
		err := f.session(ctx)
		var own fnError
		switch {
		case errors.As(err, &own):
			return own.error
		case parent.Err() != nil:
			return nil
		case f.c.m.life.Err() != nil:
			return fmt.Errorf("follow %s: %w", f.c.prefix, ErrClosed)
		}
		if f.moved {
			pauses.Reset()
		}
		f.moved = false
		f.c.m.opts.Logger.Warn("store watch interrupted; retrying", "prefix", f.c.prefix, "err", err)
		_ = sleep(ctx, pauses.NextBackOff())
	}
}

// session lists the collection if necessary, then watches it until the watch fails.
func (f *follower) session(ctx context.Context) error {
	for {
		if f.next == 0 {
			if err := f.list(ctx); err != nil {
				return err
			}
		}
		err := f.changes(ctx)
		if !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		f.next = 0
	}
}

func (f *follower) list(ctx context.Context) error {
	records, unreadable, rev, err := f.c.list(ctx)
	if errors.Is(err, ErrNoQuorum) {
		// Fall back to the local copy and watch from there. Skip this on a new member that has not replicated anything
		// yet, which would wrongly report an empty collection.
		if r, u, known, staleErr := f.c.list(ctx, clientv3.WithSerializable()); staleErr == nil && known > 1 {
			records = r
			unreadable = u
			rev = known
			err = nil
		}
	}
	if err != nil {
		return err
	}
	return f.deliver(Batch[any]{Reset: true, Puts: records, Unreadable: unreadable, Revision: rev})
}

func (f *follower) changes(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Start at an existing revision: etcd sends no progress notifications while any watch waits for a future one.
	for resp := range f.watch(ctx, max(1, f.next-1)) {
		if err := resp.Err(); err != nil {
			return err
		}
		if b, news := f.news(resp); news {
			if err := f.deliver(b); err != nil {
				return err
			}
		}
	}
	return errors.New("watch closed")
}

// news returns the part of resp that fn has not seen, and whether there is any.
func (f *follower) news(resp clientv3.WatchResponse) (Batch[any], bool) {
	if resp.IsProgressNotify() {
		return Batch[any]{Revision: resp.Header.Revision}, resp.Header.Revision >= f.next
	}
	events := slices.DeleteFunc(resp.Events, func(e *clientv3.Event) bool { return e.Kv.ModRevision < f.next })
	if len(events) == 0 {
		return Batch[any]{}, false
	}
	return f.batch(events), true
}

func (f *follower) deliver(b Batch[any]) error {
	if err := f.fn(b); err != nil {
		return fnError{err}
	}
	f.next = b.Revision + 1
	f.moved = true
	return nil
}

// batch reduces events to the latest one per key. Events arrive in revision order and never split a transaction.
func (f *follower) batch(events []*clientv3.Event) Batch[any] {
	newest := make(map[string]int, len(events))
	for i, e := range events {
		newest[string(e.Kv.Key)] = i
	}
	b := Batch[any]{Revision: events[len(events)-1].Kv.ModRevision}
	for i, e := range events {
		if newest[string(e.Kv.Key)] != i {
			continue
		}
		if e.Type == clientv3.EventTypeDelete {
			b.Deletes = append(b.Deletes, strings.TrimPrefix(string(e.Kv.Key), f.c.prefix))
			continue
		}
		r, _, err := f.c.open(e.Kv)
		if err != nil {
			b.Unreadable = append(b.Unreadable, Unreadable{Key: r.Key, Err: err})
			continue
		}
		b.Puts = append(b.Puts, r)
	}
	return b
}

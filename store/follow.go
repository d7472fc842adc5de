package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

const (
	followFirstPause = 50 * time.Millisecond
	followMaxPause   = 2 * time.Second
)

// Batch is what has changed in a collection at once. A record is in it once, as
// it is at Revision. One without changes says that there are none up to there: see
// Collection.TellProgress.
type Batch[T any] struct {
	// Reset: Puts (and Unreadable) are all there is; forget what was before.
	Reset bool
	// Puts are new or changed records; of a Reset, in the order of their keys.
	Puts []Record[T]
	// Deletes are the keys of removed records.
	Deletes []string
	// Unreadable are records that are there and cannot be read. One damaged
	// record does not hide the others.
	Unreadable []Unreadable
	// Revision of the store that this brings the follower to. It only grows.
	Revision int64
}

// Unreadable is a record that cannot be read, and why (wraps ErrUnreadable).
type Unreadable struct {
	Key string
	Err error
}

// Follow calls fn with everything in the collection (Reset), then with every
// change, in order, none missed. Where history has been compacted meanwhile, and
// only there, it begins again with a Reset. fn runs in the caller's goroutine and
// should be quick: changes wait in memory meanwhile. A member that cannot reach the
// others shows what it knew last, and catches up when it can. Follow returns fn's
// error, nil when ctx ends, and ErrClosed when the member stops; over everything
// else it tries again with pauses up to two seconds.
func (c *Collection[T]) Follow(ctx context.Context, fn func(Batch[T]) error) error {
	f := follower[T]{c: c, fn: fn, watch: c.watch}
	return f.run(ctx)
}

// watch delivers the changes of the collection from revision rev on.
func (c *Collection[T]) watch(ctx context.Context, rev int64) clientv3.WatchChan {
	return c.m.client.Watch(c.stream(ctx), c.prefix, clientv3.WithPrefix(), clientv3.WithRev(rev))
}

// stream gives the collection's watches a stream of their own. etcd's client and server wait for
// each other for ever where about twenty watches of one stream end at once: within a process
// nothing lies between the two that could hold a message.
func (c *Collection[T]) stream(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "collection", c.prefix)
}

// TellProgress makes every Follow of the collection on this member hand over soon how far it has
// come, as a Batch of nothing but its Revision where nothing has changed: only so a follower can
// know that there is nothing that it has not seen. The question is lost while one of them is only
// beginning, or lags behind: who waits for the answer asks again after a while. Nobody else is
// asked, nothing is written.
func (c *Collection[T]) TellProgress(ctx context.Context) error {
	_, err := call(ctx, c.m, func(ctx context.Context, client *clientv3.Client) (struct{}, error) {
		return struct{}{}, client.RequestProgress(c.stream(ctx))
	})
	if err != nil {
		return fmt.Errorf("ask the followers of %s for their progress: %w", c.prefix, err)
	}
	return nil
}

type follower[T any] struct {
	c     *Collection[T]
	fn    func(Batch[T]) error
	watch func(context.Context, int64) clientv3.WatchChan
	next  int64 // the first revision that fn has not seen; 0: list first
	moved bool  // fn was called since the last pause
}

// fnError marks an error of the caller's function.
type fnError struct{ error }

func (f *follower[T]) run(parent context.Context) error {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	defer context.AfterFunc(f.c.m.life, cancel)()

	pauses := backoff.NewExponentialBackOff()
	pauses.InitialInterval, pauses.MaxInterval = followFirstPause, followMaxPause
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
		f.c.m.opts.Logger.Warn("following the store was interrupted; trying again", "prefix", f.c.prefix, "err", err)
		_ = sleep(ctx, pauses.NextBackOff())
	}
}

// session lists if it must, and watches until the watch breaks.
func (f *follower[T]) session(ctx context.Context) error {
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

func (f *follower[T]) list(ctx context.Context) error {
	records, unreadable, rev, err := f.c.list(ctx, false)
	if errors.Is(err, ErrNoQuorum) {
		// What was true when this member last heard the others is better than
		// nothing, and the watch goes on from there. But a new member that has heard
		// of nothing yet must not say that there is nothing.
		if r, u, known, staleErr := f.c.list(ctx, true); staleErr == nil && known > 1 {
			records, unreadable, rev, err = r, u, known, nil
		}
	}
	if err != nil {
		return err
	}
	return f.deliver(Batch[T]{Reset: true, Puts: records, Unreadable: unreadable, Revision: rev})
}

func (f *follower[T]) changes(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// From a revision on that is there already: etcd tells no progress to anybody
	// while one of the watches waits for a revision to come.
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
	return errors.New("the watch has ended")
}

// news is what fn has not seen, if there is any.
func (f *follower[T]) news(resp clientv3.WatchResponse) (Batch[T], bool) {
	if resp.IsProgressNotify() {
		return Batch[T]{Revision: resp.Header.Revision}, resp.Header.Revision >= f.next
	}
	events := slices.DeleteFunc(resp.Events, func(e *clientv3.Event) bool { return e.Kv.ModRevision < f.next })
	if len(events) == 0 {
		return Batch[T]{}, false
	}
	return f.batch(events), true
}

func (f *follower[T]) deliver(b Batch[T]) error {
	if err := f.fn(b); err != nil {
		return fnError{err}
	}
	f.next, f.moved = b.Revision+1, true
	return nil
}

// batch folds events, which come in the order of their revisions and never with
// half a transaction, into the newest of each key.
func (f *follower[T]) batch(events []*clientv3.Event) Batch[T] {
	newest := make(map[string]int, len(events))
	for i, e := range events {
		newest[string(e.Kv.Key)] = i
	}
	b := Batch[T]{Revision: events[len(events)-1].Kv.ModRevision}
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

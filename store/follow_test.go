package store_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

func TestFollowDeliversStateThenChanges(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	c := fruits(m)
	must[int64](t)(c.Create(bg(), "a", fruit{"a", 1}))
	batches := make(chan store.Batch[fruit], 10)
	stop := follow(t, c, func(b store.Batch[fruit]) { batches <- b })
	defer stop()
	first := <-batches
	if !first.Reset || len(first.Puts) != 1 || first.Puts[0].Value.Count != 1 {
		t.Fatalf("first: %+v", first)
	}
	rev := must[int64](t)(m.Commit(bg(), c.OpDelete("a", store.AnyRevision), c.OpCreate("b", fruit{"b", 1}), c.OpCreate("c", fruit{"c", 1})))
	next := <-batches
	if next.Reset || next.Revision != rev || len(next.Puts) != 2 || len(next.Deletes) != 1 || next.Deletes[0] != "a" {
		t.Fatalf("a transaction comes as %+v", next)
	}
	must[int64](t)(store.NewCollection[string](m, "fruits", "text").Create(bg(), "x", "no fruit"))
	if b := <-batches; len(b.Unreadable) != 1 || b.Unreadable[0].Key != "x" || !errors.Is(b.Unreadable[0].Err, store.ErrUnreadable) {
		t.Fatalf("an unreadable record comes as %+v", b)
	}
}

func TestFollowEndsWithItsFunction(t *testing.T) {
	t.Parallel()
	c := fruits(storetest.New(t))
	enough := errors.New("enough")
	wantErr(t, "Follow", c.Follow(bg(), func(store.Batch[fruit]) error { return enough }), enough)
}

func TestFollowersSeeOneOrder(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	c := fruits(m)
	const writes = 100
	seen := make([]chan string, 3)
	for i := range seen {
		seen[i] = make(chan string, 1)
		started := make(chan struct{})
		order := ""
		stop := follow(t, c, func(b store.Batch[fruit]) {
			if b.Reset {
				close(started)
			}
			for _, r := range b.Puts {
				order += fmt.Sprintln(r.Key, r.Revision)
				if r.Value.Count == writes {
					seen[i] <- order
				}
			}
		})
		defer stop()
		<-started
	}
	for i := range writes {
		must[int64](t)(c.Create(bg(), fmt.Sprint("k", i), fruit{"", i + 1}))
	}
	want := <-seen[0]
	for _, s := range seen[1:] {
		if got := <-s; got != want {
			t.Errorf("another order:\n%s\n%s", got, want)
		}
	}
}

// TestFollowersEndTogether: a master follows dozens of collections, and lets go of all at once when
// it leads no longer.
func TestFollowersEndTogether(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	for range 5 {
		ctx, cancel := context.WithCancel(bg())
		var begun, followers sync.WaitGroup
		for i := range 50 {
			begun.Add(1)
			listed := sync.OnceFunc(begun.Done)
			c := store.NewCollection[fruit](m, fmt.Sprint("shelf", i), "fruit")
			followers.Go(func() {
				_ = c.Follow(ctx, func(store.Batch[fruit]) error { listed(); return nil })
			})
		}
		begun.Wait()
		cancel()
		ended := make(chan struct{})
		go func() { followers.Wait(); close(ended) }()
		select {
		case <-ended:
		case <-time.After(time.Minute): // a few milliseconds, or never
			t.Fatal("some follow on after their context has ended")
		}
	}
}

package mirror

import (
	"context"
	"log/slog"
	"maps"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

func TestMain(m *testing.M) { storetest.VerifyMain(m) }

// A master that has not seen yet what another one has changed in a row
// does not undo that with what it changes itself.
func TestStalePutKeepsAnotherMastersChange(t *testing.T) {
	member := storetest.New(t)
	behind := New(member, slog.New(slog.DiscardHandler), "plans", "plan", func(string, *map[string]string, *map[string]string) {})
	key, check := "n-1", store.NewCollection[string](member, "nodes", "node")
	if _, err := check.Create(t.Context(), key, ""); err != nil {
		t.Fatal(err)
	}
	if _, err := behind.Collection.Create(t.Context(), key, map[string]string{"instance": "motor"}); err != nil {
		t.Fatal(err)
	}
	have, err := behind.Collection.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	behind.at.rows[key], behind.at.revision = row{Key: key, Value: &have.Value, Revision: have.Revision}, 1<<62
	if _, err := behind.Collection.Update(t.Context(), key, store.AnyRevision, map[string]string{}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Put(t.Context(), behind, key, func(plan map[string]string) map[string]string {
		plan = maps.Clone(plan)
		plan["log"] = "debug"
		return plan
	}, []store.Op{check.OpCheck(key, store.AnyRevision)}); err != nil {
		t.Fatal(err)
	}
	now, err := behind.Collection.Get(t.Context(), key)
	if err != nil || len(now.Value) != 1 || now.Value["log"] != "debug" {
		t.Errorf("%v: the row is %v", err, now.Value)
	}
}

func TestWaitForTheRevisionOfAnotherCollection(t *testing.T) {
	member := storetest.New(t)
	idle := New(member, slog.New(slog.DiscardHandler), "plans", "plan", func(string, *int, *int) {})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var following errgroup.Group
	defer following.Wait()
	defer cancel()
	Follow(ctx, &following, idle)
	if err := idle.Commit(ctx, store.NewCollection[int](member, "nodes", "node").OpCreate("n-1", 1)); err != nil {
		t.Fatal(err)
	}
}

// A row never appears before the row that it names, and a row that names a missing one still appears.
func TestRowAppearsAfterTheRowItRefersTo(t *testing.T) {
	member, logger := storetest.New(t), slog.New(slog.DiscardHandler)
	revisions := New(member, logger, "revisions", "revision", func(string, *int, *int) {})
	apps := New(member, logger, "apps", "app", func(_ string, _, revision *string) {
		if *revision != "missing" && !revisions.Has(*revision) {
			t.Errorf("the app appeared before revision %s", *revision)
		}
	})
	Refers(apps, revisions, func(revision *string) string { return *revision })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var following errgroup.Group
	defer following.Wait()
	defer cancel()
	Follow(ctx, &following, apps, revisions)
	for n := range 50 {
		key := strconv.Itoa(n)
		if err := apps.Commit(ctx, apps.OpPut(key, 0, key), revisions.OpPut(key, 0, n)); err != nil {
			t.Fatal(err)
		}
	}
	if err := apps.Commit(ctx, apps.OpPut("broken", 0, "missing")); err != nil {
		t.Fatal(err)
	}
}

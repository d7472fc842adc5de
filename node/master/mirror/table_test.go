package mirror

import (
	"context"
	"log/slog"
	"maps"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

func TestMain(m *testing.M) { storetest.VerifyMain(m) }

// TestPutBehind: a master that has not seen yet what another one has changed in a row
// does not undo that with what it changes itself.
func TestPutBehind(t *testing.T) {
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

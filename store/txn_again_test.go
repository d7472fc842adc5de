package store_test

import (
	"errors"
	"fmt"
	"testing"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// A write with AnyRevision whose response was lost is applied once, and never to a record that another writer has
// created since.
func TestRetriedAnyRevisionWriteAppliesOnce(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	c := fruits(m)
	remove := c.OpDelete("a", store.AnyRevision)
	change := func() store.Op { return c.OpUpdate("a", store.AnyRevision, fruit{"ours", 1}) }
	write := func() { must[int64](t)(c.Update(bg(), "a", store.AnyRevision, fruit{"theirs", 1})) }
	renew := func() {
		if err := c.Delete(bg(), "a", store.AnyRevision); err != nil && !errors.Is(err, store.ErrNotFound) {
			t.Fatal(err)
		}
		must[int64](t)(c.Create(bg(), "a", fruit{"theirs", 1}))
	}
	for name, x := range map[string]struct {
		op        store.Op
		done      bool // by the first try
		meanwhile func()
		err       error
		left      string // "": nothing
	}{
		"deleted":                           {remove, true, func() {}, nil, ""},
		"deleted, then made by others":      {remove, true, renew, store.ErrConflict, "theirs"},
		"not deleted":                       {remove, false, func() {}, nil, ""},
		"not deleted, then written":         {remove, false, write, nil, ""},
		"not deleted, then recreated":       {remove, false, renew, store.ErrConflict, "theirs"},
		"updated":                           {change(), true, func() {}, nil, "ours"},
		"updated, then written by others":   {change(), true, write, nil, "theirs"},
		"updated, then recreated by others": {change(), true, renew, store.ErrConflict, "theirs"},
		"not updated, then written":         {change(), false, write, nil, "ours"},
	} {
		if _, _, err := c.Put(bg(), "a", fruit{"before " + name, 1}); err != nil {
			t.Fatal(err)
		}
		if err := store.CommitAgain(bg(), m, x.done, x.meanwhile, x.op); !errors.Is(err, x.err) {
			t.Errorf("%s: %v, want %v", name, err, x.err)
		}
		r, err := c.Get(bg(), "a")
		if r.Value.Name != x.left || err != nil && !errors.Is(err, store.ErrNotFound) {
			t.Errorf("%s: %q is left, want %q: %v", name, r.Value.Name, x.left, err)
		}
	}
}

// TestLongestCommitSucceeds: the bound of a Commit is not that of what etcd takes, whatever
// its conditions are.
func TestLongestCommitSucceeds(t *testing.T) {
	t.Parallel()
	m := storetest.New(t)
	c := fruits(m)
	var create, remove []store.Op
	for i := range store.MaxTxnOps {
		create = append(create, c.OpCreate(fmt.Sprint("k", i), fruit{"k", i}))
		remove = append(remove, c.OpDelete(fmt.Sprint("k", i), store.AnyRevision))
	}
	must[int64](t)(m.Commit(bg(), create...))
	must[int64](t)(m.Commit(bg(), remove...))
}

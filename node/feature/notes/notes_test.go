package notes

import (
	"fmt"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
)

func numbered(first, count int) (ids []string) {
	for n := range count {
		ids = append(ids, fmt.Sprintf("%012x", first+n))
	}
	return ids
}

func TestShownNotesAreBoundedAndEndWithTheApp(t *testing.T) {
	c := featuretest.Start(t, Serve)
	c.AddApp("shop")
	operator := c.As(auth.RoleOperator, "shop")
	mark := func(step string, ids, want []string) {
		t.Helper()
		got, err := MarkShown.Call(t.Context(), operator, ShownNotes{App: "shop", IDs: ids})
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("repeated notes of %s = %q, %v, want %q", step, got, err, want)
		}
	}
	stored := store.NewCollection[ShownNotes](c.Master.Store(), "shown-notes", "shown-notes")
	revision := func() int64 {
		record, _ := stored.Get(t.Context(), "shop")
		return record.Revision
	}
	mark("the first deploy", numbered(0, 2), nil)
	mark("a deploy with one new note", numbered(1, 2), numbered(1, 1))
	before := revision()
	mark("a routine deploy", numbered(0, 3), numbered(0, 3))
	if got := revision(); got != before || got == 0 {
		t.Errorf("the record's revision after a routine deploy = %d, want %d", got, before)
	}
	mark("a deploy at the limit", numbered(10, MaxNotes), nil)
	mark("a deploy with displaced notes", numbered(0, 3), nil)

	_, err := api.RemoveApp.Call(t.Context(), operator, "shop")
	c.Must(err)
	runtest.Until(t, "the record is deleted", func() bool { return revision() == 0 })
}

func TestInvalidNotesAreRefused(t *testing.T) {
	c := featuretest.Start(t, Serve)
	c.AddApp("shop")
	mark := func(role auth.Role, app string, ids ...string) error {
		_, err := MarkShown.Call(t.Context(), c.As(role), ShownNotes{App: app, IDs: ids})
		return err
	}
	c.WantError(mark(auth.RoleViewer, "shop"), api.KindDenied, "apps:write")
	c.WantError(mark(auth.RoleOperator, "blog"), api.KindNotFound, "blog")
	c.WantError(mark(auth.RoleOperator, "shop", "text"), api.KindInvalid, "invalid note ID")
	c.WantError(mark(auth.RoleOperator, "shop", numbered(0, MaxNotes+1)...), api.KindInvalid, "too many notes")
}

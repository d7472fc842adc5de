package users

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

func TestSteadyUseIsStoredOncePerAddress(t *testing.T) {
	for addresses, want := range map[int]int{1: 1, 2: 2, 365: maxAddresses} {
		log := newUseLog()
		writes := 0
		for day := range 365 {
			if log.add("id", auth.Use{At: time.Unix(0, 0).AddDate(0, 0, day), From: fmt.Sprint(day % addresses)}) {
				writes++
			}
		}
		if writes != want {
			t.Errorf("writes in a year with %d addresses = %d, want %d", addresses, writes, want)
		}
	}
}

func TestOnlyLaterAndDifferentUsesAreStored(t *testing.T) {
	stored := auth.Use{At: time.Unix(1e9, 0), From: "home"}
	for _, c := range []struct {
		after time.Duration
		from  string
		want  bool
	}{
		{after: time.Minute, from: "home", want: false},
		{after: time.Hour, from: "home", want: true},
		{after: time.Minute, from: "away", want: true},
		{after: -time.Minute, from: "away", want: false},
	} {
		seen := auth.Use{At: stored.At.Add(c.after), From: c.from}
		if got := useToStore(stored, seen) == seen; got != c.want {
			t.Errorf("use from %s after %s: stored = %t, want %t", c.from, c.after, got, c.want)
		}
	}
}

func TestRemovedUserLeavesOwnAndUnattributedCredentials(t *testing.T) {
	viewer := auth.Rights{Role: auth.RoleViewer}
	keys := []api.Key{
		{ID: "by-key", Name: "a", Rights: viewer, CreatedBy: auth.Creator{User: "anna", TokenID: "k"}},
		{ID: "by-session", Name: "b", Rights: viewer, CreatedBy: auth.Creator{User: "anna"}},
		{ID: "by-root", Name: "c", Rights: viewer, CreatedBy: auth.Creator{User: "root"}},
		{ID: "old", Name: "d", Rights: viewer},
		{ID: "old-admin", Name: "e", Rights: auth.Rights{Role: auth.RoleAdmin}},
	}
	want := []string{
		"Warning: what anna has created is not revoked. To revoke it, run:",
		"  piccolo key rm by-key        # key of viewer a",
		"  piccolo key rm by-session    # key of viewer b",
		"Warning: anna may have created these, whose creator an older release did not record:",
		"  piccolo key rm old           # key of viewer d",
	}
	got := remainingAccess(credentials(keys, nil, nil), auth.Creator{User: "anna"})
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("notes (-want +got):\n%s", diff)
	}
}

package users

import (
	"fmt"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
)

func TestManySignOutsReviveNoSession(t *testing.T) {
	const sessions = 10 * maxEnded
	expiry := func(i int) time.Time { return time.Unix(int64(1e9+i*7%sessions), 0) } // out of order
	var ended endedSessions
	for i := range sessions {
		ended = ended.with(endedSessions{Expiries: map[string]int64{fmt.Sprint(i): expiry(i).Unix()}})
		if len(ended.Expiries) > maxEnded {
			t.Fatalf("the record lists %d sessions, want at most %d", len(ended.Expiries), maxEnded)
		}
		for earlier := range i + 1 {
			if !ended.has(fmt.Sprint(earlier), expiry(earlier)) {
				t.Fatalf("sign-out %d revived session %d", i, earlier)
			}
		}
	}
	if ended.has("new", time.Unix(1e9+sessions, 0)) {
		t.Error("a later session has ended too")
	}
}

func TestSignOutIsStoredUntilItsSessionHasExpired(t *testing.T) {
	var s *signOuts
	c := featuretest.Start(t, func(h *feature.Host) { s = serveSignOuts(h) })
	wantRecords := func(want int) {
		t.Helper()
		runtest.Eventually(t, "the records", func() string {
			if got := s.stored.All(); len(got) != want {
				return fmt.Sprintf("got %+v, want %d", got, want)
			}
			return ""
		})
	}
	expiry := c.Now().Add(auth.SessionLifetime)
	c.Must(s.End(t.Context(), "anna", "laptop", expiry))
	c.Must(s.End(t.Context(), "ben", "phone", expiry.Add(5*time.Hour)))
	wantRecords(2)
	for id, want := range map[string]bool{"laptop": true, "phone": false} {
		if got, err := s.Ended(t.Context(), "anna", id, expiry); got != want || err != nil {
			t.Errorf("anna's session %s has ended: %t, %v, want %t", id, got, err, want)
		}
	}

	c.Skip(auth.SessionLifetime + 2*signOutSlack)
	wantRecords(1)
	if !s.stored.Has("ben") {
		t.Error("the record of a session that has not expired was deleted")
	}
}

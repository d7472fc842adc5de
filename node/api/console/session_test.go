package console

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
)

func TestExpiredOrInvalidSessionsAreRejected(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store.key")
	if err := store.CreateKeyFile(path); err != nil {
		t.Fatal(err)
	}
	own, err := store.LoadKeyFile(path)
	if err != nil {
		t.Fatal(err)
	}
	derived, err := own.Derive("console sessions")
	if err != nil {
		t.Fatal(err)
	}
	began := time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC)
	after := func(d time.Duration) Sessions { return Sessions{derived, func() time.Time { return began.Add(d) }} }
	s := Session{"id", "anna", "a token", began.Add(auth.SessionLifetime), "proof"}
	cookie, ticket := after(0).Cookie(s).Value, after(0).Ticket(s)
	for name, x := range map[string]struct {
		open       func(string) (Session, error)
		text, says string
	}{
		"a cookie":              {after(11 * time.Hour).OpenCookie, cookie, ""},
		"a ticket":              {after(2 * time.Minute).OpenTicket, ticket, ""},
		"a clock a bit behind":  {after(-time.Minute).OpenCookie, cookie, ""},
		"a clock far behind":    {after(-48 * time.Hour).OpenCookie, cookie, "a master's clock is wrong"},
		"an old cookie":         {after(12 * time.Hour).OpenCookie, cookie, "clock reads 2026-03-02 00:00 UTC"},
		"an old ticket":         {after(4 * time.Minute).OpenTicket, ticket, "not transferred to this master in time"},
		"a ticket for a cookie": {after(0).OpenCookie, ticket, "not valid for this cluster"},
		"a cookie of format 5":  {after(0).OpenCookie, after(0).seal("cookie", s), "this version of Piccolo"},
		"a part":                {after(0).OpenCookie, cookie[:len(cookie)-4], "not valid for this cluster"},
		"the store's own key":   {Sessions{own, after(0).Now}.OpenCookie, cookie, "not valid for this cluster"},
	} {
		got, err := x.open(x.text)
		if x.says == "" && (err != nil || got != s) || x.says != "" && !rejected(err, x.says) {
			t.Errorf("%s: session = %v, %v, want the rejection %q, or the original session if that is empty", name, got, err, x.says)
		}
	}
}

// rejected reports whether err rejects a session for the given reason, in a message that web/state.js recognizes.
func rejected(err error, reason string) bool {
	return err != nil && api.Classify(err).Kind == api.KindUnauthenticated &&
		strings.HasPrefix(err.Error(), "the session") && strings.Contains(err.Error(), reason)
}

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

func TestSessionsEnd(t *testing.T) {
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
	s := Session{"a token", began.Add(auth.SessionLifetime), "proof"}
	cookie, ticket := after(0).Cookie(s).Value, after(0).Ticket(s)
	for name, x := range map[string]struct {
		open       func(string) (Session, error)
		text, says string
	}{
		"a cookie":              {after(11 * time.Hour).OpenCookie, cookie, ""},
		"a ticket":              {after(2 * time.Minute).OpenTicket, ticket, ""},
		"a clock a bit behind":  {after(-time.Minute).OpenCookie, cookie, ""},
		"a clock far behind":    {after(-48 * time.Hour).OpenCookie, cookie, "a clock is wrong"},
		"an old cookie":         {after(12 * time.Hour).OpenCookie, cookie, "clock says 2026-03-02 00:00 UTC"},
		"an old ticket":         {after(4 * time.Minute).OpenTicket, ticket, "not taken to this master in time"},
		"a ticket for a cookie": {after(0).OpenCookie, ticket, "not one of this cluster"},
		"a part":                {after(0).OpenCookie, cookie[:len(cookie)-4], "not one of this cluster"},
		"the store's own key":   {Sessions{own, after(0).Now}.OpenCookie, cookie, "not one of this cluster"},
	} {
		got, err := x.open(x.text)
		if x.says == "" && (err != nil || got != s) || x.says != "" && (err == nil || !strings.Contains(err.Error(), x.says) || api.Classify(err).Kind != api.KindUnauthenticated) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

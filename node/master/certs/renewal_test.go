package certs

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

func TestRenewalFollowsOnlyValidAdvice(t *testing.T) {
	clock, err := pki.NewClock(pki.ClockOptions{})
	runtest.OK(t, err)
	issuer, err := pki.NewCA("home", clock)
	runtest.OK(t, err)
	text, err := issuer.SignHost("shop.example.org")
	runtest.OK(t, err)
	c, err := workload.NewCertificate(text)
	runtest.OK(t, err)
	window := func(start, end time.Time) string {
		return fmt.Sprintf(`{"suggestedWindow": {"start": %q, "end": %q}}`, start.Format(time.RFC3339), end.Format(time.RFC3339))
	}
	early, earlier := c.From.Add(48*time.Hour), c.From.Add(24*time.Hour)
	latest := c.Until.Add(-c.Until.Sub(c.From) / 6)
	for name, test := range map[string]struct {
		answer, retryAfter string
		// The renewal is due between from and to.
		from, to time.Time
		pause    time.Duration
	}{
		"window":          {window(earlier, early), "10800", earlier, early, 3 * time.Hour},
		"frequent checks": {window(earlier, early), "1", earlier, early, time.Hour},
		"rare checks":     {window(earlier, early), "999999", earlier, early, 12 * time.Hour},
		"after expiry":    {window(c.Until, c.Until.Add(time.Hour)), "", latest, latest, adviceEvery},
		"reversed window": {window(early, earlier), "", c.RenewAt(), c.RenewAt(), adviceEvery},
		"no window":       {"{}", "", c.RenewAt(), c.RenewAt(), adviceEvery},
		"server error":    {"", "", c.RenewAt(), c.RenewAt(), adviceEvery},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case !strings.HasPrefix(r.URL.Path, "/info/"):
				fmt.Fprintf(w, `{"renewalInfo": "http://%s/info"}`, r.Host)
			case test.answer == "":
				w.WriteHeader(http.StatusServiceUnavailable)
			default:
				w.Header().Set("Retry-After", test.retryAfter)
				fmt.Fprint(w, test.answer)
			}
		}))
		c.Directory = server.URL
		m := &Manager{opts: Options{Now: time.Now, Logger: slog.New(slog.DiscardHandler)}}
		a := m.ask(t.Context(), "shop", c, advice{version: c.Version})
		server.Close()
		m.advice = map[string]advice{"shop": a}
		if got := m.renewAt("shop", c); got.Before(test.from) || got.After(test.to) || a.pause != test.pause {
			t.Errorf("%s: renewal at %s and pause %s, want %s to %s and %s", name, got, a.pause, test.from, test.to, test.pause)
		}
	}
}

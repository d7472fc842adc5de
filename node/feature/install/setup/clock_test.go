package setup

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

func TestJoinAdoptsOnlyPlausibleMasterClock(t *testing.T) {
	t.Parallel()
	build := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	now := build.AddDate(0, 6, 0)
	for name, c := range map[string]struct{ own, master, want time.Time }{
		"board in 1970":  {time.Unix(0, 0), now, now},
		"board ahead":    {now.Add(time.Hour), now, now},
		"both right":     {now.Add(2 * time.Second), now, time.Time{}},
		"master in 1970": {now, time.Unix(0, 0), time.Time{}},
	} {
		var set time.Time
		o := JoinOptions{Progress: func(string, bool) {}, SetClock: func(t time.Time) error { set = t; return nil }}
		o.BuildTime = build
		if err := o.adoptClock(c.own, c.master); err != nil || !set.Equal(c.want) {
			t.Errorf("%s: set to %v, %v; want %v", name, set, err, c.want)
		}
	}
}

// TestMeetBehindTheCertificate: the master has renewed its certificate while the card lay in a drawer.
func TestMeetBehindTheCertificate(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	clockAt := func(at time.Time) *pki.Clock {
		c, err := pki.NewClock(pki.ClockOptions{Wall: func() time.Time { return at }, Synced: func() bool { return at == now }})
		check(err)
		return c
	}
	right := clockAt(now)
	ca, err := pki.NewCA("home", right)
	check(err)
	identity, err := pki.CreateKey(t.TempDir())
	check(err)
	csr, err := identity.CSR()
	check(err)
	chain, err := ca.SignNode(csr, pki.NodeProfile{ID: identity.ID(), Role: topology.RoleMaster})
	check(err)
	check(identity.SaveCertificate(chain, ca.PEM()))
	source, err := pki.NewSource(identity, right)
	check(err)
	master := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Date", now.Format(http.TimeFormat))
	}))
	master.Listener, master.Config.ErrorLog = tls.NewListener(master.Listener, pki.ServerTLS(source, right)), log.New(io.Discard, "", 0)
	master.Start()
	defer master.Close()

	set := func(time.Time) error { return nil }
	for name, c := range map[string]struct {
		wall time.Time
		set  func(time.Time) error
		want error
	}{
		"1970":                   {time.Unix(0, 0), set, nil},
		"1970, not asked to set": {time.Unix(0, 0), nil, pki.ErrClock},
		"after its end":          {now.AddDate(5, 0, 0), set, pki.ErrClock},
	} {
		e := &enrolment{clock: clockAt(c.wall), opts: JoinOptions{Master: master.Listener.Addr().String(), SetClock: c.set, Progress: func(string, bool) {}}}
		e.tls, e.pinned, err = pki.EnrolTLS(ca.Fingerprint(), e.clock)
		check(err)
		if at, err := e.meet(t.Context()); !errors.Is(err, c.want) || err == nil && !at.Equal(now) {
			t.Errorf("%s: %v, %v; want %v", name, at, err, c.want)
		}
	}
}

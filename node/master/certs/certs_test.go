package certs

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

// A certificate that is due when it is issued would be replaced in a loop, with a write on every node each time.
func TestNewCertificateStaysInUseWhateverTheAgeOfTheBinary(t *testing.T) {
	now := time.Date(2040, time.March, 1, 0, 0, 0, 0, time.UTC)
	for _, years := range []int{0, 2, 9} {
		clock, err := pki.NewClock(pki.ClockOptions{Build: now.AddDate(-years, 0, 0), Wall: func() time.Time { return now }})
		runtest.OK(t, err)
		ca, err := pki.NewCA("home", clock)
		runtest.OK(t, err)
		text, err := ca.SignHost("shop.example.org")
		runtest.OK(t, err)
		c, err := workload.NewCertificate(text)
		runtest.OK(t, err)
		for days, want := range map[int]bool{0: true, 59: true, 61: false} {
			if got := staysInUse(c, now.AddDate(0, 0, days)); got != want {
				t.Errorf("%d years after the build: staysInUse after %d days = %t, want %t", years, days, got, want)
			}
		}
	}
}

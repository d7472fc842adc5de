package daemon_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

func yearsAhead() time.Time { return time.Now().AddDate(10, 0, 0) }

// The only master starts with a wrong clock. Its subs stay online, and no wrong time remains once the clock is
// corrected.
func TestOnlyMasterYearsAhead(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	m, sub := c.Master(), c.Node(1)
	ok(t, m.Stop())
	m.Options.Wall = yearsAhead
	m.Start()
	ok(t, m.Err())
	waitMode(t, sub, "Online", "")
	sub.Restart()
	waitMode(t, sub, "Online", "")
	waitStatus(t, m, "an alert about the clock", func(s api.Status) bool { return strings.Contains(fmt.Sprint(s.Alerts), "is not trusted") })
	ok(t, m.Stop())
	m.Options.Wall = nil
	m.Start()
	sub.Restart()
	waitMode(t, sub, "Online", "")
	c.WaitStatus(sub, topology.StatusReady)
	for _, n := range []*nodetest.Node{m, sub} {
		if b, err := os.ReadFile(n.Path("clock")); err == nil {
			if at, err := time.Parse(time.RFC3339, strings.TrimSpace(string(b))); err != nil || at.After(time.Now()) {
				t.Errorf("%s has kept %s as a time that was seen: %v", n.Name, b, err)
			}
		} else if !errors.Is(err, os.ErrNotExist) {
			t.Error(err)
		}
	}
	ok(t, tokenIsCurrent(t, m))
}

// Init warns about a wrong clock, and boards can join once it is corrected.
func TestInitWarnsAboutClockYearsAhead(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true, Born: yearsAhead})
	if said := strings.Join(c.Init.Warnings, "\n"); !strings.Contains(said, "is not trusted") || !strings.Contains(said, "piccolo token rm") {
		t.Errorf("the warnings are %q", said)
	}
	ok(t, tokenIsCurrent(t, c.Master()))
}

func monthsAhead() time.Time { return time.Now().AddDate(0, 0, 200) }

// startAt restarts n with another system clock.
func startAt(t testing.TB, n *nodetest.Node, wall func() time.Time) {
	t.Helper()
	ok(t, n.Stop())
	n.Options.Wall = wall
	n.Start()
	ok(t, n.Err())
}

func resetClock(t testing.TB, n *nodetest.Node) error {
	_, err := setup.ResetClock(bounded(t), n.Options, func(context.Context) error { return n.Stop() })
	return err
}

// waitTime waits until n is online with the time of wall.
func waitTime(t testing.TB, n *nodetest.Node, wall func() time.Time) {
	t.Helper()
	waitStatus(t, n, "online with the expected time", func(s api.Status) bool {
		return s.Self.Mode == "Online" && s.Self.Now.Sub(wall()).Abs() < time.Hour
	})
}

// The only master's clock is ahead by a plausible time, so its certificates spread that time.
func TestClusterTimeGoesBackOnlyAfterClockReset(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	m, sub := c.Master(), c.Node(1)
	startAt(t, m, monthsAhead)
	waitTime(t, sub, monthsAhead)
	startAt(t, m, nil)
	waitStatus(t, m, "an alert with the command", func(s api.Status) bool { return strings.Contains(fmt.Sprint(s.Alerts), "piccolo recover --clock") })
	if tokenIsCurrent(t, m) == nil {
		t.Fatal("the time went back without consent")
	}
	if err := resetClock(t, sub); err == nil || !strings.Contains(err.Error(), "is a sub") {
		t.Errorf("on a sub: %v", err)
	}

	ok(t, resetClock(t, m))
	m.Start()
	ok(t, m.Err())
	waitTime(t, sub, time.Now)
	sub.Restart()
	waitTime(t, sub, time.Now)
	ok(t, tokenIsCurrent(t, m))
	c.WaitStatus(c.Add("late"), topology.StatusReady)
}

// A CA that was created with the wrong clock must be replaced.
func TestCAFromAWrongClockIsReplaced(t *testing.T) {
	runtest.Slow(t)
	m := nodetest.With(t, 1, nodetest.Options{Log: true, Born: monthsAhead}).Master()
	if err := resetClock(t, m); err == nil || !strings.Contains(api.Classify(err).Hint, "--clock --new-keys") {
		t.Fatalf("got %v, want an error that suggests --clock --new-keys", err)
	}
	_, err := setup.NewKeys(bounded(t), setup.NewKeysOptions{Options: m.Options, Stop: func(context.Context) error { return m.Stop() }, Progress: ignore, ResetClock: true})
	ok(t, err)
	m.Start()
	waitTime(t, m, time.Now)
}

// tokenIsCurrent returns an error unless a token created through n carries the real time.
func tokenIsCurrent(t testing.TB, n *nodetest.Node) error {
	token, err := n.API().CreateToken(bounded(t), api.TokenRequest{})
	if err == nil && time.Until(token.CreatedAt).Abs() > time.Minute {
		err = fmt.Errorf("a new token is dated %s", token.CreatedAt)
	}
	return err
}

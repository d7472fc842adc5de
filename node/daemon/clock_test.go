package daemon_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/topology"
)

func yearsAhead() time.Time { return time.Now().AddDate(10, 0, 0) }

// TestOnlyMasterYearsAhead: a single master is started with a wrong clock. Its
// subs go on, and when the clock is right again nothing is left of it.
func TestOnlyMasterYearsAhead(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	m, sub := c.Master(), c.Node(1)
	ok(t, m.Stop())
	m.Options.Wall = yearsAhead
	m.Start()
	ok(t, m.Err())
	waitMode(t, sub, "Online", "")
	sub.Restart()
	waitMode(t, sub, "Online", "")
	nodetest.Eventually(t, nodetest.Patience, "a word about the clock", func() error {
		a, err := m.API().Status(bounded(t))
		if err != nil {
			return err
		}
		for _, alert := range a.Value.Alerts {
			if strings.Contains(alert.Message, "is not trusted") {
				return nil
			}
		}
		return fmt.Errorf("alerts: %+v", a.Value.Alerts)
	})
	ok(t, m.Stop())
	m.Options.Wall = nil
	m.Start()
	sub.Restart()
	waitMode(t, sub, "Online", "")
	c.WaitStatus(sub, topology.StatusReady)
	for _, n := range []*nodetest.Node{m, sub} {
		if b, err := os.ReadFile(filepath.Join(n.Options.DataDir, "clock")); err == nil {
			if at, err := time.Parse(time.RFC3339, strings.TrimSpace(string(b))); err != nil || at.After(time.Now()) {
				t.Errorf("%s has kept %s as a time that was seen: %v", n.Name, b, err)
			}
		} else if !errors.Is(err, os.ErrNotExist) {
			t.Error(err)
		}
	}
	token, err := m.API().CreateToken(bounded(t), api.TokenRequest{})
	ok(t, err)
	if time.Until(token.CreatedAt).Abs() > time.Minute {
		t.Errorf("a token of now is of %s", token.CreatedAt)
	}
}

// TestInitYearsAhead: whoever makes a cluster with a wrong clock is told, and boards
// join when the clock is right.
func TestInitYearsAhead(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true, Born: yearsAhead})
	if said := strings.Join(c.Init.Warnings, "\n"); !strings.Contains(said, "is not trusted") || !strings.Contains(said, "piccolo token rm") {
		t.Errorf("the warnings are %q", said)
	}
	token, err := c.Master().API().CreateToken(bounded(t), api.TokenRequest{})
	ok(t, err)
	if time.Until(token.CreatedAt).Abs() > time.Minute {
		t.Errorf("a token of now is of %s", token.CreatedAt)
	}
}

// TestMasterFollowsTheOthersClocks at its start, when they agree.
func TestMasterFollowsTheOthersClocks(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	second, third := c.AddMaster("second"), c.AddMaster("third")
	for _, m := range []*nodetest.Node{second, third} {
		c.WaitStatus(m, topology.StatusReady)
	}
	seats(t, c.Master(), c.Master(), second, third)
	ok(t, third.Stop())
	third.Options.Wall = func() time.Time { return time.Now().AddDate(0, 0, 200) } // its certificates would be over
	third.Start()
	ok(t, third.Err())
	c.WaitStatus(third, topology.StatusReady)
	nodetest.Eventually(t, nodetest.Patience, "a token by the others' time", func() error {
		token, err := third.API().CreateToken(bounded(t), api.TokenRequest{})
		if err == nil && time.Until(token.CreatedAt).Abs() > time.Minute {
			err = fmt.Errorf("it is of %s", token.CreatedAt)
		}
		return err
	})
}

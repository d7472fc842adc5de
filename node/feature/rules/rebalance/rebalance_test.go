package rebalance

import (
	"context"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/rules/action"
)

// stuck is a cluster whose services no restart spreads.
type stuck struct {
	setting, nodes        string
	rollingOut, restarted []string
}

func (s *stuck) state() (string, string) { return s.setting, s.nodes }

func (s *stuck) unbalanced(bool) ([]string, []string, error) {
	return []string{"a/web", "b/web"}, s.rollingOut, nil
}

func (s *stuck) restart(_ context.Context, _ action.Call, app, _ string) error {
	s.restarted, s.rollingOut = append(s.restarted, app), []string{app}
	return nil
}

// A pass begins after ten minutes without changes, and restarts one service at a time.
func TestPassRestartsEachServiceOnce(t *testing.T) {
	c, now := &stuck{nodes: "1"}, time.Unix(0, 0)
	r := &rebalancer{cluster: c, now: func() time.Time { return now }}
	after := func(what string, d time.Duration, want ...string) {
		t.Helper()
		for end := now.Add(d); now.Before(end); now = now.Add(time.Minute) {
			if due, _ := r.due(); due {
				if _, err := r.act(t.Context(), action.Call{}); err != nil {
					t.Fatal(err)
				}
			}
		}
		if !slices.Equal(c.restarted, want) {
			t.Errorf("%s: restarted %q, want %q", what, c.restarted, want)
		}
		c.restarted, c.rollingOut = nil, nil
	}
	after("too early", 9*time.Minute)
	c.nodes = "1 2"
	after("a node came", 9*time.Minute)
	after("first rollout", time.Hour, "a")
	after("second rollout", time.Hour, "b")
	after("the pass is over", time.Hour)
	c.nodes, c.setting = "1 2 3", "off"
	after("off", time.Hour)
	if message, err := r.act(t.Context(), action.Call{Manual: true}); message == "" || err != nil {
		t.Errorf("manual run: %q, %v", message, err)
	}
	after("manual run", time.Minute, "a")
	after("the rest of its pass", time.Minute, "b")
}

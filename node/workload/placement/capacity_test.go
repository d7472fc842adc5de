package placement_test

import (
	"encoding/json"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// The limits keep the plan small enough for the store and for the node's report.
func TestInstanceIsPendingIfThePlanIsFull(t *testing.T) {
	large := func(s *workload.Service) { s.Spec.Env = map[string]string{"A": strings.Repeat("x", 30<<10)} }
	for _, c := range []struct {
		service workload.Service
		placed  int
		reason  string
	}{
		{service("front", "v1", workload.MaxNodeInstances+1), workload.MaxNodeInstances, "limit of 400 instances"},
		{service("front", "v1", 30, large), 25, "limit of 768 KiB"},
	} {
		s := newSim(board(1, 1024))
		s.deploy(app("web", c.service))
		s.turn()
		plan := s.last.Plans["n-1"]
		text, err := json.Marshal(plan)
		if err != nil || len(plan) != c.placed || len(text) > workload.MaxNodeBytes {
			t.Errorf("%d instances of %d bytes, want %d: %v", len(plan), len(text), c.placed, err)
		}
		if len(s.last.Pending) == 0 || !strings.Contains(s.last.Pending[0].Reason, c.reason) {
			t.Errorf("pending: %+v, want %q", s.last.Pending, c.reason)
		}
	}
}

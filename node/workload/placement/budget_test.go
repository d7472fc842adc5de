//go:build !race

package placement_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/node/workload/split"
	"piccolo.io/piccolo/scripts/budget"
)

func within(t *testing.T, what string, got, limit int) {
	t.Helper()
	t.Logf("%s: %d of %d", what, got, limit)
	if got <= 0 || got > limit {
		t.Errorf("%s: got %d, want 1 to %d: see scripts/budget/budget.go", what, got, limit)
	}
}

func TestScheduleStaysWithinItsBudget(t *testing.T) {
	for instances, limit := range map[int]int{100: budget.ScheduleAllocations100, 1000: budget.ScheduleAllocations1000} {
		s := big(10, instances)
		s.turns(8)
		in := s.situation()
		within(t, fmt.Sprintf("allocations for %d instances", instances), int(testing.AllocsPerRun(3, func() { in.Schedule() })), limit)
	}
}

// planBytes returns the size of the plans of ten nodes with so many apps, as JSON and as they are sent.
func planBytes(t *testing.T, count int) (plain, sent int) {
	t.Helper()
	s := big(10, 0)
	var apps []workload.App
	for i := range count {
		a := app(fmt.Sprintf("app%03d", i), service("web", "localhost/worker:1", 2, func(s *workload.Service) {
			s.Spec.Networks = []workload.NetworkUse{{Name: "default", Cluster: true}}
		}))
		a.Networks = map[string]workload.Network{"default": {}}
		s.deploy(a)
		apps = append(apps, a)
	}
	plans := s.situation().Schedule().Plans
	var ids []string
	var nodes []addressing.Node
	for _, b := range s.situation().Boards {
		key := sha256.Sum256([]byte(b.Node.ID))
		ids, nodes = append(ids, b.Node.ID), append(nodes, addressing.Node{ID: b.Node.ID, Key: key[:]})
	}
	networks, services := addressing.Keys(apps)
	numbers, err := addressing.Record{}.Update(ids, networks, services)
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range ids {
		numbers.Number(plans[id], nil)
	}
	network := numbers.Network(nodes, apps, plans)
	for _, id := range ids {
		p := workload.Plan{Node: id, Instances: plans[id], Network: network.Of(id)}
		rest, compressed := split.Compress(p)
		whole, _ := json.Marshal(p)
		head, _ := json.Marshal(rest)
		plain, sent = plain+len(whole), sent+len(head)+len(compressed)
	}
	return plain, sent
}

func TestPlanStaysWithinItsBudget(t *testing.T) {
	const more = 10 // one for each node
	for _, apps := range []int{25, 250} {
		plain, sent := planBytes(t, apps)
		plainAfter, sentAfter := planBytes(t, apps+more)
		t.Logf("%d apps: %d bytes, %d as sent", apps, plain, sent)
		within(t, fmt.Sprintf("bytes for one more than %d apps", apps), (plainAfter-plain)/more, budget.PlanBytesPerApp)
		within(t, fmt.Sprintf("bytes sent for one more than %d apps", apps), (sentAfter-sent)/more, budget.SentBytesPerApp)
	}
}

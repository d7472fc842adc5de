package alerting

import (
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestRulesSeeSecretAgeAndLackOfCapacity(t *testing.T) {
	now := time.Now()
	old := now.Add(-400 * 24 * time.Hour)
	f := FactsOf(nil, nil, []workload.InstanceStatus{
		{App: "shop", Service: "api", Slot: "1", Reason: "insufficient memory (1 MB of 512 MB free, 64 MB requested)"},
		{App: "shop", Service: "api", Slot: "2", Reason: "no node matches the constraints"},
	}, nil)
	f.Secrets = SecretsOf([]workload.File{
		{Name: "token", CreatedAt: old}, {Name: "new", CreatedAt: now}, {Name: "shop_replaced", App: "shop", CreatedAt: old},
	}, now)
	e, err := NewEvaluator([]Rule{
		{Name: "old", When: "any(secrets, .age > 365)", For: new(topology.Duration)},
		{Name: "full", When: "any(instances, .no_room)", For: new(topology.Duration)},
	})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, a := range e.Evaluate(f, nil, now) {
		got = append(got, a.Message)
	}
	if want := []string{"secret token: old (age 400)", "shop/api-1: full"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

package addressing_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/topology"
)

func TestNumbersAreUniqueAndStable(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var r addressing.Record
		names := rapid.SliceOfNDistinct(rapid.IntRange(0, 80), 0, topology.MaxAppNetwork, rapid.ID[int])
		for range rapid.IntRange(1, 6).Draw(t, "steps") {
			var keys []string
			for _, n := range names.Draw(t, "names") {
				keys = append(keys, fmt.Sprint("app", n))
			}
			next, err := r.Update(nil, keys, keys)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range []struct {
				before, after map[string]int
				first, last   int
			}{{r.Networks, next.Networks, 1, topology.MaxAppNetwork}, {r.Services, next.Services, topology.FirstService, topology.MaxService}} {
				if len(m.after) != len(keys) || len(slices.Compact(slices.Sorted(maps.Values(m.after)))) != len(keys) {
					t.Fatalf("%d keys have %v", len(keys), m.after)
				}
				for key, n := range m.after {
					if was, ok := m.before[key]; n < m.first || n > m.last || ok && was != n {
						t.Fatalf("%s had %d, and has %d", key, was, n)
					}
				}
			}
			r = next
		}
	})
}

func TestUpdateFailsWhenSlotsRunOut(t *testing.T) {
	var nodes []string
	for i := range topology.MaxSlot + 1 {
		nodes = append(nodes, fmt.Sprintf("n-%02d", i))
	}
	r, err := addressing.Record{}.Update(nodes, nil, nil)
	if !errors.Is(err, addressing.ErrFull) || !strings.Contains(err.Error(), "n-31") || len(r.Slots) != topology.MaxSlot {
		t.Errorf("error = %v, slots = %v; want ErrFull for n-31, and all slots assigned", err, r.Slots)
	}
}

func TestReleasedNumberIsNotReusedNext(t *testing.T) {
	r, _ := addressing.Record{}.Update(nil, nil, []string{"a/x", "a/y"})
	r, _ = r.Update(nil, nil, []string{"a/x", "b/y"})
	if r.Services["b/y"] != topology.FirstService+2 {
		t.Errorf("service numbers = %v, want the third number for b/y", r.Services)
	}
}

func TestNodesKeepTheirSlotsAfterARestore(t *testing.T) {
	restored := addressing.Record{Slots: map[string]int{"n-b": 2}}
	r, err := restored.Known(map[string]int{"n-a": 0, "n-b": 7, "n-c": 5, "n-d": 5, "n-e": 2, "n-f": topology.MaxSlot + 1}).
		Update([]string{"n-a", "n-b", "n-c", "n-d", "n-e", "n-f"}, nil, nil)
	if err != nil || len(restored.Slots) != 1 || r.Slots["n-b"] != 2 || r.Slots["n-c"] != 5 {
		t.Errorf("error = %v, slots = %v; want 2 for n-b, 5 for n-c, and the restored record unchanged", err, r.Slots)
	}
	if taken := slices.Compact(slices.Sorted(maps.Values(r.Slots))); len(taken) != 6 || taken[5] > topology.MaxSlot {
		t.Errorf("slots = %v, want six distinct ones up to MaxSlot", r.Slots)
	}
}

// While its last instances are in a plan, their numbers are not reassigned and their network keeps its name.
func TestRemovedAppKeepsNumbers(t *testing.T) {
	db := workload.Instance{
		ID: "shop-db-1", App: "shop", Service: "db", Host: 2, Spec: workload.ContainerSpec{Networks: []workload.NetworkUse{{Name: "default", Cluster: true}}},
		Networks: map[string]workload.Network{"default": {}},
	}
	have := addressing.Record{Slots: map[string]int{"n-1": 1}, Networks: map[string]int{"shop/default": 3}, Services: map[string]int{"shop/db": 70}}
	plans := map[string][]workload.Instance{"n-1": {db}}
	networks, services := addressing.Planned(plans)
	next, err := have.Update([]string{"n-1"}, append(networks, "farm/default"), append(services, "farm/web"))
	if err != nil || next.Networks["shop/default"] != 3 || next.Networks["farm/default"] == 3 || next.Services["shop/db"] != 70 {
		t.Fatalf("Update() = %+v, %v; want shop alone to keep network 3 and service 70", next, err)
	}
	next.Number(plans["n-1"], plans["n-1"])
	want := []workload.AppNetwork{{Number: 3, App: "shop", Name: "default"}}
	if got := next.Network([]addressing.Node{{ID: "n-1"}}, nil, plans).Networks; !slices.Equal(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}

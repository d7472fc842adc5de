package address

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// The cases of a cluster of three boards whose plan has the address on board 2.
func TestFirstReachableNodeHoldsTheAddress(t *testing.T) {
	t.Parallel()
	plan := []int{2, 1, 3}
	for _, x := range []struct {
		name    string
		nodes   []int
		self    int
		hears   []int
		offLAN  bool
		has     bool
		answer  Answer
		offered bool
		want    Step
	}{
		{name: "the address is new", nodes: plan, self: 2, hears: []int{1, 3}, want: Probe},
		{name: "no host answers for it", nodes: plan, self: 2, hears: []int{1, 3}, answer: Free, want: Assign},
		{name: "it is held, and all live", nodes: plan, self: 2, hears: []int{1, 3}, has: true, want: Renew},
		{name: "another one holds it", nodes: plan, self: 1, hears: []int{2, 3}, want: Nothing},
		{name: "the address is removed", self: 2, hears: []int{1, 3}, has: true, want: Release},

		{name: "the holder's power is cut: next in the plan", nodes: plan, self: 1, hears: []int{3}, answer: Free, want: Assign},
		{name: "the holder's power is cut: not the next", nodes: plan, self: 3, hears: []int{1}, answer: Free, want: Nothing},
		{name: "the holder's daemon is gone, its kernel still serves", nodes: plan, self: 1, hears: []int{3}, answer: Taken, want: Wait},
		{name: "the holder's daemon starts again in time", nodes: plan, self: 2, has: true, want: Renew},

		{name: "the holder's cable is out", nodes: plan, self: 2, offLAN: true, has: true, want: Release},
		{name: "the cable is back, another one holds it by now", nodes: plan, self: 2, answer: Taken, want: Wait},
		{name: "all have heard of the new holder", nodes: []int{1, 2, 3}, self: 2, hears: []int{1, 3}, answer: Taken, want: Nothing},

		{name: "cut from all others: it serves its part of the LAN", nodes: plan, self: 2, has: true, want: Renew},
		{name: "so does the other part", nodes: plan, self: 1, hears: []int{3}, answer: Free, want: Assign},
		{name: "the parts are one again: one of two lets go", nodes: plan, self: 1, hears: []int{2, 3}, has: true, want: Release},
		{name: "the other goes on", nodes: plan, self: 2, hears: []int{1, 3}, has: true, want: Renew},

		{name: "the holder offers it and still answers", nodes: plan, self: 1, hears: []int{2, 3}, answer: Taken, offered: true, want: Assign},
		{name: "the former holder is back before the plan changes", nodes: plan, self: 1, hears: []int{2, 3}, has: true, offered: true, want: Renew},
		{name: "offered, but the cable is out", nodes: plan, self: 1, offLAN: true, offered: true, want: Nothing},
		{name: "offered, then removed", self: 1, has: true, offered: true, want: Release},

		{name: "the last board of all", nodes: plan, self: 3, answer: Free, want: Assign},
		{name: "a board on another LAN", nodes: []int{2, 1}, self: 3, answer: Free, want: Nothing},
	} {
		got := Decide(Facts{
			Nodes: x.nodes, Self: x.self, OnLAN: !x.offLAN, Has: x.has, Answer: x.answer, Offered: x.offered,
			Hears: func(slot int) bool { return slices.Contains(x.hears, slot) },
		})
		if got != x.want {
			t.Errorf("%s: %s, want %s", x.name, got, x.want)
		}
	}
}

func TestSuccessorIsNextLiveNodeThatCanServe(t *testing.T) {
	t.Parallel()
	website := []workload.NetworkService{{Web: &workload.Web{Host: "shop.local"}}}
	for _, x := range []struct {
		name     string
		services []workload.NetworkService
		serving  int
		lost     string
		want     string
	}{
		{name: "the next in the plan", services: website, want: "three"},
		{name: "the next that lives", services: website, lost: "three", want: "one"},
		{name: "published ports need no daemon"},
		{name: "the followed service runs only here", services: website, serving: 1},
		{name: "the followed service runs on another board too", services: website, serving: 2, want: "three"},
	} {
		plan := workload.ClusterNetwork{Slot: 2, Services: x.services, Nodes: []workload.NetworkNode{{ID: "one", Slot: 1}, {ID: "two", Slot: 2}, {ID: "three", Slot: 3}}}
		got := successor(plan, workload.SharedAddress{Nodes: []int{2, 3, 1}, Serving: x.serving}, func(id string) bool { return id != x.lost })
		if got != x.want {
			t.Errorf("%s: %q, want %q", x.name, got, x.want)
		}
	}
}

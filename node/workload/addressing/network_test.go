package addressing_test

import (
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

func use(names ...string) (out []workload.NetworkUse) {
	for _, n := range names {
		out = append(out, workload.NetworkUse{Name: n, Cluster: true})
	}
	return out
}

func shop() workload.App {
	return workload.App{
		Name: "shop", Networks: map[string]workload.Network{"default": {}, "back": {Internal: true}, "proxy": {Name: "proxy", External: true}},
		Services: []workload.Service{
			{Name: "db", Spec: workload.ContainerSpec{Networks: use("back")}},
			{Name: "web", Spec: workload.ContainerSpec{Networks: use("back", "default", "proxy"), Ports: []workload.PublishedPort{{HostPort: 80, ContainerPort: 8080, Protocol: "tcp"}, {ContainerPort: 9, Protocol: "tcp"}}}},
			{Name: "metrics", Spec: workload.ContainerSpec{NetworkMode: "service:web"}},
			{Name: "board", Spec: workload.ContainerSpec{NetworkMode: "host"}},
			{Name: "old", Spec: workload.ContainerSpec{Networks: []workload.NetworkUse{{Name: "default"}}}},
		},
	}
}

func instance(a workload.App, service string, slot int) workload.Instance {
	i := a.Instance(a.Services[slices.IndexFunc(a.Services, func(s workload.Service) bool { return s.Name == service })])
	i.ID = fmt.Sprintf("%s-%s-%d", a.Name, service, slot)
	return i
}

func TestNetworkListsNodesNetworksAndServices(t *testing.T) {
	a := shop()
	networks, services := addressing.Keys([]workload.App{a})
	if got := strings.Join(networks, " ") + ", " + strings.Join(services, " "); got != "proxy shop/back shop/default, shop/board shop/db shop/metrics shop/web" {
		t.Errorf("networks and services = %q, want proxy and those of shop, sorted", got)
	}
	r, err := addressing.Record{Range: topology.NetworkRanges()[0]}.Update([]string{"n-1", "n-2"}, networks, services)
	if err != nil {
		t.Fatal(err)
	}
	plans := map[string][]workload.Instance{
		"n-1": {instance(a, "web", 1), instance(a, "metrics", 1), instance(a, "old", 1)},
		"n-2": {instance(a, "db", 1), instance(a, "board", 1), instance(a, "web", 2)},
	}
	for _, plan := range plans {
		if full := r.Number(plan, nil); len(full) > 0 {
			t.Errorf("Number left out %v, want a number for every instance", full)
		}
	}
	n := r.Network([]addressing.Node{{ID: "n-2"}, {ID: "n-1"}, {ID: "n-3"}}, []workload.App{a}, plans)
	var lines []string
	for _, v := range n.Services {
		line := fmt.Sprint(v.Name, " ", len(v.Ports), ":")
		for _, e := range v.Endpoints {
			line += " " + n.Address(e, v.Networks[0].Number).String()
		}
		lines = append(lines, line)
	}
	want := []string{"board 0: 10.210.16.1", "db 0: 10.210.16.66", "metrics 0: 10.210.8.66", "web 1: 10.210.8.66 10.210.16.67"}
	if !slices.Equal(lines, want) {
		t.Errorf("%q, want %q", lines, want)
	}
	if len(n.Nodes) != 2 || len(n.Networks) != 3 || !n.Networks[1].Internal || n.Networks[0].App != "" || n.Networks[0].Name != "proxy" {
		t.Errorf("network = %+v, want 2 nodes and 3 networks: first the shared proxy, then an internal one", n)
	}
}

func TestHostNumbersAreUniqueAndStable(t *testing.T) {
	a := shop()
	networks, services := addressing.Keys([]workload.App{a})
	r, _ := addressing.Record{}.Update([]string{"n"}, networks, services)
	rapid.Check(t, func(t *rapid.T) {
		var before []workload.Instance
		for range rapid.IntRange(1, 5).Draw(t, "plans") {
			var next []workload.Instance
			for _, n := range rapid.SliceOfNDistinct(rapid.IntRange(1, 80), 0, 40, rapid.ID[int]).Draw(t, "slots") {
				i := instance(a, []string{"db", "web", "old"}[n%3], 0)
				i.ID = fmt.Sprint(n)
				next = append(next, i)
			}
			full := r.Number(next, before)
			taken := map[[2]int]string{}
			for _, i := range next {
				was := slices.IndexFunc(before, func(b workload.Instance) bool { return b.ID == i.ID })
				switch {
				case was >= 0 && before[was].Host > 0 && before[was].Host != i.Host:
					t.Fatalf("%s had %d, and has %d", i.ID, before[was].Host, i.Host)
				case (i.Host > 0) != (i.Service != "old" && !slices.Contains(full, i.ID)):
					t.Fatalf("%s of %s has %d, full: %v", i.ID, i.Service, i.Host, full)
				}
				for _, n := range i.Networks {
					at := [2]int{n.Number, i.Host}
					if other, ok := taken[at]; ok && n.Number > 0 && i.Host > 0 {
						t.Fatalf("%s and %s have number %v", other, i.ID, at)
					}
					taken[at] = i.ID
				}
			}
			if len(next) <= topology.LastHost-topology.FirstHost && len(full) > 0 {
				t.Fatalf("%v have no number among %d", full, len(next))
			}
			before = next
		}
	})
}

func TestHostnameAndSoleContainerNameBecomeAliases(t *testing.T) {
	a := workload.App{Name: "tv", Networks: map[string]workload.Network{"default": {}}, Services: []workload.Service{
		{Name: "db", Replicas: 1, Spec: workload.ContainerSpec{Hostname: "store", Networks: use("default")}},
		{Name: "web", Replicas: 2, Spec: workload.ContainerSpec{Hostname: "web", Networks: use("default")}},
	}}
	networks, services := addressing.Keys([]workload.App{a})
	r, _ := addressing.Record{}.Update(nil, networks, services)
	got := r.Network(nil, []workload.App{a}, nil).Services
	if db, web := got[0].Networks[0].Aliases, got[1].Networks[0].Aliases; !slices.Equal(db, []string{"store", "tv-db-1"}) || len(web) > 0 {
		t.Errorf("db has the aliases %q, web %q", db, web)
	}
}

// TestJoinsAnotherApp: APP_NETWORK is that app's network, and its containers keep their addresses.
func TestJoinsAnotherApp(t *testing.T) {
	iot := workload.App{Name: "iot", Networks: map[string]workload.Network{"default": {}}, Services: []workload.Service{{Name: "db", Spec: workload.ContainerSpec{Networks: use("default")}}}}
	r := addressing.Record{Range: topology.NetworkRanges()[0]}
	var plan []workload.Instance
	for _, joins := range []bool{false, true} {
		tool := workload.App{
			Name: "admin", Networks: map[string]workload.Network{"iot": {Name: "iot_default", External: true, OfApp: joins}},
			Services: []workload.Service{{Name: "tool", Spec: workload.ContainerSpec{Networks: use("iot")}}},
		}
		networks, services := addressing.Keys([]workload.App{iot, tool})
		r, _ = r.Update([]string{"n"}, networks, services)
		next := []workload.Instance{instance(tool, "tool", 1), instance(iot, "db", 1)}
		r.Number(next, plan)
		plan = next
		got := r.Network(nil, []workload.App{iot, tool}, nil).Networks
		if joins && (len(got) != 1 || got[0].App != "iot" || got[0].Name != "default" || plan[0].Host != 3 || plan[1].Host != 2) {
			t.Errorf("networks %+v; tool has number %d, db %d", got, plan[0].Host, plan[1].Host)
		}
	}
}

func TestOverflowExtendsTheRangeWithoutRenumbering(t *testing.T) {
	var networks []string
	for n := range 300 {
		networks = append(networks, fmt.Sprint("app", n, "/default"))
	}
	full, err := addressing.Record{}.Update(nil, networks[:topology.MaxAppNetwork], nil)
	if err != nil {
		t.Fatalf("networks within the range: %v", err)
	}
	r, err := full.Update(nil, networks, nil)
	if numbers := slices.Compact(slices.Sorted(maps.Values(r.Networks))); err != nil || len(numbers) != 300 || numbers[299] != 300 {
		t.Fatalf("numbers %v, %v", numbers, err)
	}
	for key, n := range full.Networks {
		if r.Networks[key] != n {
			t.Errorf("%s had %d, and has %d", key, n, r.Networks[key])
		}
	}
	networks[0] = "shop/back"
	if r, _ = r.Update(nil, networks, nil); r.Networks["shop/back"] != full.Networks["app0/default"] {
		t.Errorf("a new network has number %d, although the range has room", r.Networks["shop/back"])
	}

	var before []workload.Instance
	for _, containers := range []int{topology.MaxContainers, 100} {
		var plan []workload.Instance
		for slot := range containers {
			plan = append(plan, instance(shop(), "db", slot))
		}
		if without := r.Number(plan, before); len(without) > 0 {
			t.Errorf("%d of %d containers have no number", len(without), containers)
		}
		for n, i := range before {
			if i.Host > 0 && i.Host != plan[n].Host {
				t.Errorf("%s had %d, and has %d", i.ID, i.Host, plan[n].Host)
			}
		}
		before = plan
	}
}

func TestOutgoingInstanceKeepsItsTraffic(t *testing.T) {
	a := shop()
	networks, services := addressing.Keys([]workload.App{a})
	r, err := addressing.Record{Range: topology.NetworkRanges()[0]}.Update([]string{"n"}, networks, services)
	if err != nil {
		t.Fatal(err)
	}
	var sent workload.ClusterNetwork
	var before []workload.Instance
	for _, step := range []struct {
		name    string
		planned int
		first   workload.InstanceState
		want    string
	}{
		{"deploy", 1, workload.StatePending, "[{shop-db-1 1 2}]"},
		{"update", 2, workload.StateHealthy, "[{shop-db-1 1 2} {shop-db-2 1 3}]"},
		{"download", 2, workload.StateHealthy, "[{shop-db-1 1 2} {shop-db-2 1 3}]"},
		{"second update", 3, workload.StateHealthy, "[{shop-db-1 1 2} {shop-db-3 1 4}]"},
		{"rollback", 1, workload.StateHealthy, "[{shop-db-1 1 2}]"},
		{"third update", 4, workload.StateStopping, "[{shop-db-1 1 2} {shop-db-4 1 3}]"},
		{"handover", 4, workload.StateStopped, "[{shop-db-4 1 3}]"},
	} {
		next := []workload.Instance{instance(a, "db", step.planned)}
		statuses := map[string]workload.InstanceStatus{"shop-db-1": {State: step.first}}
		all, _ := r.NumberWith(next, before, addressing.Outgoing(&sent, before, next, statuses))
		sent = r.Network(nil, []workload.App{a}, map[string][]workload.Instance{"n": all})
		sent.Slot, before = 1, next
		if got := fmt.Sprint(sent.Services[1].Endpoints); got != step.want {
			t.Fatalf("%s: the endpoints are %s, want %s", step.name, got, step.want)
		}
	}
}

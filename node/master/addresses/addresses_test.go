package addresses

import (
	"net/netip"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestHoldersAreOrderedByPreference(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		name    string
		all     []candidate
		want    []int
		serving int
	}{
		{"the holder keeps it", []candidate{{slot: 1}, {slot: 2, rank: 1, holds: true}, {slot: 3, rank: 2}}, []int{2, 1, 3}, 0},
		{"a cable before Wi-Fi", []candidate{{slot: 1, holds: true}, {slot: 2, rank: 1, wired: true}}, []int{2, 1}, 0},
		{"all ports before a cable", []candidate{{slot: 1, holds: true, wired: true}, {slot: 2, rank: 1, open: true}}, []int{2, 1}, 0},
		{"the service before a cable", []candidate{{slot: 1, holds: true, wired: true}, {slot: 2, rank: 1, planned: true}}, []int{2, 1}, 0},
		{"a ready instance first", []candidate{{slot: 1, holds: true, planned: true}, {slot: 2, rank: 1, planned: true, serves: true}}, []int{2, 1}, 1},
	} {
		if got := ordered(workload.ClusterAddress{}, x.all); !slices.Equal(got.Nodes, x.want) || got.Serving != x.serving {
			t.Errorf("%s: %+v, want %v with %d serving", x.name, got, x.want, x.serving)
		}
	}
}

func TestAddressFollowsItsService(t *testing.T) {
	t.Parallel()
	web := workload.Instance{ID: "web", App: "shop", Service: "web"}
	hole := workload.Instance{ID: "hole", App: "dns", Service: "hole", Spec: publishes(53)}
	stopped := hole
	stopped.Stopped = true
	reported := []workload.InstanceStatus{{ID: "web", State: workload.StateBackOff}, {ID: "hole", State: workload.StateRunning}}
	for _, x := range []struct {
		follows         string
		instance        workload.Instance
		planned, serves bool
	}{
		{"shop/web", web, true, false}, {"shop/web", hole, false, false}, {"dns/hole", hole, true, true},
		{"", web, false, false}, {"", hole, true, true}, {"", stopped, false, false},
	} {
		if planned, serves := followed(x.follows, []workload.Instance{x.instance}, reported); planned != x.planned || serves != x.serves {
			t.Errorf("following %q, with %s: planned %t, serves %t", x.follows, x.instance.ID, planned, serves)
		}
	}
}

func TestDNSIsRoutedAtSharedAddresses(t *testing.T) {
	t.Parallel()
	n := workload.ClusterNetwork{
		Services: []workload.NetworkService{{App: "dns", Name: "a"}, {App: "dns", Name: "b"}, {App: "dns", Name: "c"}},
		Addresses: []workload.SharedAddress{
			{Address: netip.MustParseAddr("10.0.0.50"), Serving: 1},
			{Address: netip.MustParseAddr("10.0.0.51"), Serving: 1, Follows: "dns/b"},
			{Address: netip.MustParseAddr("10.0.0.52"), Serving: 1, Follows: "dns/c"},
		},
	}
	RouteDNS(&n, []workload.App{{Name: "dns", Services: []workload.Service{{Name: "a", Spec: publishes(53)}, {Name: "b", Spec: publishes(53)}, {Name: "c", Spec: publishes(80)}}}})
	for i, want := range [][]string{{"10.0.0.50", "10.0.0.52"}, {"10.0.0.50", "10.0.0.51", "10.0.0.52"}, nil} {
		var got []string
		for _, p := range n.Services[i].DNS {
			got = append(got, p.HostIP)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s answers at %q, want %q", n.Services[i].Name, got, want)
		}
	}
	if n.Addresses[0].Serving != 0 || n.Addresses[1].Serving != 1 {
		t.Errorf("addresses = %+v, want 0 serving nodes for the first and 1 for the second", n.Addresses)
	}
}

func publishes(port int) workload.ContainerSpec {
	return workload.ContainerSpec{Ports: []workload.PublishedPort{{HostPort: port, ContainerPort: 80, Protocol: "tcp"}}}
}

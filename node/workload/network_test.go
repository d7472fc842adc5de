package workload

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/topology"
)

// A node runs its instances in its own subnet of each network, at the addresses that the masters chose.
func TestOnNodeAssignsSubnetsAndAddresses(t *testing.T) {
	t.Parallel()
	own := func(host int) Instance {
		return Instance{ID: "shop-web-1", App: "shop", Service: "web", Host: host, Networks: map[string]Network{"default": {Number: 3}, "lan": {Name: "lan"}}, Spec: ContainerSpec{
			Networks: []NetworkUse{{Name: "default", Cluster: true}, {Name: "lan"}}, Ports: []PublishedPort{{HostPort: 80, ContainerPort: 8080, Protocol: "tcp"}, {HostPort: 81, ContainerPort: 81, Protocol: "tcp", OwnNode: true}},
		}}
	}
	n := &ClusterNetwork{
		Range: topology.NetworkRanges()[0], Slot: 2, Networks: []AppNetwork{{Number: 3, App: "shop", Name: "default"}},
		Services: []NetworkService{
			{App: "shop", Name: "db", Number: 16, Networks: []ServiceNetwork{{Number: 3, Aliases: []string{"database"}}}},
			{App: "shop", Name: "web", Number: 17, Networks: []ServiceNetwork{{Number: 3}}},
		},
	}
	got := Plan{Network: n, Instances: []Instance{own(2)}}.OnNode()[0]
	if use := got.Spec.Networks[0]; use.IPv4Address != "10.210.16.98" || use.MACAddress != "02:00:0a:d2:10:62" {
		// The MAC address follows from the IP address, because peers have cached that of the previous container.
		t.Errorf("cluster network = %+v, want 10.210.16.98 and 02:00:0a:d2:10:62", use)
	}
	if use := got.Spec.Networks[1]; use.IPv4Address+use.MACAddress != "" {
		t.Errorf("node-local network = %+v, want no fixed address", use)
	}
	if network := got.Networks["default"]; network.Name != "piccolo-shop-default-3" || !slices.Equal(network.Subnets, []string{"10.210.16.96/27"}) {
		t.Errorf("network = %+v, want piccolo-shop-default-3 with 10.210.16.96/27", network)
	}
	if len(got.Spec.Ports) != 1 || got.Spec.Ports[0].HostPort != 81 {
		t.Errorf("Podman publishes %v, want only port 81", got.Spec.Ports)
	}
	if want := []string{"web.shop:10.210.0.17", "db.shop:10.210.0.16", "web:10.210.16.98", "db:10.210.0.16", "database:10.210.0.16"}; !slices.Equal(got.Spec.ExtraHosts, want) {
		t.Errorf("extra hosts = %v, want %v", got.Spec.ExtraHosts, want)
	}
	late := Plan{Network: n, Instances: []Instance{own(31)}}.OnNode()[0]
	if use := late.Spec.Networks[0]; use.IPv4Address != "244.8.3.31" || use.Name == "default" || late.Networks[use.Name].Name != "piccolo-shop-default-3-overflow" || late.Networks[use.Name].Subnets[0] != "244.8.3.0/24" {
		t.Errorf("the 30th container is at %+v on %+v, want 244.8.3.31 on the overflow network", use, late.Networks[use.Name])
	}
	internal := own(2)
	internal.Networks["default"] = Network{Number: 3, Internal: true}
	if got := (Plan{Network: n, Instances: []Instance{internal}}).OnNode()[0]; got.Spec.Networks[0].Name != "lan" {
		t.Errorf("the default route is on %s, which is internal", got.Spec.Networks[0].Name)
	}
	if got := (Plan{Instances: []Instance{own(0)}}).OnNode()[0]; len(got.Spec.Ports) != 2 {
		t.Errorf("without a cluster network, Podman publishes %v, want both ports", got.Spec.Ports)
	}
}

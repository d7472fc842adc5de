package workload

import "testing"

func TestOfferingKeepsOnlyListedPorts(t *testing.T) {
	all := &ClusterNetwork{Services: []NetworkService{{Web: &Web{}, DNS: []PublishedPort{{HostPort: 53}}, Ports: []PublishedPort{{HostPort: 5432}, {HostPort: 1883}}}}}
	if v := all.Offering("80,443,1883").Services[0]; v.Web == nil || v.DNS != nil || len(v.Ports) != 1 || v.Ports[0].HostPort != 1883 {
		t.Errorf("service with 80, 443 and 1883 offered = %+v, want only the website and port 1883", v)
	}
	if v := all.Offering("443").Services[0]; v.Web != nil || len(v.Ports) > 0 {
		t.Errorf("service with 443 offered = %+v, want no website or ports", v)
	}
	if v := all.Offering("").Services[0]; v.Web == nil || len(v.Ports) != 2 || v.Ports[0].HostPort != 5432 {
		t.Errorf("service without a list = %+v, want the website and both ports", v)
	}
}

func TestUnofferedFindsUnlistedNodePorts(t *testing.T) {
	for p, want := range map[PublishedPort]bool{
		{HostPort: 53, OwnNode: true}: true, {ContainerPort: 80}: true,
		{HostPort: 80, OwnNode: true}: false, {HostPort: 5432}: false, {HostIP: "127.0.0.1", HostPort: 5432, OwnNode: true}: false,
	} {
		spec := ContainerSpec{Networks: []NetworkUse{{Cluster: true}}, Ports: []PublishedPort{p}}
		if _, got := spec.Unoffered("80"); got != want {
			t.Errorf("%+v: %t, want %t", p, got, want)
		}
	}
}

package api

import (
	"context"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// networked is a cluster of two nodes, of which the second is lost.
type networked struct{ Knowledge }

func (networked) Nodes() []topology.Node {
	return []topology.Node{{ID: "n-1", Name: "one", Status: topology.StatusReady}, {ID: "n-2", Name: "two", Status: topology.StatusNotReady, Reasons: topology.Reasons{topology.ReasonUnreachable}}}
}

func (networked) Instances(string) []workload.InstanceStatus {
	return []workload.InstanceStatus{
		{Node: "n-1", ID: "good", State: workload.StateHealthy},
		{Node: "n-2", ID: "good", State: workload.StateLost}, // replaced by the one above
		{Node: "n-1", ID: "ended", State: workload.StateBackOff, Reason: "it ended with exit code 3"},
		{Node: "n-1", ID: "deaf", State: workload.StateRunning},
		{Node: "n-2", ID: "far", State: workload.StateLost},
	}
}

func (networked) Network() (workload.ClusterNetwork, func(workload.Endpoint) bool) {
	return workload.ClusterNetwork{
		Range: topology.NetworkRange{Prefix: netip.MustParsePrefix("10.210.0.0/16")}, Slot: 1,
		Nodes:     []workload.NetworkNode{{ID: "n-1", Slot: 1}, {ID: "n-2", Slot: 2}},
		Addresses: []workload.SharedAddress{{Address: netip.MustParseAddr("192.168.1.50"), Nodes: []int{1, 2}}},
		Networks:  []workload.AppNetwork{{Number: 1, App: "shop", Name: "default"}, {Number: 2, Name: "proxy", Internal: true}},
		Services: []workload.NetworkService{{
			App: "shop", Name: "web", Number: 16, Networks: []workload.ServiceNetwork{{Number: 1}, {Number: 2, Aliases: []string{"www"}}},
			Endpoints: []workload.Endpoint{{Instance: "good", Slot: 1, Host: 2}, {Instance: "ended", Slot: 1, Host: 3}, {Instance: "deaf", Slot: 1}, {Instance: "far", Slot: 2, Host: 2}},
		}},
	}, func(e workload.Endpoint) bool { return e.Instance != "deaf" }
}

func (networked) Links(context.Context) ([]NetworkLink, error) { return nil, nil }

func (networked) Hears(id string) bool { return id == "n-2" }

// TestNetworkExplainsUnavailableEndpoints: each endpoint answers, or says why it does not.
func TestNetworkExplainsUnavailableEndpoints(t *testing.T) {
	s := &Service{Options: Options{Knowledge: networked{}, Networking: networked{}}}
	got, err := s.getNetwork(t.Context(), auth.Local("n-1", topology.RoleMaster), op.None{})
	if err != nil {
		t.Fatal(err)
	}
	want := Network{
		Range:    "10.210.0.0/16",
		Networks: []AppNetwork{{Name: "proxy", Apps: []string{"shop"}, Internal: true}, {Name: "shop_default", Apps: []string{"shop"}}},
		Services: []NetworkService{{
			App: "shop", Service: "web", Address: "10.210.0.16", Ports: []workload.PublishedPort{},
			Networks: []ServiceNames{{"shop_default", []string{"web", "web.shop"}}, {"proxy", []string{"web", "web.shop", "www"}}},
			Endpoints: []ServiceEndpoint{
				{Instance: "good", NodeName: "one", Address: "10.210.8.34", Answers: true},
				{Instance: "ended", NodeName: "one", Address: "10.210.8.35", Reason: "BackOff: it ended with exit code 3"},
				{Instance: "deaf", NodeName: "one", Address: "10.210.8.1", Reason: "container is not running or is paused"},
				{Instance: "far", NodeName: "two", Address: "10.210.16.34", Reason: "node lost"},
			},
		}},
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// TestAddressHolderWithoutAMaster: the address is with the first one that this node
// can reach, whatever the last plan says of them.
func TestAddressHolderWithoutAMaster(t *testing.T) {
	s := &Service{Options: Options{Knowledge: networked{}, Networking: networked{}}}
	got, err := s.listAddresses(t.Context(), auth.Local("n-1", topology.RoleSub), op.None{})
	if err != nil {
		t.Fatal(err)
	}
	want := []workload.ClusterAddress{{Address: netip.MustParseAddr("192.168.1.50"), Holder: "two", Nodes: []string{"one", "two"}}}
	if d := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); d != "" {
		t.Error(d)
	}
}

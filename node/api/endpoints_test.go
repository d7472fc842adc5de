package api

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// board knows one node and its containers.
type board struct{ Knowledge }

func (board) Nodes() []topology.Node {
	return []topology.Node{{ID: "n-1", Name: "one", IP: "10.0.0.1"}, {ID: "n-2", Name: "two", IP: "10.0.0.2"}}
}

// second is the other node, which answers.
type second struct{ Self }

func (second) Status() SelfStatus { return SelfStatus{ID: "n-2"} }

func (board) Containers(string) []workload.Container {
	return []workload.Container{{Node: "n-1", Name: "shop-web-1", Ports: []workload.Port{{HostPort: 41000, ContainerPort: 90, Protocol: "tcp"}}}}
}

func publishes(name string, ports ...workload.PublishedPort) workload.App {
	return workload.App{Name: name, Services: []workload.Service{{Name: "web", Replicas: 1, Spec: workload.ContainerSpec{Ports: ports}}}}
}

// TestEndpointsUseNodeAddressAndChosenPort: what runs can be opened at the address of its node, and at the port that
// Podman has chosen.
func TestEndpointsUseNodeAddressAndChosenPort(t *testing.T) {
	port := func(ip string, host, container int, protocol string) workload.PublishedPort {
		return workload.PublishedPort{HostIP: ip, HostPort: host, ContainerPort: container, Protocol: protocol}
	}
	app := publishes("shop", port("", 80, 8080, "tcp"), port("0.0.0.0", 443, 443, "tcp"), port("127.0.0.1", 81, 80, "tcp"), port("", 1883, 1883, "tcp"), port("", 53, 53, "udp"), port("", 0, 90, "tcp"))
	instance := workload.InstanceStatus{ID: "shop-web-1", Service: "web", Slot: "1", Node: "n-1", NodeName: "one", State: workload.StateHealthy}
	scaledDown := instance
	scaledDown.ID, scaledDown.Slot = "shop-web-2", "2"
	pending := workload.InstanceStatus{ID: "shop-web-2", Service: "web", State: workload.StatePending}
	s := &Service{Options: Options{Knowledge: board{}, Self: second{}}}
	var got []string
	for _, e := range s.endpoints(app, []workload.InstanceStatus{instance, scaledDown, pending}) {
		if e.Service != "web" || e.NodeName != "one" {
			t.Errorf("endpoint = %+v, want service web on node one", e)
		}
		got = append(got, e.URL)
	}
	want := []string{"http://10.0.0.1:80", "https://10.0.0.1:443", "http://127.0.0.1:81", "tcp://10.0.0.1:1883", "udp://10.0.0.1:53", "http://10.0.0.1:41000"}
	if !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	app.Services[0].Spec.Networks = []workload.NetworkUse{{Name: "default", Cluster: true}}
	app.Services[0].Spec.Ports = []workload.PublishedPort{port("", 80, 8080, "tcp"), {HostPort: 81, ContainerPort: 80, OwnNode: true}}
	third := instance
	third.ID, third.Slot, app.Services[0].Replicas = "shop-web-3", "3", 3
	got = nil
	for _, e := range s.endpoints(app, []workload.InstanceStatus{instance, third}) {
		got = append(got, e.URL+" "+e.NodeName)
	}
	if want := []string{"http://10.0.0.2:80 ", "http://10.0.0.1:81 one", "http://10.0.0.1:81 one"}; !slices.Equal(got, want) {
		t.Errorf("on the cluster's network: %q, want %q", got, want)
	}
}

// withAddresses is a cluster with two addresses, both on node one, and a website with a trusted certificate.
type withAddresses struct {
	addressBook
	Networking
}

// addressBook embeds Addresses under another name than that of its method.
type addressBook = Addresses

func (withAddresses) Addresses() []workload.ClusterAddress {
	return []workload.ClusterAddress{
		{Address: netip.MustParseAddr("10.0.0.50"), Holder: "one", Follows: "blog/web"},
		{Address: netip.MustParseAddr("10.0.0.51"), Holder: "one"},
	}
}

func (withAddresses) Network() (workload.ClusterNetwork, func(workload.Endpoint) bool) {
	return workload.ClusterNetwork{Services: []workload.NetworkService{{Web: &workload.Web{Host: "shop.example.org", Trusted: true}}}}, nil
}

func (board) Alerts() []workload.Alert { return nil }

// TestEndpointsAtClusterAddress: users are shown the address that outlives a board, and websites with https.
func TestEndpointsAtClusterAddress(t *testing.T) {
	s := &Service{Options: Options{Knowledge: board{}, Self: second{}, Addresses: withAddresses{}, Networking: withAddresses{}}}
	running := []workload.InstanceStatus{{Service: "web", Slot: "1", Node: "n-1", NodeName: "one", State: workload.StateHealthy}}
	for name, want := range map[string][]string{
		"shop": {"https://shop.example.org", "http://10.0.0.51:8000", "http://10.0.0.1:81", "udp://10.0.0.51:53"},
		"blog": {"https://blog.example.org", "http://10.0.0.50:8000", "http://10.0.0.50:81", "udp://10.0.0.50:53"},
	} {
		app := publishes(name, workload.PublishedPort{HostPort: 8000}, workload.PublishedPort{HostPort: 81, OwnNode: true}, workload.PublishedPort{HostPort: 53, Protocol: "udp", OwnNode: true})
		app.Services[0].Spec.Networks, app.Services[0].Web = []workload.NetworkUse{{Cluster: true}}, &workload.Web{Host: name + ".example.org"}
		all := append(s.hosts(app, running), s.endpoints(app, running)...)
		var got []string
		for _, e := range all {
			got = append(got, e.URL)
		}
		if !slices.Equal(got, want) || (all[0].Hint == "") != (name == "shop") {
			t.Errorf("%s: %q, want %q; hint %q", name, got, want, all[0].Hint)
		}
	}
}

// rolledBack is an app whose revision 2, which asks for a password, has been rolled back.
type rolledBack struct{ appList }

func website(revision int, access workload.WebAccess) workload.App {
	return workload.App{Name: "shop", Revision: revision, Services: []workload.Service{{Name: "web", Replicas: 1, Web: &workload.Web{Host: "shop.test", Access: access}}}}
}

func (rolledBack) Running(string) (workload.App, error) { return website(1, workload.WebAccess{}), nil }

// runningWeb is a board that runs the service web.
type runningWeb struct{ board }

func (runningWeb) Instances(string) []workload.InstanceStatus {
	return []workload.InstanceStatus{{App: "shop", Service: "web", Slot: "1", Node: "n-1", State: workload.StateHealthy}}
}

func TestEndpointsOfTheRunningRevision(t *testing.T) {
	failed := wantedApps{apps: map[string]workload.App{"shop": website(2, workload.WebAccess{BasicAuth: "users"})}}
	s := &Service{Options: Options{AppRecords: failed, AppStatus: rolledBack{}, Knowledge: runningWeb{}, Self: second{}, Networking: withAddresses{}}}
	d, err := s.getApp(t.Context(), auth.Holder("ann", auth.Rights{Role: auth.RoleAdmin}), "shop")
	if err != nil || len(d.Endpoints) != 1 || !strings.Contains(d.Endpoints[0].Hint, "http://shop.test works too") {
		t.Errorf("got %+v, %v", d.Endpoints, err)
	}
}

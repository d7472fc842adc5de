package api

import (
	"net/netip"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// cloudy is a board at home and a node with a public address, which answers.
type cloudy struct {
	board
	cloud topology.Node
}

func (c cloudy) Nodes() []topology.Node {
	cloud := c.cloud
	cloud.ID, cloud.Name, cloud.IP = "n-2", "cloud", "203.0.113.5"
	cloud.PublicAddresses = []netip.Addr{cloud.PublicIP()}
	return []topology.Node{{ID: "n-1", Name: "one", IP: "10.0.0.1", Format: topology.Format}, cloud}
}

// homeApp has a database, a DNS server on the board at home, and two websites.
func homeApp() (workload.App, []workload.InstanceStatus) {
	service := func(name string, web *workload.Web, ports ...workload.PublishedPort) workload.Service {
		spec := workload.ContainerSpec{Ports: ports, Networks: []workload.NetworkUse{{Cluster: true}}}
		return workload.Service{Name: name, Replicas: 1, Spec: spec, Web: web}
	}
	app := workload.App{Name: "home", Services: []workload.Service{
		service("db", nil, workload.PublishedPort{HostPort: 5432, ContainerPort: 5432}),
		service("dns", nil, workload.PublishedPort{HostPort: 53, ContainerPort: 53, OwnNode: true}),
		service("nas", &workload.Web{Host: "nas.local"}),
		service("shop", &workload.Web{Host: "shop.example.org"}),
	}}
	var instances []workload.InstanceStatus
	for _, v := range app.Services {
		instances = append(instances, workload.InstanceStatus{
			App: "home", Service: v.Name, Slot: "1", Node: "n-1", NodeName: "one", State: workload.StateHealthy,
		})
	}
	return app, instances
}

func TestStatusNamesWhatPublicAddressesExpose(t *testing.T) {
	const open = "Open on the public address of cloud (203.0.113.5): "
	const limit = ", with a list such as 80,443, or none."
	app, instances := homeApp()
	for name, c := range map[string]struct {
		cloud topology.Node
		want  []string
	}{
		"new node": {cloud: topology.Node{Format: topology.Format, PublicPorts: topology.Unlisted}},
		"listed":   {topology.Node{Format: topology.Format, PublicPorts: "53,80,443"}, []string{open + "shop.example.org."}},
		"old list": {topology.Node{Format: topology.Format, Ports: "5432"}, []string{open + "home/db (port 5432)."}},
		"upgraded": {topology.Node{Format: topology.Format}, []string{
			open + "home/db (port 5432), shop.example.org. To limit that, run `piccolo node set cloud --public-ports LIST`" + limit,
		}},
		"older release": {topology.Node{Format: 5, PublicPorts: topology.Unlisted}, []string{
			open + "home/db (port 5432), nas.local, shop.example.org. To limit that, run `piccolo node set cloud --ports LIST`" + limit,
		}},
	} {
		got := describeExposure(publicNodes(cloudy{cloud: c.cloud}.Nodes()), []workload.App{app}, instances)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEndpointsNameTheCommandThatOpensThem(t *testing.T) {
	const closed = "closed on the public address of cloud; to open it to the internet, run `piccolo node set cloud --public-ports "
	app, instances := homeApp()
	describe := func(public topology.PortList) (lines []string) {
		known := cloudy{cloud: topology.Node{Format: topology.Format, PublicPorts: public}}
		s := &Service{Options: Options{Knowledge: known, Self: second{}}}
		for _, e := range append(s.endpoints(app, instances), s.hosts(app, instances)...) {
			lines = append(lines, e.URL+" "+e.Hint)
		}
		return lines
	}
	want := []string{
		"tcp://10.0.0.1:5432 " + closed + "+5432`",
		"tcp://10.0.0.1:53 ",
		"https://nas.local this private name is not served on public addresses",
		"https://shop.example.org " + closed + "+80,443`",
	}
	if got := describe(topology.Unlisted); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	want[0], want[3] = "tcp://203.0.113.5:5432 ", "https://shop.example.org "
	if got := describe("80,443,5432"); !slices.Equal(got, want) {
		t.Errorf("with listed ports: got %q, want %q", got, want)
	}
}

func TestEndpointSaysWhichRestrictionItBypasses(t *testing.T) {
	both := &workload.Web{Host: "shop.test", Path: "/admin", Access: workload.WebAccess{Port: 80, BasicAuth: "users", AllowFrom: "10.0.0.2"}}
	password := &workload.Web{Host: "wiki.test", Access: workload.WebAccess{Port: 80, BasicAuth: "users"}}
	app := workload.App{Services: []workload.Service{
		{Name: "admin", Web: both},
		{Name: "shop", Web: &workload.Web{Host: "shop.test"}},
		{Name: "vpn"},
		{Name: "wiki", Web: password, Spec: workload.ContainerSpec{NetworkMode: "service:vpn"}},
	}}
	s := &Service{Options: Options{Knowledge: board{}, Self: second{}}}
	for at, want := range []string{
		"this port bypasses the password and allow_from of shop.test/admin", "", "this port bypasses the password of wiki.test",
	} {
		app.Services[at].Replicas = 1
		app.Services[at].Spec.Ports = []workload.PublishedPort{{HostPort: 8443, ContainerPort: 443}, {HostPort: 53, Protocol: "udp"}}
		instance := workload.InstanceStatus{Service: app.Services[at].Name, Slot: "1", Node: "n-1", State: workload.StateHealthy}
		got := s.endpoints(app, []workload.InstanceStatus{instance})
		if len(got) != 2 || got[0].Hint != want || got[1].Hint != "" {
			t.Errorf("got %+v, want the hint %q only for TCP", got, want)
		}
	}
}

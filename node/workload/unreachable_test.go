package workload_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// TestStatusListsUnreachableServices: an app's status lists the services that cannot reach each other because
// they are on different nodes.
func TestStatusListsUnreachableServices(t *testing.T) {
	service := func(name string, beside ...string) workload.Service {
		s := workload.Service{Name: name, Mode: workload.ModeReplicated, Replicas: 1, Placement: workload.Placement{Beside: beside}}
		s.Spec.Networks = []workload.NetworkUse{{Name: "default"}}
		return s
	}
	home := service("home", "db")
	home.Spec.NetworkMode, home.Spec.Networks = "host", nil
	dns := service("db")
	dns.Spec.Ports = []workload.PublishedPort{{HostPort: 53}}
	resolver := home
	resolver.Spec.Env = map[string]string{"DNS": "127.0.0.1:53"}
	const onHost = "home on b cannot reach db on a: they connect through the host network, so pin both to the same node"
	const onNetwork = "web on b cannot reach db on a: their network is limited to one node " +
		"until piccolo is upgraded on all nodes and the app is redeployed without a custom subnet"
	for name, c := range map[string]struct {
		services    []workload.Service
		nodes, want string
	}{
		"together":    {[]workload.Service{service("db"), service("web", "db")}, "a a", ""},
		"apart":       {[]workload.Service{service("db"), service("web", "db")}, "a b", onNetwork},
		"strangers":   {[]workload.Service{service("broker"), service("flows")}, "a b", ""},
		"host":        {[]workload.Service{service("db"), home}, "a b", onHost},
		"unused port": {[]workload.Service{dns, home}, "a b", ""},
		"named port":  {[]workload.Service{dns, resolver}, "a b", onHost},
		"not running": {[]workload.Service{service("db"), service("web", "db")}, "a -", ""},
		"everywhere":  {[]workload.Service{onCluster(service("db")), onCluster(service("web", "db"))}, "a b", ""},
	} {
		var instances []workload.InstanceStatus
		for i, node := range strings.Fields(c.nodes) {
			state := workload.StateRunning
			if node == "-" {
				state = workload.StatePending
			}
			instances = append(instances, workload.InstanceStatus{Service: c.services[i].Name, Slot: "1", NodeName: node, State: state})
		}
		got := workload.Describe(workload.AppRecord{Name: "shop"}, workload.App{Services: c.services}, workload.Rollout{}, instances)
		if u := strings.Join(got.Unreachable, "+"); u != c.want {
			t.Errorf("%s: %q, want %q", name, u, c.want)
		}
	}
}

func onCluster(s workload.Service) workload.Service {
	s.Spec.Networks = []workload.NetworkUse{{Name: "default", Cluster: true}}
	return s
}

package placement_test

import (
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// standbyImages returns the images that the last schedule has listed for each board, as "2:web:1 3:web:1".
func (s *sim) standbyImages() string {
	var list []string
	for node, services := range s.last.Standby {
		for _, i := range services {
			list = append(list, strings.TrimPrefix(node, "n-")+":"+i.Spec.Image)
		}
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

func TestDNSImageIsKeptWhereTheServiceCanMove(t *testing.T) {
	notOnBoard3 := func(s *workload.Service) {
		s.Placement.Constraints = []workload.Constraint{{Key: "node.hostname", Value: "board3", Not: true}}
	}
	pinned := func(s *workload.Service) { s.Placement.Node = "board1" }
	onHost := func(s *workload.Service) { s.Spec.NetworkMode = "host" }
	for name, test := range map[string]struct {
		changes []func(*workload.Service)
		want    string
	}{
		"free to move": {[]func(*workload.Service){port(53)}, "2:web:1 3:web:1"},
		"constrained":  {[]func(*workload.Service){port(53), notOnBoard3}, "2:web:1"},
		"pinned":       {[]func(*workload.Service){port(53), pinned}, ""},
		"with data":    {[]func(*workload.Service){port(53), data("lists")}, ""},
		"global":       {[]func(*workload.Service){port(53), global}, ""},
		"host network": {[]func(*workload.Service){onHost}, "2:web:1 3:web:1"},
		"host, data":   {[]func(*workload.Service){onHost, data("lists")}, ""},
		"another port": {[]func(*workload.Service){port(80)}, ""},
	} {
		s := onFirstBoard(test.changes...)
		s.turns(3)
		same(t, name, s.standbyImages(), test.want)
	}
}

func TestDNSImageIsKeptForAServiceOnTheLAN(t *testing.T) {
	for name, test := range map[string]struct {
		network workload.Network
		address string
		want    string
	}{
		"macvlan":                  {workload.Network{Driver: "macvlan"}, "192.168.1.53", "2:dns:1"},
		"ipvlan":                   {workload.Network{Driver: "ipvlan"}, "", "2:dns:1"},
		"external with an address": {workload.Network{External: true}, "192.168.1.53", "2:dns:1"},
		"external":                 {workload.Network{External: true}, "", ""},
		"bridge":                   {workload.Network{}, "10.89.0.53", ""},
	} {
		house := app("house", service("dns", "dns:1", 1))
		house.Networks = map[string]workload.Network{"lan": test.network}
		house.Services[0].Spec.Networks = []workload.NetworkUse{{Name: "lan", IPv4Address: test.address}}
		s := newSim(board(1, 1024))
		s.deploy(house)
		s.turns(8)
		s.add(board(2, 1024))
		s.turns(1)
		same(t, name, s.standbyImages(), test.want)
	}
}

func TestDNSImagesIncludeTheServicesThatItNeeds(t *testing.T) {
	forwards := func(s *workload.Service) { s.Placement.Beside = []string{"upstream"} }
	depends := func(s *workload.Service) {
		s.DependsOn = []workload.Dependency{{Service: "cache", Condition: workload.ConditionStarted}}
	}
	s := newSim(board(1, 1024))
	s.deploy(app("house",
		service("cache", "cache:1", 1),
		service("dns", "dns:1", 1, port(53), forwards),
		service("upstream", "upstream:1", 1, depends),
		service("wiki", "wiki:1", 1)))
	s.turns(12)
	s.add(board(2, 1024))
	s.turns(1)
	same(t, "images", s.standbyImages(), "2:cache:1 2:dns:1 2:upstream:1")
}

func TestDNSImageFollowsAnUpdateAndADrain(t *testing.T) {
	onBoards1And2 := func(s *workload.Service) {
		s.Placement.Constraints = []workload.Constraint{{Key: "node.hostname", Value: "board3", Not: true}}
	}
	s := newSim(board(1, 1024))
	s.deploy(app("house", service("dns", "dns:1", 1, port(53), onBoards1And2)))
	s.turns(8)
	s.add(board(2, 1024))
	s.boards["n-2"].Node.Status = topology.StatusMaintenance // so that the update stays on board1

	s.deploy(app("house", service("dns", "dns:2", 1, port(53), onBoards1And2)))
	s.turns(1)
	same(t, "during the update", s.standbyImages(), "2:dns:1 2:dns:2")
	s.turns(15)
	same(t, "after the update", s.standbyImages(), "2:dns:2")

	s.boards["n-2"].Node.Status = topology.StatusReady
	s.boards["n-1"].Node.Status = topology.StatusMaintenance
	s.turns(15)
	same(t, "instance after the drain", s.on("house", "dns"), "1@board2")
	same(t, "after the drain", s.standbyImages(), "1:dns:2")
}

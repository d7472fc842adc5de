package repair

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestVLANsInUse(t *testing.T) {
	own := map[string]string{workload.LabelCluster: "c-1"}
	networks := []podman.Network{
		{Name: "iot", Driver: "macvlan", Interface: "eth0.20", Labels: own},
		{Name: "iot6", Driver: "ipvlan", Interface: "eth0.20", Labels: own},
		{Name: "idle", Driver: "macvlan", Interface: "eth0.30", Labels: own},
		{Name: "lan", Driver: "macvlan", Interface: "eth0", Labels: own},
		{Name: "invalid", Driver: "macvlan", Interface: "eth0.4095", Labels: own},
		{Name: "bridge", Driver: "bridge", Interface: "br.20", Labels: own},
		{Name: "external", Driver: "macvlan", Interface: "eth0.40"},
	}
	containers := []podman.Container{
		{ID: "a", State: podman.StateRunning, Networks: []string{"iot", "iot6", "lan", "invalid", "bridge", "external"}},
		{ID: "b", State: podman.StateExited, Networks: []string{"iot", "idle"}},
	}
	if got := fmt.Sprint(vlansOf(containers, networks)); got != "map[eth0.20:[a]]" {
		t.Errorf("got %s", got)
	}
}

package cli

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/cli/internal/containercmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
)

// An instance of a global service is found by its node's name.
func TestGlobalInstanceIsFoundByNodeName(t *testing.T) {
	t.Parallel()
	box := func(node, name, service, slot string) workload.Container {
		return workload.Container{Node: node, NodeName: name, Name: service + slot, State: "running", Labels: map[string]string{
			workload.LabelApp: "shop", workload.LabelService: service, workload.LabelSlot: slot,
		}}
	}
	list := []workload.Container{box("n-1", "2", "agent", "n-1"), box("n-2", "roof", "agent", "n-2"), box("n-1", "2", "web", "1"), box("n-2", "roof", "web", "2")}
	replaced := box("n-3", "cellar", "web", "1")
	replaced.Name, replaced.AsOf = "on a lost node", new(time.Time)
	list = append([]workload.Container{replaced}, list...)
	for target, want := range map[string]string{
		"shop/agent/roof": "agentn-2", "shop/agent/n-1": "agentn-1", "shop/agent/2": "agentn-1", "shop/web/2": "web2", "shop/web": "web1", "shop/web/roof": "",
	} {
		found, err := containercmd.Instances(list, target)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		if len(found) > 0 {
			got = found[0].Name
		}
		if got != want {
			t.Errorf("%s is %q, want %q", target, got, want)
		}
	}
}

// A container is also found by its Compose-style name.
func TestNamedAsInCompose(t *testing.T) {
	t.Parallel()
	box := func(id, name, state string) workload.Container {
		return workload.Container{ID: id, Name: name, State: state, Labels: map[string]string{workload.LabelApp: "shop", workload.LabelService: "web", workload.LabelSlot: "1"}}
	}
	list := []workload.Container{box("a1", "shop-web-1-0d1f", "exited"), box("b2", "shop-web-1-77ab", "running"), {ID: "c3", Name: "--", State: "running"}}
	for word, want := range map[string]string{"shop-web-1": "b2", "shop-web-1-0d1f": "a1", "--": "c3", "shop-web": "", "shop-web-2": ""} {
		got := ""
		for _, c := range kit.Named(list, word) {
			got += c.ID
		}
		if got != want {
			t.Errorf("%s is %q, want %q", word, got, want)
		}
	}
}

func TestExecAvoidsOutgoingContainers(t *testing.T) {
	var list []workload.Container
	for _, id := range []string{"removed", "stopping", "new"} {
		list = append(list, workload.Container{Name: id, Labels: map[string]string{workload.LabelInstance: id}})
	}
	list = append(list, workload.Container{Name: "moved", Node: "n-2", Labels: map[string]string{workload.LabelInstance: "new"}})
	states := []workload.InstanceStatus{
		{ID: "stopping", State: workload.StateStopping},
		{ID: "new", State: workload.StateRunning},
		{ID: "new", Node: "n-2", State: workload.StateStopping},
	}
	if got := containercmd.WithoutOutgoing(list, states); len(got) != 1 || got[0].Name != "new" || len(containercmd.WithoutOutgoing(list, nil)) != len(list) {
		t.Errorf("got %v, and %v without states", got, containercmd.WithoutOutgoing(list, nil))
	}
}

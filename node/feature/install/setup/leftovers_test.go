package setup

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

// TestOnlyLeftoversAreRemoved: a former cluster's containers and networks go; this cluster's and the user's own stay.
func TestOnlyLeftoversAreRemoved(t *testing.T) {
	t.Parallel()
	fake := podmantest.NewFake(t, "")
	engine, err := podman.New(podman.Options{Socket: fake.Socket()})
	if err != nil {
		t.Fatal(err)
	}
	defer engine.Close()
	for name, labels := range map[string]map[string]string{"former": {workload.LabelCluster: "c-1"}, "ours": {workload.LabelCluster: "c-2"}, "users": nil} {
		fake.Run(t, podmantest.Spec{Name: name, Labels: labels})
		if _, err := engine.EnsureNetwork(t.Context(), podman.Network{Name: name, Labels: labels}); err != nil {
			t.Fatal(err)
		}
	}
	if removed, err := removeForeign(t.Context(), config.Options{PodmanSocket: fake.Socket()}, "c-2"); removed != 1 || err != nil {
		t.Errorf("removed %d: %v", removed, err)
	}
	containers, err := engine.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	networks, err := engine.Networks(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"former": false, "ours": true, "users": true} {
		container := slices.ContainsFunc(containers, func(c podman.Container) bool { return c.Name == name })
		network := slices.ContainsFunc(networks, func(n podman.Network) bool { return n.Name == name })
		if container != want || network != want {
			t.Errorf("%s: container exists: %v, network exists: %v; want %v", name, container, network, want)
		}
	}
}

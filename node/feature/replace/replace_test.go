package replace

import (
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// start returns a cluster with the running sub attic, and the options to replace it.
func start(t *testing.T) (*featuretest.Cluster, *featuretest.Node, Options) {
	c := featuretest.Start(t)
	return c, c.Join("attic").Run(), Options{
		Cluster: c.As(auth.RoleAdmin),
		Node:    "attic",
		File:    filepath.Join(t.TempDir(), "piccolo", "replace.json"),
		Now:     c.Now,
	}
}

func TestLiveNodeIsNeverRemoved(t *testing.T) {
	c, node, o := start(t)
	_, err := Open(t.Context(), o)
	c.WantError(err, api.KindConflict, "it is alive")

	node.Lose()
	_, err = Open(t.Context(), o)
	c.WantError(err, api.KindConflict, "less than a minute ago")

	c.Skip(minLost)
	r, err := Open(t.Context(), o)
	c.Must(err)
	node.Run()
	runtest.Until(t, "the node is back", func() bool { return !node.Record().Lost() })
	c.WantError(r.Remove(t.Context()), api.KindConflict, "it is alive")
	if got := node.Record().Status; got != topology.StatusReady {
		t.Errorf("status of the returned node = %q, want Ready", got)
	}
}

func TestInterruptedReplacementKeepsTheSettings(t *testing.T) {
	c, node, o := start(t)
	patch := api.NodePatch{
		Name:   new("loft"),
		Labels: map[string]*string{"disk": new("ssd")},
		Ports:  new(topology.PortList("80")),
	}
	patch.PublicPorts = new(topology.NoPorts)
	_, err := api.PatchNode.Call(t.Context(), o.Cluster, api.NodeChange{Node: node.ID, Patch: patch})
	c.Must(err)
	o.Node = "loft"
	node.Lose()
	c.Skip(minLost)
	attempt := func(wantRemoved bool) *Replacement {
		t.Helper()
		r, err := Open(t.Context(), o)
		c.Must(err)
		if r.Removed != wantRemoved || r.Old.ID != node.ID || r.Old.Labels["disk"] != "ssd" {
			t.Fatalf("got %+v with Removed = %t, want the old node and %t", r.Old, r.Removed, wantRemoved)
		}
		c.Must(r.Remove(t.Context()))
		return r
	}

	attempt(false)
	attempt(true)
	successor := c.Join("loft").Run()
	c.Must(attempt(true).Finish(t.Context()))
	if got := successor.Record(); got.Name != "loft" || !got.Called("attic") || got.Ports != "80" {
		t.Errorf("got %+v, want loft with the former name attic and port 80", got)
	}
	if got := successor.Record().PublicPorts; got != topology.NoPorts {
		t.Errorf("public ports = %q, want none", got)
	}
	_, err = Open(t.Context(), o)
	c.WantError(err, api.KindConflict, "it is alive")
}

func TestNodeStaysIfItsSettingsCannotBeSaved(t *testing.T) {
	c, node, o := start(t)
	node.Lose()
	c.Skip(minLost)
	r, err := Open(t.Context(), o)
	c.Must(err)
	c.Must(os.WriteFile(filepath.Dir(o.File), nil, 0o600))
	err = r.Remove(t.Context())
	if status := node.Record().Status; err == nil || status != topology.StatusNotReady {
		t.Errorf("got error %v and status %q, want an error and NotReady", err, status)
	}
}

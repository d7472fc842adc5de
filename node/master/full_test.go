package master

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// TestReportsOnAFullDisk: what a node's state depends on is written anyway,
// everything else waits for space, and no session ends over it.
func TestReportsOnAFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.full.Store(true)
	if _, err := c.EditNode(t.Context(), b.id, func(n *topology.Node) error { n.Labels = map[string]string{"a": "b"}; return nil }); !errors.Is(err, store.ErrDiskFull) {
		t.Fatalf("an administrator's change: %v", err)
	}
	b.sendReport(topology.ReasonDiskPressure)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonDiskPressure)

	r := b.report(topology.ReasonDiskPressure)
	r.Containers[0].Restarts = 1
	if err := c.Report(t.Context(), b.connection, r); err != nil {
		t.Fatal(err)
	}
	b.beat()
	r.Containers[0].Restarts = 2
	if err := c.Report(t.Context(), b.connection, r); err != nil {
		t.Fatal(err)
	}
	if list := c.Containers(b.id); len(list) != 1 || list[0].Restarts != 0 {
		t.Errorf("written on a full disk: %+v", list)
	}
	c.full.Store(false)
	eventually(t, "the newest report", func() string {
		if list := c.Containers(b.id); len(list) != 1 || list[0].Restarts != 2 {
			return "not written"
		}
		return ""
	})
	b.sendReport()
	c.waitStatus(b.id, topology.StatusReady)
	select {
	case err := <-b.ended:
		t.Errorf("the session has ended: %v", err)
	default:
	}
}

// TestNoLeaseOnAFullDisk: a heartbeat for which there is no lease is one still,
// and a node that comes back with another version is attached.
func TestNoLeaseOnAFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.full.Store(true)
	if err := c.leases.Collection.Delete(t.Context(), b.id, store.AnyRevision, store.Urgent()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the lease's end", func() string {
		if _, ok := c.leases.Get(b.id); ok {
			return "it is there"
		}
		return ""
	})
	b.beat()
	b.detach()
	b.hello.Version = "v2"
	b.attach()
	b.beat()
	if n := c.node(b.id); n.Version != "v2" {
		t.Errorf("its version is %s", n.Version)
	}
	c.full.Store(false)
	eventually(t, "another lease", func() string {
		b.beat()
		if _, ok := c.leases.Get(b.id); !ok {
			return "there is none"
		}
		return ""
	})
	c.waitStatus(b.id, topology.StatusReady)
}

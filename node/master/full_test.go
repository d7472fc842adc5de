package master

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// What a node's state depends on is written anyway,
// everything else waits for space, and no session ends over it.
func TestFullDiskDefersAllButUrgentReports(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.full.Store(true)
	if _, err := c.EditNode(t.Context(), b.id, func(n *topology.Node) error { n.Labels = map[string]string{"a": "b"}; return nil }); !errors.Is(err, store.ErrDiskFull) {
		t.Fatalf("an administrator's change: %v, want ErrDiskFull", err)
	}
	b.sendReport(topology.ReasonDiskPressure)
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonDiskPressure)

	r := b.report(topology.ReasonDiskPressure)
	r.Containers[0].Restarts = 1
	b.send(r)
	b.beat()
	r.Containers[0].Restarts = 2
	b.send(r)
	if list := c.Containers(b.id); len(list) != 1 || list[0].Restarts != 0 {
		t.Errorf("written on a full disk: %+v", list)
	}
	c.full.Store(false)
	runtest.Until(t, "the newest report", func() bool {
		list := c.Containers(b.id)
		return len(list) == 1 && list[0].Restarts == 2
	})
	b.sendReport()
	c.waitStatus(b.id, topology.StatusReady)
	select {
	case err := <-b.ended:
		t.Errorf("the session has ended: %v", err)
	default:
	}
}

// A heartbeat for which there is no lease is one still,
// and a node that comes back with another version is attached.
func TestHeartbeatCountsWithoutALeaseOnAFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.full.Store(true)
	runtest.OK(t, c.leases.Collection.Delete(t.Context(), b.id, store.AnyRevision, store.Urgent()))
	runtest.Until(t, "the lease's end", func() bool {
		_, ok := c.leases.Get(b.id)
		return !ok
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
	runtest.Until(t, "another lease", func() bool {
		b.beat()
		_, ok := c.leases.Get(b.id)
		return ok
	})
	c.waitStatus(b.id, topology.StatusReady)
}

package api_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

func now() time.Time { return time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC) }

// snapshot is a node's view of a cluster. It is the input of operations that only present state, such as advice and
// merged logs, so that their tests can use any state and simulated time. It cannot be changed through the API.
type snapshot struct {
	mu     sync.Mutex
	nodes  []topology.Node
	list   []workload.Container
	topo   topology.ClusterTopology
	alerts []workload.Alert
	asOf   *time.Time
	master string
	mode   string
	// modeReason says why, and clockDoubt what is wrong with the node's clock.
	modeReason, clockDoubt string
	modeCode               workload.ReasonCode
	// instances beside the one that is always there.
	instances []workload.InstanceStatus
	// streams serve requests; an empty answer where nil.
	streams func(c *stream.Conn, node string, r streamproto.StreamRequest)
	stats   func(ctx context.Context, node string) (map[string]workload.ContainerStats, error)
}

func newSnapshot() *snapshot {
	node := func(id, name string, role topology.Role, status topology.NodeStatus, reasons ...topology.Reason) topology.Node {
		return topology.Node{ID: id, Name: name, Role: role, Status: status, Reasons: reasons, Labels: map[string]string{"zone": "home"}}
	}
	return &snapshot{
		nodes: []topology.Node{
			node("n-main", "main", topology.RoleMaster, topology.StatusReady),
			node("n-sub", "board", topology.RoleSub, topology.StatusReady),
			node("n-down", "down", topology.RoleSub, topology.StatusNotReady, topology.ReasonUnreachable),
			node("n-kept", "kept", topology.RoleSub, topology.StatusMaintenance),
			node("n-wait", "wait", topology.RoleSub, topology.StatusPending),
		},
		list: []workload.Container{
			{ID: "c2", Name: "web", State: "running", Node: "n-sub", NodeName: "board", Labels: labels("web", "1")}, {ID: "c1", Name: "db", State: "exited", Node: "n-sub", NodeName: "board"},
			{ID: "c3", Name: "app", State: "running", Node: "n-main", NodeName: "main"},
		},
		topo:   topology.ClusterTopology{ID: "c-1", Name: "home", Type: topology.TypeBasic, MasterNodes: []string{"main"}, SubNodes: []string{"board", "down"}, Config: topology.DefaultConfig(), Revision: 7},
		alerts: []workload.Alert{{ID: "old", RaisedAt: now().Add(-time.Hour)}, {ID: "new", RaisedAt: now()}},
		master: "10.0.0.1:7443",
	}
}

func (f *snapshot) Nodes() []topology.Node {
	out := make([]topology.Node, len(f.nodes))
	for i, n := range f.nodes {
		out[i] = n.Clone()
	}
	return out
}

func (f *snapshot) Containers(node string) []workload.Container {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.list), func(c workload.Container) bool { return node != "" && c.Node != node })
}

// Instances are one of node board, and those that a test adds.
func (f *snapshot) Instances(app string) []workload.InstanceStatus {
	list := []workload.InstanceStatus{{ID: "shop-web-1-0123abcd", App: "shop", Service: "web", Slot: "1", State: workload.StateRunning, Node: "n-sub", NodeName: "board"}}
	list = append(list, f.instances...)
	return slices.DeleteFunc(list, func(i workload.InstanceStatus) bool { return app != "" && i.App != app })
}

func (f *snapshot) Topology() topology.ClusterTopology { return f.topo }
func (f *snapshot) Alerts() []workload.Alert           { return slices.Clone(f.alerts) }
func (f *snapshot) AsOf() *time.Time                   { return f.asOf }

func (f *snapshot) ContainerStats(ctx context.Context, node string) (map[string]workload.ContainerStats, error) {
	if f.stats == nil {
		return nil, errors.New("no figures")
	}
	return f.stats(ctx, node)
}

func labels(service, slot string) map[string]string {
	return map[string]string{workload.LabelApp: "shop", workload.LabelService: service, workload.LabelSlot: slot}
}

// OpenStream serves logs.
func (f *snapshot) OpenStream(_ context.Context, node string, r streamproto.StreamRequest) (streamproto.Wire, error) {
	mine, theirs := stream.Pipe()
	go func() { // ends with the wire
		c := stream.NewConn(mine)
		defer func() { _ = c.Close() }()
		if f.streams != nil {
			f.streams(c, node, r)
		}
		_ = c.End(streamproto.StreamEnd{})
		<-c.Done()
	}()
	return theirs, nil
}

// self is the node that serves.
type self struct {
	f  *snapshot
	id string
}

func (s self) Status() api.SelfStatus {
	role := topology.RoleMaster
	if s.id == "n-sub" {
		role = topology.RoleSub
	}
	return api.SelfStatus{ID: s.id, Role: role, Master: s.f.master, Mode: s.f.mode, ModeReason: s.f.modeReason, ModeCode: s.f.modeCode, ClockDoubt: s.f.clockDoubt}
}
func (self) Leave(context.Context) error { return errors.ErrUnsupported }

// serve returns a read-only API of main, or else of the sub board.
func (f *snapshot) serve(t testing.TB, master bool) *api.Service {
	t.Helper()
	o := api.Options{Streams: f, Knowledge: f, Self: self{f, "n-sub"}, Figures: f, Now: now}
	if master {
		o.Self, o.Administration = self{f, "n-main"}, struct{ api.Administration }{}
	}
	s, err := api.New(o)
	runtest.OK(t, err)
	return s
}

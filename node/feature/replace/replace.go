package replace

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// kind is the kind of a replacement's operation.
const kind = "replace"

// MinLost is how long a node must be lost, so that a restart is not mistaken for a dead board.
const MinLost = time.Minute

// Replacement describes the node to replace.
type Replacement struct {
	Old topology.Node `json:"old"`
	// Removed means that the old node has been removed already.
	Removed bool `json:"removed,omitempty"`
	// Operation is the ID of the replacement in progress, if there is one.
	Operation string `json:"operation,omitempty"`
}

// Get returns the node that a replacement would replace or has begun to. It fails if that node is not dead.
var Get = op.Op[string, Replacement]{
	ID: "getReplacement", Route: "GET /api/v1/nodes/{name}/replacement", Summary: "check that a node can be replaced",
	Needs: auth.NodesWrite, ServedBy: op.Leader,
}

// ReplaceRequest names the node to replace.
type ReplaceRequest struct {
	Node string `path:"name"`
	// ID names the operation, unless a replacement of the node is in progress.
	ID string `query:"id"`
}

// Start removes a dead node, and responds when its name is free. Join the new board with that name, role and labels
// within an hour. The operation then gives it the old node's port lists and former names, and ends when the old node's
// services run again. It fails if one of them waits for a person.
var Start = op.Op[ReplaceRequest, Replacement]{
	ID: "startReplacement", Route: "POST /api/v1/nodes/{name}/replacement", Summary: "replace a dead node",
	Needs: auth.NodesWrite, ServedBy: op.Leader, Flags: op.Long, Repeatable: op.Always[ReplaceRequest],
	Check: func(r ReplaceRequest) error { return operation.CheckID(r.ID) },
	Audit: func(r ReplaceRequest) (string, string) { return "replace node", r.Node },
}

// plan is what a replacement knows about the old node.
type plan struct {
	Old topology.Node `json:"old"`
	// Services lists the services, as APP/SERVICE, that depended on the node.
	Services []string `json:"services,omitempty"`
	// Configured means that an earlier replacement has given the successor its settings.
	Configured bool `json:"configured,omitempty"`
}

type server struct {
	*feature.Host
	operations *operation.Service
	// changed signals changes of the nodes and the instances.
	changed operation.Signal
	// stallTime is how long no instance may make progress before its service is taken to wait for a person.
	stallTime time.Duration
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) { serve(h) }

func serve(h *feature.Host) *server {
	s := &server{Host: h, operations: operation.Of(h), stallTime: 20 * time.Second}
	s.operations.Define(operation.Kind{Name: kind, Needs: Start.Needs, Work: operation.WorkOf(s.attempt)})
	op.Handle(h.Router, Get, s.get)
	op.Handle(h.Router, Start, s.start)
	h.Add(master.Controller{
		Wake:   s.changed.Notify,
		WakeOn: master.NodesChanged | master.ReportsChanged | master.AppsChanged | master.PlansChanged,
	})
	return s
}

func (s *server) get(_ context.Context, _ auth.Principal, name string) (Replacement, error) {
	p, running, err := s.planFor(name)
	n, listed := s.listed(p.Old.ID)
	return Replacement{Old: p.Old, Removed: !listed || n.Status == topology.StatusTerminating, Operation: running}, err
}

func (s *server) start(ctx context.Context, author auth.Principal, r ReplaceRequest) (Replacement, error) {
	p, id, refusal := s.planFor(r.Node)
	if id == "" {
		var err error
		id, err = s.operations.Start(ctx, author, operation.Request{
			ID: r.ID, Kind: kind, Summary: "replace node " + r.Node,
			Plan: func() (any, error) { return p, refusal },
		})
		if err != nil {
			return Replacement{}, err
		}
	}
	nameIsFree := func(o operation.Record) bool { return checkpointOf(o).Removed }
	o, err := s.operations.Await(ctx, id, nameIsFree)
	if err != nil {
		return Replacement{}, err
	}
	if !nameIsFree(o) || o.State == operation.Canceled {
		return Replacement{}, o.Err()
	}
	return Replacement{Old: planOf(o).Old, Removed: true, Operation: id}, nil
}

// planFor returns the plan for replacing the node with a name or ID, and the ID of the operation that is doing so.
func (s *server) planFor(ref string) (_ plan, running string, _ error) {
	earlier, hasEarlier := s.latest(ref)
	if hasEarlier && earlier.State == operation.Running {
		return planOf(earlier), earlier.ID, nil
	}

	n, err := s.Cluster.Node(ref)
	if err != nil {
		err = api.NotFoundf("node %q not found", topology.Shorten(ref)).
			WithHint("if it was already removed, run `piccolo node add %s=USER@HOST`, with --role master for a master",
				topology.Shorten(ref))
	} else if err = checkDead(n, s.Now()); err == nil {
		return plan{Old: n, Services: s.servicesOf(n)}, "", nil
	}
	if !hasEarlier {
		return plan{}, "", err
	}

	// The user repeats a command that has failed or was interrupted, and whose operation has ended meanwhile.
	p := planOf(earlier)
	p.Configured = p.Configured || checkpointOf(earlier).Configured
	_, stillListed := s.listed(p.Old.ID)
	justCompleted := n.ID != "" && !n.Lost() && s.Now().Sub(earlier.EndedAt).Abs() < joinTimeout
	if stillListed || p.Configured && !justCompleted {
		return plan{}, "", err
	}
	return p, "", nil
}

// latest returns the newest replacement of the node with a name or ID.
func (s *server) latest(ref string) (operation.Record, bool) {
	for _, o := range s.operations.Records() {
		if o.Kind != kind {
			continue
		}
		if old := planOf(o).Old; old.ID == ref || old.Called(ref) {
			return o, true
		}
	}
	return operation.Record{}, false
}

func planOf(o operation.Record) (p plan) {
	_ = json.Unmarshal(o.Plan, &p) // this package has encoded it
	return p
}

func checkpointOf(o operation.Record) (c checkpoint) {
	_ = json.Unmarshal(o.Checkpoint, &c) // there may be none yet
	return c
}

// listed returns the node with an ID.
func (s *server) listed(id string) (topology.Node, bool) {
	for _, n := range s.Cluster.Nodes() {
		if n.ID == id {
			return n, true
		}
	}
	return topology.Node{}, false
}

func checkDead(n topology.Node, now time.Time) error {
	switch {
	case n.Status == topology.StatusTerminating:
	case n.Status == topology.StatusPending:
		return api.Conflictf("cannot replace node %s: it is waiting for approval", n.Name).
			WithHint("run `piccolo node rm %s` to reject it", n.Name)
	case !n.Lost():
		return api.Conflictf("cannot replace node %s: it is alive (%s)", n.Name, n.Status.Word()).
			WithHint("to retire a working board, add the new one with `piccolo node add`, "+
				"run `piccolo node drain %s --move-volumes`, and remove the node", n.Name)
	case now.Sub(n.LostAt()).Abs() < MinLost: // the clock may have been set back since
		return api.Conflictf("cannot replace node %s: it was alive less than a minute ago", n.Name).
			WithHint("it may be restarting; try again in a minute")
	}
	return nil
}

// servicesOf returns the services that have an instance on a node, or are pinned to it.
func (s *server) servicesOf(n topology.Node) (refs []string) {
	for _, app := range s.Apps() {
		instances := s.Status().Instances(app.Name)
		for _, service := range app.Services {
			pin := service.Placement.Node
			isThere := func(i workload.InstanceStatus) bool { return i.Service == service.Name && i.Node == n.ID }
			if pin != "" && n.Called(pin) || slices.ContainsFunc(instances, isThere) {
				refs = append(refs, app.Name+"/"+service.Name)
			}
		}
	}
	return refs
}

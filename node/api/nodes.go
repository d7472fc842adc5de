package api

import (
	"context"
	"errors"
	"strings"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// ListNodes lists the nodes, sorted by name.
var ListNodes = op.Op[op.None, []topology.Node]{
	ID: "listNodes", Route: "GET /api/v1/nodes", Summary: "list the nodes", Needs: auth.NodesRead, ServedBy: op.AnyNode,
}

func (s *Service) listNodes(_ context.Context, _ auth.Principal, _ op.None) ([]topology.Node, error) {
	nodes := s.Knowledge.Nodes()
	lean.SortFunc(nodes, func(a, b topology.Node) int { return strings.Compare(a.Name, b.Name) })
	return nodes, nil
}

// GetNode returns a node by ID or name.
var GetNode = op.Op[string, topology.Node]{
	ID: "getNode", Route: "GET /api/v1/nodes/{id}", Summary: "show a node",
	Needs: auth.NodesRead, ServedBy: op.AnyNode, Flags: op.OwnNode | op.NoWait,
}

func (s *Service) getNode(ctx context.Context, p auth.Principal, ref string) (topology.Node, error) {
	n, err := s.findFresh(ctx, ref)
	if denied := auth.Authorize(p, auth.NodesRead, auth.OwnedBy(n.ID)); denied != nil {
		return topology.Node{}, denied // do not reveal which names exist
	}
	return n, err
}

// RemoveNode removes a node from the cluster, or rejects it if it is pending.
var RemoveNode = op.Op[string, topology.Node]{
	ID: "removeNode", Route: "DELETE /api/v1/nodes/{id}", Summary: "remove a node",
	Needs: auth.NodesWrite, Audit: func(id string) (string, string) { return "remove node", id },
}

func (s *Service) removeNode(ctx context.Context, p auth.Principal, ref string) (n topology.Node, err error) {
	if n, err = s.find(ref); err != nil {
		return n, err
	}
	signal := topology.SignalRemove
	if n.Status == topology.StatusPending {
		signal = topology.SignalRejected
	}
	return s.Administration.SignalNode(ctx, n.ID, signal, p.String())
}

// NodeChange is a patch for a node, given by ID or name.
type NodeChange struct {
	Node  string    `path:"id"`
	Patch NodePatch `body:"json"`
}

// PatchNode changes a node's name, labels, log level or state. If any part of the patch is invalid, nothing is applied.
var PatchNode = op.Op[NodeChange, topology.Node]{
	ID: "patchNode", Route: "PATCH /api/v1/nodes/{id}", Summary: "change a node",
	Needs: auth.NodesWrite, Audit: func(r NodeChange) (string, string) { return r.Patch.operation(), r.Node },
}

func (s *Service) patchNode(ctx context.Context, p auth.Principal, r NodeChange) (n topology.Node, err error) {
	patch := r.Patch
	if n, err = s.find(r.Node); err != nil {
		return n, err
	}
	if patch.Role != nil {
		return s.setRole(ctx, n, patch)
	}
	if patch.Supersedes != nil {
		return s.acceptPlan(ctx, n, patch)
	}
	signal, err := patch.signal(n)
	if err != nil {
		return n, err
	}
	if patch.edits() {
		if n, err = s.Administration.EditNode(ctx, n.ID, patch.edit); err != nil {
			return n, err
		}
	}
	if signal == "" {
		return n, nil
	}
	now, err := s.Administration.SignalNode(ctx, n.ID, signal, p.String())
	if errors.Is(err, topology.ErrTransition) { // the state changed concurrently
		if now, findErr := s.find(n.ID); findErr == nil {
			n = now
		}
		return n, refused(n, signal)
	}
	return now, err
}

// setRole changes a node's role. It must be the only change in the patch, because the node restarts.
func (s *Service) setRole(ctx context.Context, n topology.Node, patch NodePatch) (topology.Node, error) {
	switch {
	case patch.edits() || patch.Status != nil || patch.Supersedes != nil:
		return n, Invalidf("change node %s: role cannot be combined with other changes", n.Name)
	case !patch.Role.Valid():
		return n, Invalidf("change node %s: invalid role %q: must be sub or master", n.Name, *patch.Role)
	}
	return s.Administration.SetRole(ctx, n.ID, *patch.Role)
}

// edits reports whether the patch sets a field that edit applies.
func (patch NodePatch) edits() bool {
	setsPorts := patch.Ports != nil || patch.PublicPorts != nil
	return patch.Name != nil || patch.Labels != nil || patch.LogLevel != nil || setsPorts
}

// edit applies name, labels, log level and ports to n.
func (patch NodePatch) edit(n *topology.Node) error {
	if patch.Name != nil {
		if err := n.Rename(*patch.Name); err != nil {
			return Invalidf("rename node %s: %w", n.Name, err)
		}
	}
	if n.Labels == nil {
		n.Labels = map[string]string{}
	}
	for k, v := range patch.Labels {
		if v == nil {
			delete(n.Labels, k)
			continue
		}
		n.Labels[k] = *v
	}
	if err := topology.ValidateLabels(n.Labels); err != nil {
		return Invalidf("change labels of node %s: %w", n.Name, err)
	}
	if patch.LogLevel != nil {
		if *patch.LogLevel != "" {
			if err := topology.ValidateLogLevel(*patch.LogLevel); err != nil {
				return Invalidf("change node %s: %w", n.Name, err)
			}
		}
		n.LogLevel = *patch.LogLevel
	}
	if patch.PublicPorts != nil { // first, or Ports would open the public addresses before "+" adds to them
		if err := n.SetPublicPorts(*patch.PublicPorts); err != nil {
			return Invalidf("change node %s: %w", n.Name, err)
		}
	}
	if patch.Ports != nil {
		if err := n.SetPorts(*patch.Ports); err != nil {
			return Invalidf("change node %s: %w", n.Name, err)
		}
	}
	return nil
}

// signal validates the patch and returns the signal for the requested status. It checks the transition before anything
// is changed.
func (patch NodePatch) signal(n topology.Node) (topology.Signal, error) {
	tried := n.Clone()
	if err := patch.edit(&tried); err != nil {
		return "", err
	}
	if patch.Status == nil {
		return "", nil
	}
	signals := map[topology.NodeStatus]topology.Signal{
		topology.StatusMaintenance:  topology.SignalMaintain,
		topology.StatusReady:        topology.SignalResume,
		topology.StatusInitializing: topology.SignalApproved,
	}
	signal, ok := signals[*patch.Status]
	if !ok {
		return "", Invalidf("cannot set status %q: use Maintenance, Ready (to resume) or Initializing (to approve)",
			*patch.Status)
	}
	if _, err := topology.Apply(n, signal, n.Reasons, n.StatusSince); err != nil {
		return "", refused(n, signal)
	}
	return signal, nil
}

// refused returns the error for a signal that n's state does not allow.
func refused(n topology.Node, signal topology.Signal) *Error {
	is := n.Status.Word()
	if n.Status == topology.StatusMaintenance {
		is = "in Maintenance"
	}
	var e *Error
	switch signal {
	case topology.SignalApproved:
		e = Conflictf("cannot approve node %s: it is %s, not Pending", n.Name, is)
	case topology.SignalResume:
		e = Conflictf("cannot resume node %s: it is %s, not in Maintenance", n.Name, is)
		if n.Status == topology.StatusNotReady {
			e = e.WithHint("the node becomes Ready automatically once %s clears; run `piccolo status` for advice",
				n.Reasons)
		}
	default:
		e = Conflictf("cannot put node %s into maintenance: it is %s, but must be Ready or NotReady", n.Name, is)
	}
	e.Err = topology.ErrTransition
	return e
}

// GetNodePlan compares what a node runs with the masters' plan for it.
var GetNodePlan = op.Op[string, workload.NodePlan]{
	ID: "getNodePlan", Route: "GET /api/v1/nodes/{id}/plan", Summary: "show a node's plan", Needs: auth.AppsRead,
}

func (s *Service) getNodePlan(ctx context.Context, _ auth.Principal, ref string) (workload.NodePlan, error) {
	n, err := s.find(ref)
	if err != nil {
		return workload.NodePlan{}, err
	}
	return s.Plans.NodePlan(ctx, n.ID)
}

// GetNodeDrain returns what happens to a node's instances if it is put into Maintenance, or what is left to do if it
// already is.
var GetNodeDrain = op.Op[string, []placement.DrainStep]{
	ID: "getNodeDrain", Route: "GET /api/v1/nodes/{id}/drain", Summary: "preview draining a node",
	Needs: auth.AppsRead,
}

func (s *Service) getNodeDrain(_ context.Context, _ auth.Principal, ref string) ([]placement.DrainStep, error) {
	n, err := s.find(ref)
	if err != nil {
		return nil, err
	}
	return s.Plans.Drain(n.ID)
}

// DrainQuery selects the drain of a node.
type DrainQuery struct {
	Node string `path:"id"`
	// Follow lists slots, as APP/SERVICE/SLOT, that are reported even after they have left the node.
	Follow []string `query:"follow"`
}

// GetDrainStatus returns whether the drain of a node is moving, done or stuck. It assumes that the node is in
// Maintenance.
var GetDrainStatus = op.Op[DrainQuery, placement.DrainStatus]{
	ID: "getDrainStatus", Route: "GET /api/v1/nodes/{id}/drain/status", Summary: "show the progress of a drain",
	Needs: auth.AppsRead,
}

func (s *Service) getDrainStatus(_ context.Context, p auth.Principal, q DrainQuery) (placement.DrainStatus, error) {
	n, err := s.find(q.Node)
	if err != nil {
		return placement.DrainStatus{}, err
	}
	steps, err := s.Plans.Drain(n.ID)
	if err != nil { // this master is catching up with a deploy
		return placement.DrainStatus{}, Unavailablef("%v", err)
	}
	return placement.JudgeDrain(n.ID, steps, visible(p, s.Knowledge.Instances(""), seeInstance), q.Follow), nil
}

// acceptPlan applies the masters' plan to a node that has kept its own.
func (s *Service) acceptPlan(ctx context.Context, n topology.Node, patch NodePatch) (topology.Node, error) {
	if patch.edits() || patch.Status != nil {
		return n, Invalidf("change node %s: supersedes cannot be combined with other changes", n.Name)
	}
	if s.Plans == nil {
		return n, s.notAMaster()
	}
	out, err := s.Plans.AcceptPlan(ctx, n.ID, *patch.Supersedes)
	if errors.Is(err, topology.ErrTransition) {
		return n, Conflictf("%w", err).WithHint("run `piccolo node plan %s` to see the current state", n.Name)
	}
	return out, classified(err)
}

// FetchPlans returns the other nodes' plans for the calling node to relay.
func (s *Service) FetchPlans(
	ctx context.Context,
	c Caller,
	node string,
	have map[string]int64,
) (sealed [][]byte, more bool, err error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfRead, node); err != nil {
		return nil, false, err
	}
	if s.Plans == nil {
		return nil, false, s.notAMaster()
	}
	sealed, more, err = s.Plans.SealedPlans(ctx, c.Connection, node, have)
	return sealed, more, classified(err)
}

func (s *Service) serveNodes() {
	op.Handle(s.Router, ListNodes, s.listNodes)
	op.Handle(s.Router, GetNode, s.getNode)
	op.Handle(s.Router, RemoveNode, s.removeNode)
	op.Handle(s.Router, PatchNode, s.patchNode)
	op.Handle(s.Router, GetNodePlan, s.getNodePlan)
	op.Handle(s.Router, GetNodeDrain, s.getNodeDrain)
	op.Handle(s.Router, GetDrainStatus, s.getDrainStatus)
}

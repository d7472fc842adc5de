package api

import (
	"context"
	"encoding/json"
	"errors"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// PatchNode changes a node's name, labels, log level or state. If any part of the patch is invalid, nothing is applied.
func (s *Service) PatchNode(ctx context.Context, p auth.Principal, ref string, patch NodePatch) (n topology.Node, err error) {
	ctx, record := s.audit(ctx, p, auth.NodesWrite, patch.operation(), ref)
	defer record(&err)
	if err := s.authorizeChange(p, auth.NodesWrite); err != nil {
		return n, err
	}
	if n, err = s.findFresh(ctx, ref); err != nil {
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
			return n, Classify(err)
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
	return now, classified(err)
}

// setRole changes a node's role. It must be the only change in the patch, because the node restarts.
func (s *Service) setRole(ctx context.Context, n topology.Node, patch NodePatch) (topology.Node, error) {
	switch {
	case patch.edits() || patch.Status != nil || patch.Supersedes != nil:
		return n, Invalidf("change node %s: role cannot be combined with other changes", n.Name)
	case !patch.Role.Valid():
		return n, Invalidf("change node %s: invalid role %q: must be sub or master", n.Name, *patch.Role)
	}
	n, err := s.Administration.SetRole(ctx, n.ID, *patch.Role)
	return n, classified(err)
}

// edits reports whether the patch sets a field that edit applies.
func (patch NodePatch) edits() bool {
	return patch.Name != nil || patch.Labels != nil || patch.LogLevel != nil || patch.Ports != nil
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
	if patch.Ports != nil {
		if err := patch.Ports.Validate(); err != nil {
			return Invalidf("change node %s: %w", n.Name, err)
		}
		n.Ports = *patch.Ports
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
		return "", Invalidf("cannot set status %q: use Maintenance, Ready (to resume) or Initializing (to approve)", *patch.Status)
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
			e = e.WithHint("the node becomes Ready automatically once %s clears; run `piccolo status` for advice", n.Reasons)
		}
	default:
		e = Conflictf("cannot put node %s into maintenance: it is %s, but must be Ready or NotReady", n.Name, is)
	}
	e.Err = topology.ErrTransition
	return e
}

// NodePlan compares what a node runs with the masters' plan for it.
func (s *Service) NodePlan(ctx context.Context, p auth.Principal, ref string) (workload.NodePlan, error) {
	if err := auth.Authorize(p, auth.AppsRead, auth.Cluster()); err != nil {
		return workload.NodePlan{}, Classify(err)
	}
	if s.Plans == nil {
		return workload.NodePlan{}, s.notAMaster()
	}
	n, err := s.findFresh(ctx, ref)
	if err != nil {
		return workload.NodePlan{}, err
	}
	out, err := s.Plans.NodePlan(ctx, n.ID)
	return out, classified(err)
}

// Drain returns what happens to a node's instances if it is put into Maintenance, or what is left
// to do if it already is.
func (s *Service) Drain(ctx context.Context, p auth.Principal, ref string) ([]placement.DrainStep, error) {
	if err := auth.Authorize(p, auth.AppsRead, auth.Cluster()); err != nil {
		return nil, Classify(err)
	}
	if s.Plans == nil {
		return nil, s.notAMaster()
	}
	n, err := s.findFresh(ctx, ref)
	if err != nil {
		return nil, err
	}
	steps, err := s.Plans.Drain(n.ID)
	return steps, classified(err)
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
func (s *Service) FetchPlans(ctx context.Context, c Caller, node string, have map[string]int64) (sealed [][]byte, more bool, err error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfRead, node); err != nil {
		return nil, false, err
	}
	if s.Plans == nil {
		return nil, false, s.notAMaster()
	}
	sealed, more, err = s.Plans.SealedPlans(ctx, c.Connection, node, have)
	return sealed, more, classified(err)
}

// operation describes the patch for the audit log.
func (patch NodePatch) operation() string {
	text, _ := json.Marshal(patch) // cannot fail
	return "change node " + string(text)
}

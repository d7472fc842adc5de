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

// PatchNode changes name, labels, log level or state of one node. Either all of
// the patch is carried out or, when a part is not valid, none.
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
	if errors.Is(err, topology.ErrTransition) { // somebody else was faster
		if now, findErr := s.find(n.ID); findErr == nil {
			n = now
		}
		return n, refused(n, signal)
	}
	return now, classified(err)
}

// setRole changes the role of a node, which is a request of its own: the node
// restarts in its new role.
func (s *Service) setRole(ctx context.Context, n topology.Node, patch NodePatch) (topology.Node, error) {
	switch {
	case patch.edits() || patch.Status != nil || patch.Supersedes != nil:
		return n, Invalidf("change node %s: the role is changed alone", n.Name)
	case !patch.Role.Valid():
		return n, Invalidf("change node %s: role %q is not valid: use sub or master", n.Name, *patch.Role)
	}
	n, err := s.Administration.SetRole(ctx, n.ID, *patch.Role)
	return n, classified(err)
}

// edits reports whether the patch has anything for edit.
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

// signal is what the wanted status asks for; it checks the table before
// anything is changed.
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
		return "", Invalidf("status %q cannot be asked for: use Maintenance, Ready (to resume) or Initializing (to approve)", *patch.Status)
	}
	if _, err := topology.Apply(n, signal, n.Reasons, n.StatusSince); err != nil {
		return "", refused(n, signal)
	}
	return signal, nil
}

// refused says why the state of n does not allow an administrator's signal.
func refused(n topology.Node, signal topology.Signal) *Error {
	is := n.Status.Word()
	if n.Status == topology.StatusMaintenance {
		is = "in Maintenance"
	}
	var e *Error
	switch signal {
	case topology.SignalApproved:
		e = Conflictf("approve node %s: it is %s, and only a Pending node waits for that", n.Name, is)
	case topology.SignalResume:
		e = Conflictf("resume node %s: it is %s, and only a node in Maintenance can resume", n.Name, is)
		if n.Status == topology.StatusNotReady {
			e = e.WithHint("it becomes Ready by itself when %s is gone; `piccolo status` says what to try", n.Reasons)
		}
	default:
		e = Conflictf("put node %s into maintenance: it is %s, and that takes a Ready or NotReady node", n.Name, is)
	}
	e.Err = topology.ErrTransition
	return e
}

// NodePlan tells how what a node runs stands to the masters' plan for it.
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

// acceptPlan makes the masters' plan count on a node that keeps its own.
func (s *Service) acceptPlan(ctx context.Context, n topology.Node, patch NodePatch) (topology.Node, error) {
	if patch.edits() || patch.Status != nil {
		return n, Invalidf("change node %s: supersedes is changed alone", n.Name)
	}
	if s.Plans == nil {
		return n, s.notAMaster()
	}
	out, err := s.Plans.AcceptPlan(ctx, n.ID, *patch.Supersedes)
	if errors.Is(err, topology.ErrTransition) {
		return n, Conflictf("%w", err).WithHint("`piccolo node plan %s` shows how it stands now", n.Name)
	}
	return out, classified(err)
}

// FetchPlans gives the calling node the plans of others that it is to carry.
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

// operation says in the audit what the patch does.
func (patch NodePatch) operation() string {
	text, _ := json.Marshal(patch) // plain values
	return "change node " + string(text)
}

package apps

import (
	"cmp"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Instances returns the reported, planned and unplaced instances of an app, or of all apps if app is "".
func (m *Manager) Instances(app string) []workload.InstanceStatus {
	return m.withPlaced(app, m.unplacedInstances())
}

// Placed is like Instances, but omits the unplaced instances.
func (m *Manager) Placed(app string) []workload.InstanceStatus { return m.withPlaced(app, nil) }

func (m *Manager) withPlaced(app string, unplaced []workload.InstanceStatus) []workload.InstanceStatus {
	out := append([]workload.InstanceStatus{}, ofApp(app, unplaced, statusApp)...)
	var dropped []workload.InstanceStatus
	for _, n := range m.opts.Nodes.All() {
		plan, _ := m.opts.Plans.Get(n.Key)
		report, reported := m.opts.Reports.Get(n.Key)
		running := m.outlivingDaemon(n.Value, report.Value)
		plan.Value.Instances = ofApp(app, plan.Value.Instances, instanceApp)
		report.Value.Instances = ofApp(app, report.Value.Instances, statusApp)
		planned := byID(plan.Value.Instances)
		for _, i := range instancesOf(n.Value, plan.Value, report.Value, reported) {
			if running[i.ID] {
				i.SetWhy(workload.ReasonDaemonStopped.Say(workload.DaemonStopped))
			}
			if i.ReasonCode == workload.ReasonPlanPending && m.opts.Contested(n.Key) {
				i.Reason = "the node runs a plan that the masters have lost: " +
					"see `piccolo node plan " + n.Value.Name + "`"
			}
			if planned[i.ID] != nil || m.opts.Contested(n.Key) {
				out = append(out, i)
			} else {
				dropped = append(dropped, i)
			}
		}
	}
	markReplaced(dropped, out)
	out = append(out, dropped...)
	lean.SortFunc(out, workload.InstanceStatus.Compare)
	return out
}

// ofApp returns the elements that belong to an app, or the list itself if app is "". Many callers ask for each app in
// turn, so it does not copy the elements of the others.
func ofApp[E any](app string, list []E, appOf func(*E) string) (selected []E) {
	if app == "" {
		return list
	}
	for n := range list {
		if appOf(&list[n]) == app {
			selected = append(selected, list[n])
		}
	}
	return selected
}

func instanceApp(i *workload.Instance) string     { return i.App }
func statusApp(i *workload.InstanceStatus) string { return i.App }

func byID(instances []workload.Instance) map[string]*workload.Instance {
	index := make(map[string]*workload.Instance, len(instances))
	for n := range instances {
		index[instances[n].ID] = &instances[n]
	}
	return index
}

// markReplaced marks the instances that have left the plan as Stopping if their successors are ready. An update is
// done before the node reports that, and the next command must not choose the old container. Without such a successor,
// the node may keep the old one in service.
func markReplaced(dropped, planned []workload.InstanceStatus) {
	for at, old := range dropped {
		replaced := slices.ContainsFunc(planned, func(i workload.InstanceStatus) bool {
			return i.Ready() && i.SlotName() == old.SlotName()
		})
		if replaced && old.State.Runs() {
			dropped[at].State = workload.StateStopping
		}
	}
}

func instancesOf(n topology.Node, plan workload.Plan, report workload.Report, reported bool) []workload.InstanceStatus {
	var out []workload.InstanceStatus
	known := map[string]bool{}
	lost := n.Lost()
	planned := byID(plan.Instances)
	unplanned := &workload.Instance{}
	for _, s := range report.Instances {
		s.Node = n.ID
		s.NodeName = n.Name
		known[s.ID] = true
		s.SetWhy(s.Why()) // a stored report of format 2 has no code
		// A command can see the effect of a stop on the app before the node reports it.
		wanted := cmp.Or(planned[s.ID], unplanned)
		toStop := wanted.Stopped && !wanted.Finish
		stopped := s.Halted || toStop && s.State == workload.StateBackOff
		if toStop && !lost && s.State.Runs() {
			s.State = workload.StateStopping
		}
		if lost {
			s.SetWhy(workload.Say("node lost (last state: ", s.State, ")"))
			s.State = workload.StateLost
			s.Since = n.LostAt()
		} else if stopped && n.Status == topology.StatusMaintenance {
			s.SetWhy(workload.ReasonMaintenance.Say(workload.StoppedInMaintenance))
		}
		if wanted.Wait != "" && s.Halted && !lost {
			s.SetWhy(workload.Say(wanted.Wait))
		}
		if wanted.Displaced && s.Halted && !lost {
			s.SetWhy(workload.ReasonDisplaced.Say(workload.StoppedForPriority))
		}
		out = append(out, s)
	}
	for _, i := range plan.Instances {
		if known[i.ID] {
			continue
		}
		s := workload.InstanceStatus{
			ID:       i.ID,
			App:      i.App,
			Service:  i.Service,
			Slot:     i.Slot,
			Revision: i.Revision,
			Image:    i.Spec.Image,
			State:    workload.StatePending,
			Node:     n.ID,
			NodeName: n.Name,
		}
		switch {
		case lost:
			s.State = workload.StateLost
			s.Since = n.LostAt()
			s.Reason = "node lost"
		case !reported:
			s.Reason = "waiting for the node's first report"
		default:
			s.SetWhy(workload.ReasonPlanPending.Say("waiting for the node to apply its plan"))
		}
		out = append(out, s)
	}
	return out
}

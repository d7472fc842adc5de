package reboot

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// returnTimeout is how long the masters wait for the other nodes, and startTimeout how long for the services.
	returnTimeout = 15 * time.Minute
	startTimeout  = 5 * time.Minute
	// powerOffTimeout is how long after the deadline a leader that is still on gives up.
	powerOffTimeout = 2 * time.Minute
	// masterDelay lets every master get its order, and the command its answer, before the store loses its quorum.
	masterDelay = 3 * time.Second
)

// These are the percentages of the deadline after which a shutdown stops waiting for the order of the services, for the
// services and copies, and for the subs.
const orderShare, stopShare, subsShare = 50, 80, 90

// The values of Shutdown.State, besides stateStarting and stateDone.
const (
	stateStopping   = "stopping"
	stateSubsOff    = "powering off subs"
	stateMastersOff = "powering off masters"
	stateReturning  = "returning"
)

// Shutdown is a request to power off all nodes, and its progress. It ends when the cluster runs again.
type Shutdown struct {
	ID string `json:"id"`
	// State is stopping, powering off subs, powering off masters, returning, starting or done.
	State string `json:"state"`
	// Message says what the state is waiting for, or why the shutdown has ended early.
	Message  string            `json:"message,omitempty"`
	Deadline topology.Duration `json:"deadline"`
	Nodes    []ShutdownNode    `json:"nodes"`
	// Warnings names the nodes that were left out, and what the deadline has cut short.
	Warnings []string `json:"warnings,omitempty"`
	// Stopping lists the services, as APP/SERVICE, whose turn to stop has come. StopAll replaces the list.
	Stopping []string `json:"stopping,omitempty"`
	StopAll  bool     `json:"stop_all,omitempty"`
	// Unready lists the services that lacked ready instances at the start. The return does not wait for them.
	Unready []string `json:"unready,omitempty"`
	// Epoch is the number of the cluster's epoch at the start. A restored backup does not continue a shutdown.
	Epoch uint64 `json:"epoch"`
}

// ShutdownNode is the part of one node in a shutdown.
type ShutdownNode struct {
	Node   string `json:"node"`
	Name   string `json:"name"`
	Master bool   `json:"master,omitempty"`
	// Boot identifies the boot to end.
	Boot string `json:"boot"`
	// Idle means that the node has stopped all its containers, and Back that it has returned.
	Idle bool `json:"idle,omitempty"`
	Back bool `json:"back,omitempty"`
	// StaysOn means that the node had booted again before the masters' turn, so its new boot does not end the outage.
	StaysOn bool `json:"stays_on,omitempty"`
	// Failed lists the instances that had given up at the start. They get no stop, which would earn them another attempt.
	Failed []string `json:"failed,omitempty"`
}

func (s Shutdown) text() string { return strings.TrimSuffix(s.State+": "+s.Message, ": ") }

// seenBy returns the shutdown without the names of services and volumes if p is limited to some apps.
func (s Shutdown) seenBy(p auth.Principal) Shutdown {
	if !p.Limited() {
		return s
	}
	return Shutdown{ID: s.ID, State: s.State, Deadline: s.Deadline, Nodes: []ShutdownNode{}, Epoch: s.Epoch}
}

func (s Shutdown) stage() apps.Stage {
	switch s.State {
	case stateStopping:
		return apps.Stopping
	case stateSubsOff, stateMastersOff:
		return apps.PoweringOff
	case stateReturning, stateStarting:
		return apps.Returning
	}
	return apps.NotSuspended
}

func (s Shutdown) suspension() apps.Suspension {
	out := apps.Suspension{Stage: s.stage()}
	if out.GoingDown() {
		out.Idle = map[string]string{}
	}
	for _, n := range s.Nodes {
		if out.GoingDown() && n.Idle {
			out.Idle[n.Node] = n.Boot
		}
		if out.Stage == apps.Returning && !n.Back {
			out.Away = append(out.Away, n.Node)
		}
	}
	return out
}

// switchedOff returns the IDs of the nodes that may be off because of the shutdown.
func (s Shutdown) switchedOff() (nodes []string) {
	if s.stage() != apps.PoweringOff {
		return s.suspension().Away
	}
	for _, n := range s.Nodes {
		nodes = append(nodes, n.Node)
	}
	return nodes
}

// orderFor returns a node's part of its plan, or nil.
func (s Shutdown) orderFor(node string) *order {
	i := slices.IndexFunc(s.Nodes, func(n ShutdownNode) bool { return n.Node == node })
	if i < 0 || s.stage() == apps.NotSuspended {
		return nil
	}
	if s.stage() == apps.Returning {
		return &order{ID: s.ID}
	}
	n := s.Nodes[i]
	o := &order{ID: s.ID, Boot: n.Boot, Stop: s.Stopping, StopAll: s.StopAll, Spare: n.Failed, PowerOffIn: s.Deadline}
	switch {
	case !n.Master && s.stage() == apps.PoweringOff:
		o.PowerOffIn = 0
	case s.State == stateMastersOff:
		o.PowerOffIn = topology.Duration(masterDelay)
	}
	return o
}

// shutdownFacts is what the leader knows about a shutdown in progress.
type shutdownFacts struct {
	// nodes holds the members of the cluster by ID.
	nodes map[string]nodeFacts
	// leader is the ID of the leader's node, and boot its current boot.
	leader, boot string
	epoch        uint64
	// waited is the time since the shutdown began or, once the masters are back, since its state did.
	waited time.Duration
	// unsettled names a service or volume that has not recovered yet. Only the state starting needs it.
	unsettled string
}

type nodeFacts struct {
	lost      bool
	planned   []workload.Instance
	statuses  []workload.InstanceStatus
	confirmed confirmation
	// unsynced names the protected volumes that the node writes, and whose copies may lack a write.
	unsynced []string
}

// advance updates a shutdown that has not ended.
func (f shutdownFacts) advance(s *Shutdown) {
	removed := func(n ShutdownNode) bool {
		_, member := f.nodes[n.Node]
		return !member
	}
	s.Nodes = slices.DeleteFunc(s.Nodes, removed)
	switch {
	case s.Epoch != f.epoch:
		s.enter(stateDone, "the masters were restored or recovered")
	case s.stage() != apps.Returning && f.mastersAreBack(*s):
		s.enter(stateReturning, "")
	case s.State == stateStopping:
		f.stop(s)
	case s.State == stateSubsOff:
		f.awaitSubs(s)
	case s.State == stateMastersOff:
		if f.waited >= time.Duration(s.Deadline)+powerOffTimeout {
			s.Warnings = append(s.Warnings, "the masters did not power off, so the services start again")
			s.enter(stateReturning, "")
		}
	case s.State == stateReturning:
		f.awaitReturn(s)
	case f.unsettled == "":
		s.enter(stateDone, "")
	case f.waited >= startTimeout:
		s.enter(stateDone, f.unsettled)
	default:
		s.Message = f.unsettled
	}
}

func (s *Shutdown) enter(state, message string) {
	s.State = state
	s.Message = message
}

// past reports whether a percentage of the deadline has passed.
func (f shutdownFacts) past(s Shutdown, percent time.Duration) bool {
	return f.waited >= time.Duration(s.Deadline)*percent/100
}

// rebooted reports whether a node has confirmed that the order to power off no longer applies to it.
func (f shutdownFacts) rebooted(s Shutdown, n ShutdownNode) bool {
	c := f.nodes[n.Node].confirmed
	return c.ID == s.ID && c.Boot != n.Boot
}

// mastersAreBack reports whether the outage is over. Before the masters' turn, only the leader's own boot shows that:
// one master that crashes and returns must not call off the shutdown of the others.
func (f shutdownFacts) mastersAreBack(s Shutdown) bool {
	return slices.ContainsFunc(s.Nodes, func(n ShutdownNode) bool {
		if n.Node == f.leader && n.Boot != f.boot {
			return true
		}
		return s.State == stateMastersOff && n.Master && !n.StaysOn && f.rebooted(s, n)
	})
}

// obeys reports whether a node can still act on its order.
func (f shutdownFacts) obeys(s Shutdown, n ShutdownNode) bool {
	return !f.nodes[n.Node].lost && !f.rebooted(s, n)
}

// stop lets the next services stop, and ends the state once the nodes and their volumes are at rest.
func (f shutdownFacts) stop(s *Shutdown) {
	var planned []workload.Instance
	var running, unsynced, silent []string
	for i, n := range s.Nodes {
		if !f.obeys(*s, n) {
			continue
		}
		node := f.nodes[n.Node]
		planned = append(planned, node.planned...)
		unsynced = append(unsynced, node.unsynced...)
		if n.Idle {
			continue
		}
		here := node.running(n.Failed)
		running = append(running, here...)
		if node.confirmed.ID != s.ID {
			silent = append(silent, n.Name)
		} else if len(here) == 0 {
			s.Nodes[i].Idle = true
		}
	}

	if !s.StopAll {
		s.Stopping = nextToStop(planned, s.Stopping, running)
	}
	awaitsItsTurn := func(ref string) bool { return !s.StopAll && !slices.Contains(s.Stopping, ref) }
	dueToStop := slices.DeleteFunc(slices.Clone(running), awaitsItsTurn)
	if len(dueToStop) == 0 {
		dueToStop = running
	}
	s.Message = cmp.Or(
		phrase("waiting for %s to stop", dueToStop),
		phrase("waiting for %s to respond", silent),
		phrase("waiting for the copies of %s", unsynced),
	)
	if len(running) == 0 || f.past(*s, orderShare) {
		s.StopAll = true
		s.Stopping = nil
	}
	if s.Message != "" && !f.past(*s, stopShare) {
		return
	}
	if s.Message != "" {
		s.Warnings = append(s.Warnings, "the deadline came while "+s.Message)
	}
	s.enter(stateSubsOff, "")
}

// running returns the services, as APP/SERVICE, of which the node runs a container or could still start one.
func (n nodeFacts) running(failed []string) (refs []string) {
	for _, i := range n.planned {
		halted := func(s workload.InstanceStatus) bool { return s.ID == i.ID && s.Halted }
		if !slices.ContainsFunc(n.statuses, halted) && !slices.Contains(failed, i.ID) {
			refs = append(refs, serviceRef(i.App, i.Service))
		}
	}
	for _, s := range n.statuses { // it may have left the plan
		if s.State.Runs() && !s.Halted {
			refs = append(refs, serviceRef(s.App, s.Service))
		}
	}
	return refs
}

// nextToStop adds the services to stopping whose dependents have all had their turn, and no longer run.
func nextToStop(planned []workload.Instance, stopping, running []string) []string {
	needed := map[string]bool{}
	for _, i := range planned {
		ref := serviceRef(i.App, i.Service)
		if slices.Contains(stopping, ref) && !slices.Contains(running, ref) {
			continue
		}
		for _, d := range i.DependsOn {
			needed[serviceRef(i.App, d.Service)] = true
		}
	}
	for _, i := range planned {
		if ref := serviceRef(i.App, i.Service); !needed[ref] && !slices.Contains(stopping, ref) {
			stopping = append(stopping, ref)
		}
	}
	return stopping
}

func serviceRef(app, service string) string { return app + "/" + service }

func (f shutdownFacts) awaitSubs(s *Shutdown) {
	var on []string
	for _, n := range s.Nodes {
		if !n.Master && f.obeys(*s, n) {
			on = append(on, n.Name)
		}
	}
	s.Message = phrase("waiting for %s", on)
	if len(on) > 0 && !f.past(*s, subsShare) {
		return
	}
	if len(on) > 0 {
		s.Warnings = append(s.Warnings, phrase("the deadline came before %s had powered off", on))
	}
	for i, n := range s.Nodes {
		if f.rebooted(*s, n) {
			s.Nodes[i].StaysOn = true
			s.Warnings = append(s.Warnings, n.Name+" has booted meanwhile, and stays on")
		}
	}
	s.enter(stateMastersOff, "")
}

func (f shutdownFacts) awaitReturn(s *Shutdown) {
	var away []string
	for i, n := range s.Nodes {
		s.Nodes[i].Back = n.Back || f.rebooted(*s, n) && !f.nodes[n.Node].lost
		if !s.Nodes[i].Back {
			away = append(away, n.Name)
		}
	}
	switch {
	case len(away) == 0:
		s.enter(stateStarting, "")
	case f.waited >= returnTimeout:
		s.enter(stateDone, phrase("%s did not return within "+topology.Roughly(returnTimeout), away))
	default:
		s.Message = phrase("waiting for %s", away)
	}
}

// maxNamed limits the names in a message.
const maxNamed = 5

// phrase puts a list of names into format. It returns "" if there are none.
func phrase(format string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	list := strings.Join(names[:min(len(names), maxNamed)], ", ")
	if more := len(names) - maxNamed; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf(format, list)
}

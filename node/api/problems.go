package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Overview is what `piccolo status` and the console show of a status: its outages, alerts and advice, merged so that
// each problem appears once.
type Overview struct {
	// Problems has errors before warnings, and likely causes before their effects.
	Problems []StatusProblem `json:"problems,omitempty"`
	// Advice is the advice that is not about one of the problems.
	Advice []string `json:"advice,omitempty"`
}

// StatusProblem is one thing that is wrong.
type StatusProblem struct {
	// Kind is that of the problem's alert, which may not be due yet, or PortClosed. Other problems have none.
	Kind     string            `json:"kind,omitempty"`
	Severity workload.Severity `json:"severity"`
	// NodeName is the node that Message is about, if Message may not name it.
	NodeName string `json:"node_name,omitempty"`
	// App is the affected app, if any.
	App string `json:"app,omitempty"`
	// Message says what is wrong.
	Message string `json:"message"`
	// Details has its causes and effects.
	Details []string `json:"details,omitempty"`
	// Hint is the next step, unless Message includes it.
	Hint string `json:"hint,omitempty"`
	// Since is when the problem began, if that is known.
	Since time.Time `json:"since,omitzero"`
}

// Summary returns the status's Overview, or an empty one.
func (st Status) Summary() Overview { return *cmp.Or(st.Overview, &Overview{}) }

func problemOf(a workload.Alert) StatusProblem {
	p := StatusProblem{
		Kind:     a.Kind,
		Severity: a.Severity,
		App:      a.App,
		Message:  a.Message,
		Hint:     a.Hint,
		Since:    a.RaisedAt,
	}
	if a.Kind != workload.AlertNodeLost && a.Kind != workload.AlertAppDown {
		p.NodeName = a.NodeName
	}
	return p
}

// maxDetails limits StatusProblem.Details, so that one lost node does not fill the screen.
const maxDetails = 8

// statusFacts is the input of overview. It holds only what the user may see.
type statusFacts struct {
	findings
	apps      []workload.AppStatus
	instances []workload.InstanceStatus
	alerts    []workload.Alert
	ports     []StatusProblem
	now       time.Time
	// switchedOff is the result of Hooks.SwitchedOff.
	switchedOff []string
}

// merger collects problems. Each takes the alerts that say the same, and the remaining alerts become problems too.
type merger struct {
	statusFacts
	problems []StatusProblem
	// lost holds the index of each lost node's problem, by node ID.
	lost map[string]int
}

func overview(f statusFacts) *Overview {
	m := merger{statusFacts: f, lost: map[string]int{}}
	m.alerts = slices.Clone(f.alerts)
	for _, text := range f.own {
		m.add(StatusProblem{Severity: workload.SeverityError, Message: text})
	}
	for _, n := range f.notReady {
		if n.Lost() {
			m.addLostNode(n)
		} else {
			m.addUnreadyNode(n)
		}
	}
	m.addApps()
	m.problems = append(m.problems, f.ports...)
	for _, name := range f.pending {
		m.add(StatusProblem{
			Severity: workload.SeverityWarning,
			Message:  name + " is waiting for approval",
			Hint:     "run `piccolo node approve " + name + "`",
		})
	}
	for _, a := range m.alerts {
		p := problemOf(a)
		if a.Kind == workload.AlertMasterMissing { // its hint refers to the status, whose advice has the remedy
			p.Hint = ""
		}
		m.add(p)
	}
	for i, p := range m.problems {
		if more := len(p.Details) - maxDetails; more > 1 {
			m.problems[i].Details = append(p.Details[:maxDetails], fmt.Sprintf("and %d more (`piccolo app ls`)", more))
		}
	}
	lean.SortStableFunc(m.problems, func(a, b StatusProblem) int { return b.Severity.Rank() - a.Severity.Rank() })
	return &Overview{Problems: m.problems, Advice: slices.Concat(f.notices, f.general)}
}

func (m *merger) add(p StatusProblem) { m.problems = append(m.problems, p) }

// take removes the first alert that matches, and returns it.
func (m *merger) take(matches func(workload.Alert) bool) (workload.Alert, bool) {
	i := slices.IndexFunc(m.alerts, matches)
	if i < 0 {
		return workload.Alert{}, false
	}
	a := m.alerts[i]
	m.alerts = slices.Delete(m.alerts, i, i+1)
	return a, true
}

// takeID is like take for the alert with an ID.
func (m *merger) takeID(id string) (workload.Alert, bool) {
	return m.take(func(a workload.Alert) bool { return a.ID == id })
}

func (m *merger) addLostNode(n topology.Node) {
	alert := workload.LostNodeAlert(n)
	if raised, ok := m.takeID(alert.ID); ok { // it may know a more specific cause
		alert = raised
	} else if slices.Contains(m.switchedOff, n.ID) {
		alert = workload.Alert{
			Severity: workload.SeverityWarning,
			Message:  n.Name + " has yet to return from the shutdown",
			Hint:     "switch it on if it does not start by itself",
		}
	}
	p := problemOf(alert)
	p.Since = n.LostAt()
	if n.Role == topology.RoleMaster {
		if missing, ok := m.takeID(workload.AlertMasterMissing); ok {
			p.Details = append(p.Details, missing.Message)
		}
	}
	m.lost[n.ID] = len(m.problems)
	m.add(p)
}

// addUnreadyNode adds a problem for each reason why a reachable node is NotReady.
func (m *merger) addUnreadyNode(n topology.Node) {
	for _, reason := range n.Reasons {
		p := StatusProblem{
			Severity: workload.SeverityError,
			Message:  fmt.Sprintf("%s is NotReady (%s)", n.Name, reason),
			Hint:     remedyOf(reason, n),
			Since:    n.StatusSince,
		}
		isCause := func(a workload.Alert) bool { return a.Node == n.ID && explains(a, reason) }
		for cause, ok := m.take(isCause); ok; cause, ok = m.take(isCause) {
			if p.Kind == "" { // the most severe one
				p.Kind = cause.Kind
				p.Hint = cmp.Or(cause.Hint, p.Hint)
			}
			p.Details = append(p.Details, cause.Message)
		}
		m.add(p)
	}
}

// explains reports whether a node's alert describes a reason for NotReady.
func explains(a workload.Alert, r topology.Reason) bool {
	switch a.Kind {
	case "Readiness/data_disk", "Readiness/podman_disk":
		return r == topology.ReasonDiskPressure || r == topology.ReasonReadinessFailed
	case "Readiness/memory_available":
		return r == topology.ReasonMemoryPressure
	case "Repair/podman_socket":
		return r == topology.ReasonPodmanDown
	}
	return a.Kind == string(r)
}

func (m *merger) addApps() {
	unwell := workload.Unwell(m.instances, m.now)
	apps := map[string]workload.AppStatus{}
	for _, i := range unwell { // a sub knows its instances, but no apps
		apps[i.App] = workload.AppStatus{Name: i.App}
	}
	for _, app := range m.apps {
		apps[app.Name] = app
	}
	for _, name := range slices.Sorted(maps.Keys(apps)) {
		m.addApp(apps[name], m.faults(apps[name], unwell))
	}
}

// fault is a service that is down or has an unhealthy instance.
type fault struct {
	// text describes it, and output is the instance's reason if text omits that.
	text, output string
	instance     workload.InstanceStatus
}

// faults returns the faults of an app, the likely cause first. An outage on a lost node goes to that node's problem.
func (m *merger) faults(app workload.AppStatus, unwell []workload.InstanceStatus) (faults []fault) {
	covered := map[string]bool{}
	for _, s := range app.Services {
		if s.Down == "" {
			continue
		}
		covered[s.Name] = true
		m.takeID(workload.AlertAppDown + "-" + app.Name + "." + s.Name)
		i := m.culprit(app.Name, s.Name)
		if at, lost := m.lost[i.Node]; lost {
			effect := s.Down
			if slices.Contains(m.switchedOff, i.Node) {
				effect = app.Name + "/" + s.Name + " is down until then"
			}
			m.problems[at].Details = append(m.problems[at].Details, effect)
			continue
		}
		f := fault{text: s.Down, instance: i}
		if failing(i) && i.ReasonCode != workload.ReasonImpaired {
			f.output = i.Reason
		}
		faults = append(faults, f)
	}
	for _, i := range unwell {
		if i.App == app.Name && !covered[i.Service] {
			covered[i.Service] = true
			faults = append(faults, fault{text: describeInstance(i, m.now), instance: i})
		}
	}
	lean.SortStableFunc(faults, func(a, b fault) int { return blame(b.instance) - blame(a.instance) })
	return faults
}

// culprit returns the instance that best explains why a service is down.
func (m *merger) culprit(app, service string) workload.InstanceStatus {
	found := workload.InstanceStatus{App: app, Service: service}
	highest := -1
	for _, i := range m.instances {
		if i.App == app && i.Service == service && blame(i) > highest {
			found, highest = i, blame(i)
		}
	}
	return found
}

// blame returns a number that increases with the likelihood that an instance is the cause of its app's faults.
func blame(i workload.InstanceStatus) int {
	switch {
	case failing(i):
		return 3
	case i.State == workload.StateLost, i.State == workload.StateStopped:
		return 2
	case i.Node == "":
		return 1
	}
	return 0 // it is starting, or may be waiting for another one
}

func failing(i workload.InstanceStatus) bool {
	switch i.State {
	case workload.StateBackOff, workload.StateFailed, workload.StateUnhealthy:
		return true
	case workload.StateLost, workload.StateStopped, workload.StatePending:
		return false
	}
	return i.Failures > 0
}

// addApp adds one problem for all the faults of an app, because its services tend to fail together.
func (m *merger) addApp(app workload.AppStatus, faults []fault) {
	update, updateFailed := m.takeID(workload.AlertUpdateFailed + "-" + app.Name)
	if len(faults) > 0 {
		first := faults[0]
		alert, _ := m.takeID(workload.AlertAppDown + "-" + app.Name)
		p := StatusProblem{
			Kind:     workload.AlertAppDown,
			Severity: workload.SeverityError,
			App:      app.Name,
			Message:  first.text,
			Hint:     nextStep(first.instance),
			Since:    alert.RaisedAt,
		}
		if first.output != "" {
			p.Details = append(p.Details, first.output)
		}
		for _, f := range faults[1:] {
			p.Details = append(p.Details, f.text)
		}
		if updateFailed {
			p.Details = append(p.Details, update.Message)
		}
		m.add(p)
	} else if updateFailed {
		p := problemOf(update)
		if app.Reason != "" {
			p.Details = []string{app.Reason}
		}
		if app.Reason != "" && len(app.Log) == 0 && !app.RestartFailed() { // there are no further details
			p.Hint = "fix the cause, and deploy again"
		}
		m.add(p)
	}
	if len(app.Unreachable) > 0 {
		m.add(StatusProblem{
			Severity: workload.SeverityWarning,
			App:      app.Name,
			Message:  "in app " + app.Name + ", " + app.Unreachable[0],
			Details:  slices.Clone(app.Unreachable[1:]),
		})
	}
}

// nextStep returns what to do about an instance that is not ready.
func nextStep(i workload.InstanceStatus) string {
	switch code := i.Why().Code; {
	case code == workload.ReasonMaintenance:
		return "run `piccolo node resume " + i.NodeName + "` when its maintenance is done"
	case code == workload.ReasonPullNotFound:
		return "correct the image of " + i.Service + " in the Compose file, and deploy again"
	case code == workload.ReasonOutOfMemory: // the kernel leaves nothing in its output
		return i.MemoryHint()
	case code == workload.ReasonImpaired: // its reason or the alert of its node has the step
		return ""
	case strings.HasPrefix(string(code), "pull_"): // its output would not help
	case failing(i) && i.Container != "":
		return "run `piccolo logs " + i.App + "/" + i.Service + "` to see its output"
	}
	return "run `piccolo app show " + i.App + "` for details"
}

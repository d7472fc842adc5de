package workload

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

// AppState is the overall state of an app.
type AppState string

const (
	// AppRunning means that all desired instances are ready.
	AppRunning AppState = "Running"
	// AppDeploying means that a revision is being rolled out or instances are starting.
	AppDeploying AppState = "Deploying"
	// AppDegraded means that a desired instance is not ready and is not simply starting.
	AppDegraded AppState = "Degraded"
	// AppRollingBack means that the desired revision failed and the last good one is being restored. AppRolledBack
	// means that it has been restored.
	AppRollingBack AppState = "RollingBack"
	AppRolledBack  AppState = "RolledBack"
	// AppPaused means that the desired revision failed, and there is no revision to roll back to, the rollback failed
	// too, or the user must decide.
	AppPaused  AppState = "Paused"
	AppStopped AppState = "Stopped"
)

// AppStatus is the status of an app as shown to users.
type AppStatus struct {
	Name string `json:"name"`
	// Revision is the desired revision and Running is the running one. They differ after an automatic rollback.
	Revision int `json:"revision"`
	Running  int `json:"running_revision"`
	// Previous is the default target of a rollback, or 0 if there is none.
	Previous int      `json:"previous_revision,omitempty"`
	State    AppState `json:"state"`
	// Verdict is the outcome of the latest change.
	Verdict Verdict `json:"verdict,omitempty"`
	// Reason explains the state, and Log holds the last output lines of the failed container.
	Reason   string          `json:"reason,omitempty"`
	Log      []string        `json:"log,omitempty"`
	Services []ServiceStatus `json:"services"`
	// ReasonCode identifies the cause for programs.
	ReasonCode ReasonCode `json:"reason_code,omitempty"`
	// ReasonMarks locates the parts of Reason that some users may not see.
	ReasonMarks Marks `json:"reason_marks,omitempty"`
	// Down reports that every service is down, except for jobs that have completed.
	Down bool `json:"down,omitempty"`
	// Failing reports that the app's instances are ready now, but that one is crashing or the app has an AppDown alert.
	Failing bool `json:"failing,omitempty"`
	// Unreachable describes the services that cannot reach a service that they refer to.
	Unreachable []string `json:"unreachable,omitempty"`
	// LostRestrictions describes the access restrictions that an automatic rollback has removed.
	LostRestrictions []string `json:"lost_restrictions,omitempty"`
	// Generation is that of the AppRecord that this status describes.
	Generation int64 `json:"generation,omitempty"`
	// Since is when the rollout entered its state. CreatedAt and By refer to the desired revision.
	Since     time.Time `json:"since"`
	CreatedAt time.Time `json:"created_at"`
	By        string    `json:"by"`
}

// ServiceStatus is one service of an AppStatus.
type ServiceStatus struct {
	Name  string `json:"name"`
	Image string `json:"image"`
	Mode  Mode   `json:"mode"`
	// Wanted, Runs and Good count the desired, running and ready instances. An instance is ready if it is running and
	// passes its health check, if any.
	Wanted int `json:"wanted"`
	Runs   int `json:"running"`
	Good   int `json:"good"`
	// Crashing counts the instances in Good that have crashed repeatedly, and have not run steadily since.
	Crashing int `json:"crashing,omitempty"`
	// Down is a sentence that names the service and the cause. It is set while no instance is ready.
	Down string `json:"down,omitempty"`
	// DownCode identifies the cause for programs.
	DownCode ReasonCode `json:"down_code,omitempty"`
	// DownMarks locates the parts of Down that some users may not see.
	DownMarks Marks `json:"down_marks,omitempty"`
	// Stopped is set if the service is stopped individually. Wanted is then 0.
	Stopped bool `json:"stopped,omitempty"`
}

// Settled reports whether no deploy or rollback is in progress.
func (s AppStatus) Settled() bool {
	return s.State != AppDeploying && s.State != AppRollingBack
}

// Verdict is the outcome of a deploy, or of another change to an app.
type Verdict string

const (
	// VerdictPending means that a rollout is in progress, or that the app may still recover on its own.
	VerdictPending Verdict = "pending"
	// VerdictSucceeded means that the app runs as requested, or is stopped.
	VerdictSucceeded Verdict = "succeeded"
	// VerdictRolledBack means that the change failed and was undone, and VerdictFailed that it was not undone.
	VerdictRolledBack Verdict = "rolled-back"
	VerdictFailed     Verdict = "failed"
	// VerdictDegraded means that instances are not ready although no rollout has failed.
	VerdictDegraded Verdict = "degraded"
)

// recoveryTime is how long a degraded app may take to recover from a dependency that was down, or from a node's
// restart.
const recoveryTime = 20 * time.Second

// Judge returns the Verdict for s. If time alone can change it, again is the time until then. It ignores the instances
// of other apps.
func (s AppStatus) Judge(instances []InstanceStatus, now time.Time) (v Verdict, again time.Duration) {
	if s.State == AppDegraded {
		again = s.recovery(instances, now)
	}
	switch {
	case !s.Settled(), again > 0:
		return VerdictPending, again
	case s.State == AppPaused:
		return VerdictFailed, 0
	case s.State == AppRolledBack, s.State == AppDegraded && s.Running > 0 && s.Running != s.Revision:
		return VerdictRolledBack, 0
	case s.State == AppDegraded:
		return VerdictDegraded, 0
	}
	return VerdictSucceeded, 0
}

// recovery returns what is left of the recoveryTime since an instance last changed. If an instance will not be ready
// soon, only the loss of a node counts: the node may be restarting, and the others may be waiting for it.
func (s AppStatus) recovery(instances []InstanceStatus, now time.Time) time.Duration {
	var changed, lost time.Duration
	stuck := false
	for _, i := range instances {
		if i.App != s.Name {
			continue
		}
		left := recoveryTime - now.Sub(i.Since).Abs()
		changed = max(changed, left)
		if i.State == StateLost {
			lost = max(lost, left)
		}
		stopped := i.State == StateStopped && !i.Completed
		failing := i.State == StateFailed || i.Failures > 3
		withoutNode := i.Node == "" || i.State == StateLost && !i.placedElsewhere(instances)
		if stopped || failing || withoutNode {
			stuck = true
		}
	}
	if stuck {
		return lost
	}
	return changed
}

// placedElsewhere reports whether the slot of a lost instance has another instance, on a node that is not lost.
func (i InstanceStatus) placedElsewhere(instances []InstanceStatus) bool {
	return slices.ContainsFunc(instances, func(o InstanceStatus) bool {
		elsewhere := o.Node != "" && o.Node != i.Node
		return elsewhere && o.State != StateLost && o.SlotName() == i.SlotName()
	})
}

// RestartFailed reports whether what failed is a restart of the running revision, not a new revision.
func (s AppStatus) RestartFailed() bool {
	failed := s.State == AppRollingBack || s.State == AppRolledBack || s.State == AppPaused
	return failed && s.Running > 0 && s.Running == s.Revision
}

// Describe computes the status of an app. The instances must include all of the app's, even unscheduled ones.
func Describe(record AppRecord, shown App, rollout Rollout, instances []InstanceStatus) AppStatus {
	s := AppStatus{
		Name:       record.Name,
		Revision:   record.Revision,
		Running:    rollout.Good,
		Services:   []ServiceStatus{},
		Generation: record.Generation,
		Since:      rollout.Since,
		CreatedAt:  shown.CreatedAt,
		By:         shown.By,
	}
	s.Previous = rollout.Before
	if rollout.Good != record.Revision {
		s.Previous = rollout.Good
	}
	s.Unreachable = shown.unreachable(instances)
	var good, wanted, unhealthy int
	serving := false
	rollingOut := !rollout.of(record) || rollout.State == RolloutUpdating || rollout.State == RolloutRollingBack
	for _, service := range shown.Services {
		d, completed, stuck := countInstances(record, service, instances)
		unhealthy += stuck
		if d.Wanted > 0 && d.Good == 0 && !record.Stopped {
			if why := shown.whyDown(service, instances, rollingOut); why.Plain != "" {
				d.SetWhy(Say(record.Name, "/", service.Name, " is down", why))
			}
		}
		serving = serving || d.Down == "" && d.Wanted > completed
		d.Good = min(d.Good, d.Wanted) // an update may briefly run extra instances
		d.Crashing = min(d.Crashing, d.Good)
		good += d.Good
		wanted += d.Wanted
		s.Services = append(s.Services, d)
	}
	lean.SortFunc(s.Services, func(a, b ServiceStatus) int { return cmp.Compare(a.Name, b.Name) })
	s.State = stateOf(record, rollout, wanted-good, unhealthy)
	crashing := slices.ContainsFunc(s.Services, func(d ServiceStatus) bool { return d.Crashing > 0 })
	s.Failing = crashing && s.State == AppRunning
	s.Log = rollout.Log
	down := outages(s)
	why := rollout.Why()
	s.Down = len(down) > 0 && !serving
	switch {
	case s.State == AppPaused && rollout.Stalled != "":
		why = Say(rollout.Undoing(), " failed too (", rollout.Stalled, ") after ", why)
	case s.State == AppDegraded:
		why = cmp.Or(why, Say(good, " of ", wanted, " instances are ready"))
		for _, outage := range slices.Backward(down) {
			why = Say(outage, ". ", why)
		}
	}
	s.SetWhy(why)
	return s
}

// countInstances returns a service's status with its counts. It also counts the ready instances that no longer run,
// and the instances that will not become ready without intervention.
func countInstances(
	record AppRecord,
	service Service,
	instances []InstanceStatus,
) (d ServiceStatus, completed, stuck int) {
	d = ServiceStatus{Name: service.Name, Image: service.Spec.Image, Mode: service.Mode, Wanted: service.Replicas}
	d.Stopped = slices.Contains(record.StoppedServices, service.Name)
	slots := map[string]bool{}
	for _, i := range instances {
		if i.Service != service.Name {
			continue
		}
		slots[i.Slot] = true
		if i.State.Runs() {
			d.Runs++
		}
		switch {
		case d.Stopped:
		case i.Good(service):
			d.Good++
			if !i.State.Runs() {
				completed++
			} else if i.crashing() {
				d.Crashing++
			}
		case !i.onTheWay() && !i.replaced(service, instances):
			stuck++
		}
	}
	if d.Stopped {
		d.Wanted = 0
	} else if service.Mode == ModeGlobal {
		d.Wanted = len(slots)
	}
	return d, completed, stuck
}

func stateOf(record AppRecord, rollout Rollout, missing, unhealthy int) AppState {
	switch {
	case record.Stopped:
		return AppStopped
	case !rollout.of(record), rollout.State == RolloutUpdating:
		return AppDeploying
	case rollout.Paused():
		return AppPaused
	case rollout.State == RolloutRollingBack:
		return AppRollingBack
	case missing > 0 && unhealthy > 0:
		return AppDegraded
	case missing > 0: // for example, after a restart
		return AppDeploying
	case rollout.State == RolloutRolledBack:
		return AppRolledBack
	}
	return AppRunning
}

// Good reports whether the instance is ready. So is one that is Idle, or has completed and will not be restarted.
func (i InstanceStatus) Good(s Service) bool {
	switch i.State {
	case StateHealthy, StateIdle:
		return true
	case StateRunning:
		return !i.Checked(s.Spec.Readiness())
	case StateStopped:
		if i.Halted && !i.Completed { // it exited because it was told to stop
			return false
		}
		staysStopped := s.Spec.Restart.Policy == RestartNo || s.Spec.Restart.Policy == RestartOnFailure
		return i.ExitCode == 0 && !s.IsJob() && staysStopped
	case StateLost:
		return i.Completed
	}
	return false
}

// Ready reports whether the instance is healthy, idle, or running without a health check.
func (i InstanceStatus) Ready() bool {
	return i.State == StateHealthy || i.State == StateIdle || i.State == StateRunning && !i.Checked(nil)
}

// loopCrashes is the number of consecutive crashes that make a crash loop.
const loopCrashes = 2

// crashing reports whether the instance is in a crash loop. Failures alone would also count failed pulls.
func (i InstanceStatus) crashing() bool { return min(i.Failures, i.Restarts) >= loopCrashes }

// replaced reports whether the instance has stopped, and another one in its slot is ready.
func (i InstanceStatus) replaced(s Service, instances []InstanceStatus) bool {
	return i.State == StateStopped && slices.ContainsFunc(instances, func(o InstanceStatus) bool {
		return o.Service == i.Service && o.Slot == i.Slot && o.Good(s)
	})
}

// onTheWay reports whether an instance that is not ready can become ready without intervention.
func (i InstanceStatus) onTheWay() bool {
	switch i.State {
	case StatePending:
		return i.Node != "" || i.Preparing // otherwise no node can run it
	case StateStopped:
		return !slices.Contains([]ReasonCode{ReasonStoppedLocally, ReasonMaintenance, ReasonDisplaced}, i.Why().Code)
	case StatePulling, StateStarting, StateRunning, StateStopping:
		return true
	}
	return false
}

// unreachable describes the services that cannot reach a service that they refer to, because the two run on different
// nodes and share no cluster-wide network.
func (a App) unreachable(instances []InstanceStatus) (out []string) {
	at := map[string]string{}
	for _, s := range a.Services {
		if s.Mode != ModeReplicated || s.Replicas != 1 {
			continue // replicas are spread out, so some of them can reach the other service
		}
		for _, i := range instances {
			if i.Service == s.Name && i.State.Runs() && i.NodeName != "" {
				at[s.Name] = i.NodeName
			}
		}
	}
	for _, s := range a.Services {
		for _, o := range a.Services {
			parted := at[s.Name] != "" && at[o.Name] != "" && at[s.Name] != at[o.Name]
			if parted && slices.Contains(s.Placement.Beside, o.Name) && !a.Reaches(s, o) && !besideByGuess(s, o) {
				apart := fmt.Sprintf("%s on %s cannot reach %s on %s", s.Name, at[s.Name], o.Name, at[o.Name])
				out = append(out, apart+": "+whyUnreachable(s, o))
			}
		}
	}
	return out
}

// TroublePatience is how long a node or instance may be unhealthy before an alert is raised. Most problems clear up
// within that time.
const TroublePatience = time.Minute

// troubleFailures consecutive failures take about TroublePatience with the default backoff. They are counted because
// each attempt resets Since.
const troubleFailures = 7

// SlotName returns the name of the instance's slot, which stays the same when the container is replaced.
func (i InstanceStatus) SlotName() string { return i.App + "/" + i.Service + "-" + i.Slot }

// Unwell returns the instances that have been failing or stuck for longer than TroublePatience.
func Unwell(instances []InstanceStatus, now time.Time) []InstanceStatus {
	// A Pending instance is fine while another instance of its app is in transition, since it may be waiting for that
	// one, or while the instance that it replaces is running.
	fine := map[string]bool{}
	for _, i := range instances {
		switch i.State {
		case StatePulling, StateStarting, StateStopping:
			fine[i.App] = true
		case StateRunning, StateHealthy, StateIdle:
			fine[i.SlotName()] = true
			if i.State == StateRunning && i.Checked(nil) { // no health check result yet
				fine[i.App] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(instances), func(i InstanceStatus) bool {
		switch i.State {
		case StatePending:
			if fine[i.App] || fine[i.SlotName()] || i.Preparing {
				return true
			}
		case StateBackOff, StateFailed, StateUnhealthy:
			if i.Failures >= troubleFailures {
				return false
			}
		default:
			return true
		}
		// There is no record of how long an instance has been unschedulable.
		return i.Node != "" && (i.Since.IsZero() || now.Sub(i.Since) <= TroublePatience)
	})
}

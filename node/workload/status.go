package workload

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// AppState is how an app is as a whole.
type AppState string

const (
	// AppRunning: everything that is wanted is good.
	AppRunning AppState = "Running"
	// AppDeploying: a revision is being put in place, or instances start.
	AppDeploying AppState = "Deploying"
	// AppDegraded: something that is wanted is not good.
	AppDegraded AppState = "Degraded"
	// AppRollingBack: the wanted revision failed, and the last good one returns;
	// with AppRolledBack it has.
	AppRollingBack AppState = "RollingBack"
	AppRolledBack  AppState = "RolledBack"
	// AppPaused: the wanted revision failed, and there is none to go back to, or a
	// person decides.
	AppPaused  AppState = "Paused"
	AppStopped AppState = "Stopped"
)

// AppStatus is what people see of an app.
type AppStatus struct {
	Name string `json:"name"`
	// Revision that is wanted, and the one that runs: they differ after a
	// rollback that piccolo made by itself.
	Revision int `json:"revision"`
	Running  int `json:"running_revision"`
	// Previous is what a rollback without a number goes back to; 0 for none.
	Previous int      `json:"previous_revision,omitempty"`
	State    AppState `json:"state"`
	// Reason in words, and the last lines of what failed.
	Reason   string          `json:"reason,omitempty"`
	Log      []string        `json:"log,omitempty"`
	Services []ServiceStatus `json:"services"`
	// Down reports that every service is down, except for jobs that have completed.
	Down bool `json:"down,omitempty"`
	// Unreachable says which services do not reach others that they name.
	Unreachable []string `json:"unreachable,omitempty"`
	// Generation of the record that this tells of.
	Generation int64 `json:"generation,omitempty"`
	// Since is when the rollout came into its state. CreatedAt and By are of the
	// wanted revision.
	Since     time.Time `json:"since"`
	CreatedAt time.Time `json:"created_at"`
	By        string    `json:"by"`
}

// ServiceStatus is one service of an AppStatus.
type ServiceStatus struct {
	Name  string `json:"name"`
	Image string `json:"image"`
	Mode  Mode   `json:"mode"`
	// Wanted instances, those whose container runs, and those that are good: they
	// run, and are healthy where that is checked.
	Wanted int `json:"wanted"`
	Runs   int `json:"running"`
	Good   int `json:"good"`
	// Down is set while the service has no ready instance: a sentence that names it and the cause.
	Down string `json:"down,omitempty"`
}

// Settled reports whether nothing is being changed any more.
func (s AppStatus) Settled() bool {
	return s.State != AppDeploying && s.State != AppRollingBack
}

// Describe tells how an app is. instances are all that there are of it, those
// that are placed nowhere included.
func Describe(record AppRecord, shown App, rollout Rollout, instances []InstanceStatus) AppStatus {
	s := AppStatus{
		Name: record.Name, Revision: record.Revision, Running: rollout.Good, Services: []ServiceStatus{},
		Generation: record.Generation, Since: rollout.Since, CreatedAt: shown.CreatedAt, By: shown.By,
	}
	s.Previous = rollout.Before
	if rollout.Good != record.Revision {
		s.Previous = rollout.Good
	}
	s.Unreachable = shown.unreachable(instances)
	good, wanted, unwell, serving := 0, 0, 0, false
	rollingOut := !rollout.of(record) || rollout.State == RolloutUpdating || rollout.State == RolloutRollingBack
	for _, service := range shown.Services {
		d := ServiceStatus{Name: service.Name, Image: service.Spec.Image, Mode: service.Mode, Wanted: service.Replicas}
		slots, completed := map[string]bool{}, 0
		for _, i := range instances {
			if i.Service != service.Name {
				continue
			}
			slots[i.Slot] = true
			if i.State.Runs() {
				d.Runs++
			}
			switch {
			case i.Good(service):
				d.Good++
				if !i.State.Runs() {
					completed++
				}
			case !i.onTheWay():
				unwell++
			}
		}
		if service.Mode == ModeGlobal {
			d.Wanted = len(slots)
		}
		if d.Wanted > 0 && d.Good == 0 && !record.Stopped {
			if why := shown.whyDown(service, instances, rollingOut); why != "" {
				d.Down = record.Name + "/" + service.Name + " is down" + why
			}
		}
		serving = serving || d.Down == "" && d.Wanted > completed
		d.Good = min(d.Good, d.Wanted) // an update may have more for a while
		good, wanted = good+d.Good, wanted+d.Wanted
		s.Services = append(s.Services, d)
	}
	slices.SortFunc(s.Services, func(a, b ServiceStatus) int { return cmp.Compare(a.Name, b.Name) })
	s.State, s.Reason, s.Log = stateOf(record, rollout, wanted-good, unwell), rollout.Reason, rollout.Log
	outages := Outages(s)
	s.Down = len(outages) > 0 && !serving
	switch {
	case s.State != AppDegraded:
	case len(outages) > 0 && s.Reason != "":
		s.Reason = strings.Join(outages, ". ") + ". " + s.Reason
	case s.Reason == "":
		s.Reason = strings.Join(append(outages, fmt.Sprintf("%d of %d instances are ready", good, wanted)), ". ")
	}
	return s
}

func stateOf(record AppRecord, rollout Rollout, missing, unwell int) AppState {
	switch {
	case record.Stopped:
		return AppStopped
	case !rollout.of(record), rollout.State == RolloutUpdating:
		return AppDeploying
	case rollout.State == RolloutRollingBack:
		return AppRollingBack
	case rollout.State == RolloutPaused:
		return AppPaused
	case missing > 0 && unwell > 0:
		return AppDegraded
	case missing > 0: // started again, say
		return AppDeploying
	case rollout.State == RolloutRolledBack:
		return AppRolledBack
	}
	return AppRunning
}

// Good reports whether an instance is as its service wants it. One that has done
// its work, and is not to be started again, is.
func (i InstanceStatus) Good(s Service) bool {
	switch i.State {
	case StateHealthy:
		return true
	case StateRunning:
		return !i.Checked(s.Spec.Health)
	case StateStopped:
		return i.ExitCode == 0 && (s.Spec.Restart.Policy == RestartNo || s.Spec.Restart.Policy == RestartOnFailure)
	case StateLost:
		return i.Completed
	}
	return false
}

// onTheWay reports whether an instance that is not good yet may become so without
// anything else happening.
func (i InstanceStatus) onTheWay() bool {
	switch i.State {
	case StatePending:
		return i.Node != "" // else it fits nowhere
	case StateStopped:
		return i.Reason != StoppedLocally && i.Reason != StoppedInMaintenance
	case StatePulling, StateStarting, StateRunning, StateStopping:
		return true
	}
	return false
}

// unreachable says which services do not reach others that they name, since these are on
// other nodes and no network of theirs leads there.
func (a App) unreachable(instances []InstanceStatus) (out []string) {
	at := map[string]string{}
	for _, s := range a.Services {
		if s.Mode != ModeReplicated || s.Replicas != 1 {
			continue // several are spread, and some of them reach it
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
			if parted && slices.Contains(s.Placement.Beside, o.Name) && !a.Reaches(s, o) {
				out = append(out, fmt.Sprintf("%s on %s does not reach %s, which is on %s", s.Name, at[s.Name], o.Name, at[o.Name]))
			}
		}
	}
	return out
}

// TroublePatience is how long a node or an instance may be in trouble before somebody
// is told: most of it passes by itself.
const TroublePatience = time.Minute

// troubleFailures in a row take about TroublePatience with the default pauses between
// attempts. Each attempt begins a new state.
const troubleFailures = 7

// SlotName is the name of an instance's place: a new container for it has the same.
func (i InstanceStatus) SlotName() string { return i.App + "/" + i.Service + "-" + i.Slot }

// Unwell are the instances that are in trouble for longer than TroublePatience.
func Unwell(instances []InstanceStatus, now time.Time) []InstanceStatus {
	// What is Pending is no trouble while something of its app is on the way, which it
	// may wait for, or while the one that it is to replace runs.
	fine := map[string]bool{}
	for _, i := range instances {
		switch i.State {
		case StatePulling, StateStarting, StateStopping:
			fine[i.App] = true
		case StateRunning, StateHealthy:
			fine[i.SlotName()] = true
			if i.State == StateRunning && i.Checked(nil) { // its health is not known yet
				fine[i.App] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(instances), func(i InstanceStatus) bool {
		switch i.State {
		case StatePending:
			if fine[i.App] || fine[i.SlotName()] {
				return true
			}
		case StateBackOff, StateFailed, StateUnhealthy:
			if i.Failures >= troubleFailures {
				return false
			}
		default:
			return true
		}
		// Since when one fits on no node is not known.
		return i.Node != "" && (i.Since.IsZero() || now.Sub(i.Since) <= TroublePatience)
	})
}

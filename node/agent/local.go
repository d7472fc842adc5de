package agent

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// localName is the cache entry that holds the local stops.
const localName = "local"

// ErrNoInstance is returned if the node's plan has no matching instance.
var ErrNoInstance = errors.New("no instance on this node")

// localStop records that the user stopped an instance on the node itself, overriding the plan.
type localStop struct {
	At time.Time `json:"at"`
	// Offline is true if no master was reachable at the time. Such a stop ends when a master is reached.
	Offline bool `json:"offline,omitempty"`
}

// Act stops, starts or restarts this node's instances of an app, or of some of its services, at the request of a local
// user. The change is saved before it takes effect. It takes effect even if saving fails, because the app may be what
// filled the disk.
//
// A stop lasts until the instance is started or restarted, or the plan removes or stops it. A stop made while offline
// also ends when a master is reached.
//
// Act returns ErrNoInstance if nothing matches, and topology.ErrTransition on a start or restart of instances that the
// plan has stopped.
func (a *Agent) Act(app string, services []string, do workload.LocalAction) (done workload.LocalChange, err error) {
	a.acting.Lock()
	defer a.acting.Unlock()
	ids, err := a.localTargets(app, services, do)
	if err != nil {
		what := app
		if len(services) > 0 {
			what += "/" + strings.Join(services, ", "+app+"/")
		}
		return done, fmt.Errorf("%s %s: %w", do, what, err)
	}
	a.mu.Lock()
	stops := maps.Clone(a.stops)
	stop := localStop{At: a.opts.Now(), Offline: !a.status.Mode.Attached()}
	a.mu.Unlock()
	changed := []string{}
	for _, id := range ids {
		had, stopped := stops[id]
		switch {
		case do == workload.LocalStop && (!stopped || had.Offline && !stop.Offline): // make an offline stop permanent
			stops[id] = stop
			changed = append(changed, id)
		case do != workload.LocalStop && stopped:
			delete(stops, id)
			changed = append(changed, id)
		case do == workload.LocalRestart:
			changed = append(changed, id)
		}
	}
	if err := a.setLocalStops(stops); err != nil {
		a.opts.Logger.Warn("cannot save the local change; it will be lost when the daemon restarts", "error", err)
		done.Unkept = err.Error()
	}
	if do == workload.LocalRestart {
		a.work.Restart(ids)
	}
	if len(changed) > 0 {
		a.event("Local", workload.SeverityInfo, fmt.Sprintf("local %s: %s", do, strings.Join(changed, ", ")))
	}
	unchanged := func(s workload.InstanceStatus) bool { return !slices.Contains(changed, s.ID) }
	done.Instances = slices.DeleteFunc(a.Instances(), unchanged)
	return done, nil
}

// localTargets returns the IDs of the instances that a local action applies to.
func (a *Agent) localTargets(app string, services []string, do workload.LocalAction) ([]string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var ids, halted []string
	for _, i := range a.plan.Instances {
		switch {
		case i.App != app, len(services) > 0 && !slices.Contains(services, i.Service):
		case i.Stopped:
			halted = append(halted, i.ID)
		default:
			ids = append(ids, i.ID)
		}
	}
	switch {
	case len(ids)+len(halted) == 0:
		return nil, ErrNoInstance
	case len(ids) == 0 && do != workload.LocalStop:
		// A stop succeeds without a record, which the next plan would remove.
		return nil, fmt.Errorf("%w: stopped by the cluster's plan", topology.ErrTransition)
	}
	return ids, nil
}

// StoppedLocally returns the sorted IDs of the locally stopped instances.
func (a *Agent) StoppedLocally() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Sorted(maps.Keys(a.stops))
}

// setLocalStops saves stops and applies them even if saving fails. The caller must hold acting.
func (a *Agent) setLocalStops(stops map[string]localStop) error {
	a.mu.Lock()
	same := maps.Equal(stops, a.stops) && !a.stopsUnsaved
	a.mu.Unlock()
	if same {
		return nil
	}
	var err error
	if len(stops) == 0 {
		err = a.opts.Cache.Remove(localName)
	} else {
		_, err = cache.Save(a.opts.Cache, localName, stops)
	}
	a.mu.Lock()
	a.stops = stops
	a.stopsUnsaved = err != nil
	a.mu.Unlock()
	a.work.Suspend(slices.Collect(maps.Keys(stops)))
	if err != nil {
		return fmt.Errorf("save local stops: %w", err)
	}
	return nil
}

// Halt keeps the plan's instances stopped until the daemon exits. Otherwise a node that is leaving would restart the
// containers being stopped.
func (a *Agent) Halt() {
	a.acting.Lock()
	defer a.acting.Unlock()
	a.mu.Lock()
	var ids []string
	for _, i := range a.plan.Instances {
		ids = append(ids, i.ID)
	}
	a.mu.Unlock()
	a.work.Suspend(ids)
}

// loadLocalStops restores the local stops saved by a previous daemon.
func (a *Agent) loadLocalStops() {
	a.stops = map[string]localStop{}
	stops, err := cache.Load[map[string]localStop](a.opts.Cache, localName)
	switch {
	case err == nil:
		maps.Copy(a.stops, stops.Value)
		a.work.Suspend(slices.Collect(maps.Keys(a.stops)))
	case !errors.Is(err, cache.ErrNotFound):
		a.opts.Logger.Error("cannot read local stops; following the plan", "error", err)
	}
}

// endLocalStops removes the local stops of instances that the plan has removed or stopped. If a master has confirmed
// the plan as the latest, it also removes the stops made while offline.
func (a *Agent) endLocalStops(confirmed bool) {
	a.acting.Lock()
	defer a.acting.Unlock()
	a.mu.Lock()
	stops := maps.Clone(a.stops)
	wanted := map[string]bool{}
	for _, i := range a.plan.Instances {
		wanted[i.ID] = !i.Stopped
	}
	a.mu.Unlock()
	var lifted []string
	for _, id := range slices.Sorted(maps.Keys(stops)) {
		if s := stops[id]; !wanted[id] || s.Offline && confirmed {
			delete(stops, id)
			if wanted[id] {
				lifted = append(lifted, id)
			}
		}
	}
	if err := a.setLocalStops(stops); err != nil {
		a.opts.Logger.Warn("cannot save local stops; "+
			"after a daemon restart, the old ones apply until a master is reached", "error", err)
	}
	if len(lifted) > 0 {
		a.opts.Logger.Info("reconnected to a master; starting locally stopped instances as planned",
			"instances", lifted)
		a.event("Local", workload.SeverityInfo,
			"reconnected to a master; starting locally stopped instances: "+strings.Join(lifted, ", "))
	}
}

package apps

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Hooks are the points at which the scheduler consults features. They must be set before the Manager runs. The
// functions are called concurrently, on every master, and must not block.
type Hooks struct {
	// Homes return overrides of where data is, by workload.Data.Key.
	Homes []func() map[string]workload.Home
	// Plans holds the features that add to the plans, by name.
	Plans map[string]PlanHook
	// Admit may refuse an app before it is stored.
	Admit []func(workload.App) error
	// ImageUsers name what uses the image with a digest, besides the apps' revisions. Such an image is not removed.
	ImageUsers []func(digest string) []string
	// Fences return checks that fail if a feature's records have changed since the call. Plans are written with them.
	Fences []func() store.Op
	// Suspension returns the planned outage of the cluster, if there is one. It must not be set to nil.
	Suspension func() Suspension
}

// PlanHook is called once for each schedule, with the instances by node ID. The function that it returns gives a
// feature's part of a node's plan, or nil.
type PlanHook func(instances map[string][]workload.Instance) func(node string) any

func (h *Hooks) homes() map[string]workload.Home {
	all := map[string]workload.Home{}
	for _, list := range h.Homes {
		for key, home := range list() {
			all[key] = all[key].Merge(home)
		}
	}
	return all
}

func (h *Hooks) fences() []store.Op {
	var ops []store.Op
	for _, fence := range h.Fences {
		ops = append(ops, fence())
	}
	return ops
}

func (h *Hooks) admit(app workload.App) error { return firstError(app, h.Admit...) }

// featurePlans returns the features' parts of the plans, by node ID and feature name.
func (h *Hooks) featurePlans(
	boards []placement.Board, instances map[string][]workload.Instance,
) (map[string]map[string]json.RawMessage, error) {
	all := map[string]map[string]json.RawMessage{}
	for name, hook := range h.Plans {
		partFor := hook(instances)
		for _, b := range boards {
			part, err := json.Marshal(partFor(b.Node.ID))
			if err != nil {
				return nil, fmt.Errorf("plan %s for %s: %w", name, b.Node.Name, err)
			}
			if string(part) == "null" {
				continue
			}
			if all[b.Node.ID] == nil {
				all[b.Node.ID] = map[string]json.RawMessage{}
			}
			all[b.Node.ID][name] = part
		}
	}
	return all, nil
}

// Standing returns the revisions that the apps run or are changing to, sorted by name. They must not be modified.
func (m *Manager) Standing() []workload.App {
	var out []workload.App
	for _, r := range m.apps.All() {
		app, ok := m.revisions.Get(revisionKey(r.Key, r.Value.Revision))
		if rollout, _ := m.rollouts.Get(r.Key); rollout.Value.WentBack(r.Value) {
			if good, kept := m.revisions.Get(revisionKey(r.Key, rollout.Value.Good)); kept {
				app = good
			}
		}
		if ok {
			out = append(out, app.Value)
		}
	}
	return out
}

// Rollout returns an app's record and rollout, or false if there is no such app.
func (m *Manager) Rollout(app string) (workload.AppRecord, workload.Rollout, bool) {
	record, ok := m.apps.Get(app)
	rollout, _ := m.rollouts.Get(app)
	return record.Value, rollout.Value, ok
}

// Candidates returns the IDs of the nodes that can run some services of app together, best first, regardless of their
// data. The app need not be deployed.
func (m *Manager) Candidates(app workload.App, services []string) []string {
	s, _, err := m.changeApp(app, nil)
	if err != nil {
		return nil
	}
	return s.Candidates(app.Name, services)
}

// Situation returns the scheduler's current input. What it refers to must not be modified.
func (m *Manager) Situation() (placement.Situation, error) { return m.situation(nil) }

// SituationWith is like Situation, as if app had just been deployed. It fails for an app that is too large to plan.
func (m *Manager) SituationWith(app workload.App) (placement.Situation, error) {
	if err := firstError(app, m.withinLimits, m.withinPortLimit); err != nil {
		return placement.Situation{}, err
	}
	s, _, err := m.changeApp(app, nil)
	return s, err
}

// Outlives reports whether an app still runs on a node that is lost only because its daemon was stopped.
func (m *Manager) Outlives(n topology.Node, app string) bool {
	report, _ := m.opts.Reports.Get(n.ID)
	running := m.outlivingDaemon(n, report.Value)
	return slices.ContainsFunc(report.Value.Instances, func(i workload.InstanceStatus) bool {
		return i.App == app && running[i.ID]
	})
}

// Users returns the IDs of the nodes on which a container that mounts the data with the given key may be running.
func (m *Manager) Users(key string) []string {
	var out []string
	for _, n := range m.opts.Nodes.All() {
		plan, _ := m.opts.Plans.Get(n.Key)
		report, _ := m.opts.Reports.Get(n.Key)
		statuses := report.Value.Instances
		planned := func(i workload.Instance) bool {
			halted := func(s workload.InstanceStatus) bool {
				return s.ID == i.ID && s.Halted && s.StopMark == i.StopMark
			}
			return mounts(i, key) && (!i.Stopped || !slices.ContainsFunc(statuses, halted))
		}
		leaving := func(s workload.InstanceStatus) bool {
			return !s.Halted && !hasInstance(plan.Value.Instances, s.ID) && m.mayMount(s, key)
		}
		if slices.ContainsFunc(plan.Value.Instances, planned) || slices.ContainsFunc(statuses, leaving) {
			out = append(out, n.Key)
		}
	}
	return out
}

func mounts(i workload.Instance, key string) bool {
	if key == workload.AnonymousKey(i.App, i.Service) {
		return true
	}
	return slices.ContainsFunc(i.Spec.Mounts, func(m workload.Mount) bool { return m.DataKey(i.App, i.Volumes) == key })
}

// mayMount reports whether an instance that is in no plan mounts the data in any revision of its app. For a removed
// app, only the key can show that.
func (m *Manager) mayMount(s workload.InstanceStatus, key string) bool {
	revisions := m.sharedRevisions(s.App)
	if len(revisions) == 0 {
		return strings.HasPrefix(key, s.App+":") ||
			strings.HasPrefix(key, workload.VolumeName(s.App, "", workload.Volume{}))
	}
	return slices.ContainsFunc(revisions, func(a workload.App) bool {
		service := a.Service(s.Service)
		return service != nil && mounts(a.Instance(*service), key)
	})
}

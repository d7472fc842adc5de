package clusters

import (
	"cmp"
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

// canaryLabel, with the value true, marks the children that may receive an update first.
const canaryLabel = "canary"

// trial is the state of an update, which runs on one child, the canary, before the others receive it. The verdict is
// stored, because the canary's later state says nothing about the update: its own users may roll it back.
type trial struct {
	// Canary is the child's ID, or empty until one is available.
	Canary string `json:"canary,omitempty"`
	Passed bool   `json:"passed,omitempty"`
	// FailedOn is the name of the child on which the update failed.
	FailedOn string `json:"failed_on,omitempty"`
}

// withheld reports whether a child must wait for the canary.
func (a clusterApp) withheld(child string) bool {
	return a.Trial != nil && !a.Trial.Passed && a.Trial.Canary != child
}

// newTrial returns the trial for the next revision of an app, or nil if that is not an update. A corrected update goes
// to the same canary, so that repeated attempts do not break one child after another.
func (m *manager) newTrial(app string) *trial {
	r, ok := m.apps.Get(app)
	switch last := r.Value.Trial; {
	case !ok || r.Value.Removed:
		return nil
	case last != nil && !last.Passed && m.liveSummary(last.Canary) != nil:
		return &trial{Canary: last.Canary}
	}
	return &trial{}
}

func healthy(a workload.AppSummary) bool { return a.State == workload.AppRunning && !a.Failing }

// nextTrial returns the state of an update's trial, given the children that may receive the update.
func nextTrial(a clusterApp, children []workload.ChildCluster) trial {
	t := *a.Trial
	name := a.App.Name
	if t.Passed || t.FailedOn != "" {
		return t
	}
	labeled := func(c workload.ChildCluster) bool { return c.Labels[canaryLabel] == "true" }
	anyLabeled := slices.ContainsFunc(children, labeled)
	var best workload.ChildCluster
	for _, c := range children {
		app, runs := appOf(c.Summary, name)
		current := c.Summary.ParentApps[name] == a.Revision
		switch {
		case anyLabeled && !labeled(c), whyIgnored(c.Summary, name) != "", current && !runs:
		case c.ID == t.Canary:
			t.Passed = current && healthy(app)
			failedStates := []workload.AppState{workload.AppRollingBack, workload.AppRolledBack, workload.AppPaused}
			if current && slices.Contains(failedStates, app.State) {
				t.FailedOn = c.Name
			}
			return t
		case c.Connected:
			// Where the app is already unhealthy, the update could fail for another reason.
			if other, _ := appOf(best.Summary, name); best.ID == "" || !healthy(other) && healthy(app) {
				best = c
			}
		}
	}
	return trial{Canary: best.ID}
}

// judgeTrials chooses the canaries and stores their verdicts.
func (m *manager) judgeTrials(ctx context.Context, w records.Writer) (again time.Duration) {
	for _, r := range m.apps.All() {
		a := r.Value
		if a.Trial == nil || a.Trial.Passed {
			continue
		}
		next := nextTrial(a, slices.DeleteFunc(m.childStates(), func(c workload.ChildCluster) bool {
			return !a.For(c.Name, c.Labels) || m.lostSince(a.Revision, c.ID)
		}))
		if next == *a.Trial {
			continue
		}
		a.Trial = &next
		if err := w.Commit(ctx, m.apps.Put(r.Key, r.Revision, a)); err != nil && ctx.Err() == nil {
			m.h.Logger.Info("cannot store the progress of an update of child clusters; retrying",
				"app", r.Key, "error", err)
			again = writeTimeout
		}
	}
	return again
}

// whyWithheld explains what the other children wait for, and reports whether the user must act.
func (m *manager) whyWithheld(a clusterApp) (why string, stopped bool) {
	switch canary := m.name(a.Trial.Canary); {
	case a.Trial.FailedOn != "":
		return "the update stopped because it failed on " + a.Trial.FailedOn, true
	case m.attempt(a.Trial.Canary, a.App.Name).refusal != "":
		return "the update stopped because " + canary + " rejected it", true
	default:
		return "waiting for the update to run on " + cmp.Or(canary, "a connected canary") + " first", false
	}
}

// stoppedUpdates returns an alert for each update that other children will not receive.
func (m *manager) stoppedUpdates() (out []workload.Alert) {
	for _, a := range m.apps.Values() {
		waits := func(c workload.ChildCluster) bool { return a.For(c.Name, c.Labels) && a.withheld(c.ID) }
		if a.Trial == nil || a.Trial.Passed || !slices.ContainsFunc(m.childStates(), waits) {
			continue
		}
		if why, stopped := m.whyWithheld(a); stopped {
			out = append(out, workload.Alert{
				ID:       a.App.Name,
				Kind:     "ClusterUpdateStopped",
				Cluster:  m.name(a.Trial.Canary),
				Severity: workload.SeverityWarning,
				Message:  "app " + a.App.Name + ": " + why,
				Hint: "run `piccolo cluster app ls` for the cause, and deploy again; " +
					"the label canary=true selects the child that is updated first",
			})
		}
	}
	return out
}

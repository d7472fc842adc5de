package apps

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

const (
	// adoptionTimeout limits how long a change waits for an adoption, and adoptionPoll is how often it checks.
	adoptionTimeout = 20 * time.Second
	adoptionPoll    = 100 * time.Millisecond
)

// awaitAdoption lets a revision that adopts an anonymous volume become the good one before another replaces it. If that
// one failed, the service would otherwise return to the anonymous volume, without the writes since the copy.
func (m *Manager) awaitAdoption(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, adoptionTimeout)
	defer cancel()
	for m.adopting(name) && wake.Sleep(ctx, adoptionPoll) {
	}
}

func (m *Manager) adopting(name string) bool {
	current, _ := m.currentRevision(name) // zero for a new app
	record, _ := m.apps.Get(name)
	rollout, _ := m.rollouts.Get(name)
	unfinished := rollout.Value.Revision != current.Revision || rollout.Value.State == workload.RolloutUpdating
	return current.By == workload.AdoptedBy && !record.Value.Stopped && unfinished
}

// keepsAnonymousData rejects a revision after which a service would start without the data in its anonymous volumes.
func (m *Manager) keepsAnonymousData(app workload.App) error {
	before, _ := m.currentRevision(app.Name) // zero for a new app
	return partsFromAnonymous(before, app, m.Placed(app.Name))
}

// partsFromAnonymous returns an error if app renames a service with anonymous data, or scales it to 0. Such a volume
// belongs to the service's instance, so neither another name nor a later instance would get it.
func partsFromAnonymous(before, app workload.App, placed []workload.InstanceStatus) error {
	for _, i := range placed {
		was := before.Service(i.Service)
		targets := was.AnonymousData(i)
		if len(targets) == 0 {
			continue
		}
		hint := ""
		now := app.Service(i.Service)
		switch {
		case now == nil && hasSuccessor(before, app, was):
			hint = "keep the name " + was.Name + ", or give up those files by removing it in a deploy of its own"
		case now != nil && now.Mode != workload.ModeGlobal && now.Replicas == 0 && now.KeepsAnonymous(targets[0]):
			hint = fmt.Sprintf("run `piccolo app stop %s/%s` instead, or declare the files disposable with `%s`",
				app.Name, was.Name, workload.DisposableLine(targets...))
		default:
			continue
		}
		return records.Refusef(hint, "%w",
			topology.Invalidf("%s has data in its anonymous volume at %s, and would start again without it",
				was.Name, targets[0]))
	}
	return nil
}

// hasSuccessor reports whether a new service continues a removed one: it has the same image, or takes over its data.
func hasSuccessor(before, app workload.App, was *workload.Service) bool {
	image, _ := imageref.Parse(was.Spec.Image) // stored images are valid
	written := was.Spec.Writes(before.Name, before.Volumes)
	for _, s := range app.Services {
		if before.Service(s.Name) != nil {
			continue
		}
		own, _ := imageref.Parse(s.Spec.Image)
		if own.Name == image.Name || s.Spec.Writes(app.Name, app.Volumes).Overlaps(written) {
			return true
		}
	}
	return false
}

package anonymous

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// adoptionDelay lets those who wait for an app's revision see it finish, before an adoption replaces it.
	adoptionDelay = 3 * time.Second
	// adoptionPause is the delay before a step of an adoption is repeated, and callTimeout limits a step.
	adoptionPause = 20 * time.Second
	callTimeout   = 30 * time.Second
)

// attempt is when the next step of a volume's adoption may run, and why the last one failed.
type attempt struct {
	next time.Time
	err  error
}

// needsAdoption reports whether a service's anonymous volume at target lacks the protection of its other data, and
// cannot get it by being enclosed in that data.
func needsAdoption(app workload.App, service *workload.Service, target string) bool {
	if service == nil || !service.KeepsAnonymous(target) || app.ProtectsPath(service.Name, target) {
		return false
	}
	_, replaced := service.Spec.MountAt(target)
	return !replaced && app.ProtectionOf(service) != workload.Protection{}
}

// adopt turns the written anonymous volumes of protected services into named volumes, with a new revision of the app.
// Disks, backups and restores then need to know nothing about anonymous volumes. Once that revision works, the
// original becomes an old copy.
func (s *Service) adopt(ctx context.Context, w records.Writer) (again time.Duration) {
	attempts := map[string]attempt{}
	for _, v := range s.All() {
		app, step := s.adoptionStep(v)
		if step == stepNone {
			continue
		}
		a, known := (*s.attempts.Load())[v.Name]
		if !known {
			a.next = time.Now().Add(adoptionDelay)
		}
		if !time.Now().Before(a.next) {
			stepCtx, cancel := context.WithTimeout(ctx, callTimeout)
			if step == stepRevise {
				a.err = s.revise(stepCtx, w, app)
			} else {
				a.err = s.call(stepCtx, v.Node.ID, request{Leave: v.Name})
			}
			cancel()
			a.next = time.Now().Add(adoptionPause)
		}
		attempts[v.Name] = a
		again = loop.Earlier(again, max(time.Until(a.next), time.Millisecond))
	}
	s.attempts.Store(&attempts)
	return again
}

// step is a step of a volume's adoption.
type step int

const (
	stepNone step = iota
	// stepRevise gives the service a named volume, and stepLeave makes the original an old copy.
	stepRevise
	stepLeave
)

// adoptionStep returns the step of a volume's adoption that is due, and the revision that its app runs.
func (s *Service) adoptionStep(v Volume) (app workload.App, _ step) {
	record, rollout, exists := s.h.Rollout(v.App)
	settled := exists && rollout.State == workload.RolloutDone && rollout.Good == record.Revision
	if !settled || v.Old() || v.Node.Status != topology.StatusReady {
		return app, stepNone
	}
	// The standing revisions are shared, which matters because this runs after every report.
	standing := s.h.Apps()
	at := slices.IndexFunc(standing, func(a workload.App) bool { return a.Name == v.App })
	if at < 0 || standing[at].Revision != record.Revision {
		return app, stepNone
	}
	app = standing[at].WithReplicas(record.Replicas)
	service := app.Service(v.Service)
	instance, planned := s.statusOf(v)
	if service == nil || !planned || instance.Container == "" {
		return app, stepNone
	}

	mounted := slices.Contains(instance.Anonymous, v.Target)
	m, _ := service.Spec.MountAt(v.Target)
	if app.Volumes[m.Source].Adopted && !mounted {
		return app, stepLeave
	}
	due := v.Written && mounted && !instance.Halted && needsAdoption(app, service, v.Target)
	if due && s.whyNoAdoption() == "" {
		return app, stepRevise
	}
	return app, stepNone
}

// whyNoAdoption returns why the cluster adopts no volumes for now, or "". A master of an earlier release would drop an
// adopted volume at the next deploy, and an upgrade that is still being monitored may return to that release.
func (s *Service) whyNoAdoption() string {
	nodes := s.h.Cluster.Nodes()
	if err := topology.Understood(nodes, workload.AnonymousFormat, "protecting it"); err != nil {
		return err.Error()
	}
	if slices.ContainsFunc(nodes, func(n topology.Node) bool { return s.h.PlanOf(n.ID).Upgrade != nil }) {
		return "it becomes a named volume when the upgrade has finished"
	}
	return ""
}

// revise adopts the due volumes of one service in a revision, so that it restarts only once. With a second service, the
// failure of either would return the other to its anonymous volume, without what it has written since the copy.
func (s *Service) revise(ctx context.Context, w records.Writer, app workload.App) error {
	due := slices.DeleteFunc(s.All(), func(v Volume) bool {
		_, step := s.adoptionStep(v)
		return v.App != app.Name || step != stepRevise
	})
	if len(due) == 0 {
		return nil
	}
	service := due[0].Service
	due = slices.DeleteFunc(due, func(v Volume) bool { return v.Service != service })
	var names []string
	change := apps.Change{By: workload.AdoptedBy, Reason: "protect anonymous volumes", Writer: w}
	next, _, err := s.h.Deployer().ReviseApp(ctx, app.Name, change, func(current *workload.App) error {
		if current.Revision != app.Revision {
			return fmt.Errorf("app %s is being updated", app.Name)
		}
		names = nil
		for _, v := range due {
			name := s.freeName(*current, workload.AdoptedName(v.Service, v.Target))
			*current = current.Adopt(v.Service, v.Target, name)
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, v := range due {
		s.h.Event(workload.Event{
			Kind: "App", App: v.App,
			Message: fmt.Sprintf("app %s: revision %d restarts %s, to protect its anonymous volume at %s as %s/%s",
				v.App, next.Revision, v.Service, v.Target, v.App, names[i]),
		})
	}
	return nil
}

// freeName returns the name, with a number if a volume has it. The files of such a volume, which a removed app may have
// left, would take the place of the service's current ones.
func (s *Service) freeName(app workload.App, preferred string) string {
	existing := s.h.Cluster.Volumes()
	name := preferred
	for n := 2; ; n++ {
		key := workload.VolumeName(app.Name, name, workload.Volume{})
		stored := slices.ContainsFunc(existing, func(v workload.KeptVolume) bool { return v.Name == key })
		defined := slices.ContainsFunc(app.Data(), func(d workload.Data) bool { return d.Name == name })
		_, located := s.places.Location(key)
		if !stored && !defined && !located && s.places.Writer(key) == "" {
			return name
		}
		name = preferred + "-" + strconv.Itoa(n)
	}
}

// whyNotAdopted returns why a volume that needs adoption is still anonymous, and what the user can do.
func (s *Service) whyNotAdopted(app workload.App, i workload.InstanceStatus, target string) (why, hint string) {
	hint = "if it is only a cache, set `" + workload.DisposableLine(target) + "` on the service"
	for _, v := range s.All() {
		failed := (*s.attempts.Load())[v.Name]
		if failed.err != nil && v.Target == target && slices.Contains(v.UsedBy, i.ID) {
			return "making it a named volume failed: " + failed.err.Error(), "fix that; " + hint
		}
	}
	if why := s.whyNoAdoption(); why != "" {
		return why, hint
	}
	return "it becomes a named volume when the app's latest revision runs",
		"see `piccolo app show " + app.Name + "`, and deploy again if the update has failed; " + hint
}

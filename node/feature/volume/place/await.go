package place

import (
	"context"
	"errors"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// busyTimeout outlasts the hold of a master that has died.
	busyTimeout  = leaseTime + 5*time.Second
	startTimeout = 2 * time.Minute
	awaitPoll    = 250 * time.Millisecond
)

var errBusy = api.Conflictf("another operation on this volume is in progress").
	WithHint("try again when it has finished")

// Await shows a step as the request's progress until done returns true, for as long as services may take to start.
func (s *Service) Await(ctx context.Context, step string, done func() bool) {
	await(ctx, startTimeout, step, done)
}

// AwaitReplaced waits until an instance is ready in another container, unless it is stopped or fails.
func (s *Service) AwaitReplaced(ctx context.Context, before workload.InstanceStatus) {
	s.Await(ctx, "restarting the service", func() bool {
		app, _ := s.h.Cluster.App(before.App) // zero if it was removed
		service := app.Service(before.Service)
		if service == nil {
			return true
		}
		pending := func(i workload.InstanceStatus) bool {
			if i.ID != before.ID || i.Node != before.Node {
				return false
			}
			stopped := i.Halted || i.Completed
			lost := i.State == workload.StateLost && s.Restarting(i.Node) == nil
			failing := i.Failures > before.Failures+1
			if stopped || lost || failing {
				return false
			}
			return i.Container == before.Container || !i.Good(*service)
		}
		return !slices.ContainsFunc(s.h.Status().Placed(before.App), pending)
	})
}

// await shows a step as the request's progress until done returns true, and reports whether it did so in time.
func await(ctx context.Context, timeout time.Duration, step string, done func() bool) bool {
	for deadline := time.Now().Add(timeout); !done(); {
		op.Report(ctx, op.Progress{Text: step})
		if time.Now().After(deadline) || !wake.Sleep(ctx, awaitPoll) {
			return false
		}
	}
	return true
}

// acquireOrWait is like acquire, but waits for a short or interrupted operation to end. It fails if that operation has
// moved the data.
func (s *Service) acquireOrWait(ctx context.Context, record holdRecord) (h *Hold, err error) {
	record.Operation = operation.Current(ctx).ID
	nodes := func() (ids []string) {
		for _, key := range record.Keys {
			l, _ := s.Location(key)
			ids = append(ids, l.Node)
		}
		return ids
	}

	before := nodes()
	await(ctx, busyTimeout, "waiting for another operation on the volume", func() bool {
		err = errBusy
		if !slices.ContainsFunc(s.holds.Values(), record.blockedBy) { // an attempt writes to the store
			h, err = s.acquire(ctx, record)
		}
		return !errors.Is(err, errBusy)
	})

	unmoved := func(was, is string) bool { return was == "" || was == is }
	if err == nil && !slices.EqualFunc(before, nodes(), unmoved) {
		h.Release() // the caller has prepared for the old node
		return nil, api.Conflictf("another operation has just moved this volume").WithHint("try again")
	}
	return h, err
}

// AwaitUnused waits until the containers of removed services have released the data.
func (s *Service) AwaitUnused(ctx context.Context, key string) {
	await(ctx, startTimeout, "waiting for the services to stop", func() bool {
		stillDefined := slices.ContainsFunc(s.All(), func(v Volume) bool { return v.Key == key })
		reachable := func(id string) bool {
			n, _ := s.h.Cluster.Node(id)
			return !n.Lost()
		}
		return stillDefined || !slices.ContainsFunc(s.h.Users(key), reachable)
	})
}

// AwaitStart waits until the services of the named volumes are ready again, unless the user has stopped them. If they
// fail or take minutes, it reports that as progress: the work on the volumes has succeeded regardless. It also waits
// for the services of further volumes that no app defines.
func (s *Service) AwaitStart(ctx context.Context, refs []string, further ...Volume) {
	var waiting []workload.InstanceStatus
	await(ctx, startTimeout, "starting the services", func() bool {
		waiting = nil
		for _, ref := range refs {
			if v, err := s.Find(ref); err == nil {
				waiting = append(waiting, s.unready(v)...)
			}
		}
		for _, v := range further {
			waiting = append(waiting, s.unready(v)...)
		}
		return !slices.ContainsFunc(waiting, s.mayBecomeReady)
	})
	for _, i := range waiting {
		text := i.App + "/" + i.Service + " is not ready yet; see `piccolo app show " + i.App + "`"
		op.Report(ctx, op.Progress{Text: text})
	}
}

// mayBecomeReady reports whether an instance that is not ready is worth waiting for.
func (s *Service) mayBecomeReady(i workload.InstanceStatus) bool {
	if i.Failures >= 2 || i.State == workload.StateFailed {
		return false
	}
	n, _ := s.h.Cluster.Node(i.Node)
	if n.Lost() && s.Restarting(n.ID) == nil {
		return false
	}
	return n.Status != topology.StatusMaintenance && !s.lacksData(i)
}

// lacksData reports whether an instance needs a volume that is on a lost or removed node.
func (s *Service) lacksData(i workload.InstanceStatus) bool {
	refusedByNode := i.Node != "" && i.State == workload.StatePending && i.ReasonCode != workload.ReasonPlanPending
	for _, v := range s.All() {
		mounted := v.App == i.App && slices.Contains(v.Services, i.Service)
		if !mounted || !v.TiedToNode() {
			continue
		}
		_, located := s.Location(v.Key)
		mayHaveReturned := v.Path != "" && !located && !refusedByNode
		if s.onLostNodes(v) || s.OnRemovedNode(v) && !mayHaveReturned {
			return true
		}
	}
	return false
}

// onLostNodes reports whether all members that have a volume are lost, and not expected back.
func (s *Service) onLostNodes(v Volume) bool {
	lost := false
	for _, id := range s.Nodes(v.Data) {
		n, err := s.h.Cluster.Node(id)
		if err != nil { // removed
			continue
		}
		if !n.Lost() || s.Restarting(id) != nil {
			return false
		}
		lost = true
	}
	return lost
}

// recordedNode returns the ID of the node to which the masters have assigned a volume, or "".
func (s *Service) recordedNode(v Volume) string {
	if v.Protection.Copies != nil {
		return s.Writer(v.Key)
	}
	l, _ := s.Location(v.Key) // zero unless it was moved or restored
	return l.Node
}

// unready returns the instances that should run on a volume, but are not ready.
func (s *Service) unready(v Volume) []workload.InstanceStatus {
	apps := s.h.Apps()
	at := slices.IndexFunc(apps, func(a workload.App) bool { return a.Name == v.App })
	record, _, _ := s.h.Rollout(v.App)
	if at < 0 || record.Stopped {
		return nil
	}
	var unready []workload.InstanceStatus
	all := withUpcoming(apps[at], s.h.Status().Instances(v.App))
	home := s.recordedNode(v)
	for _, i := range all {
		dataIsElsewhere := home != "" && i.Node != home
		n, _ := s.h.Cluster.Node(i.Node)
		absent := i.State == workload.StateLost || n.Status == topology.StatusMaintenance
		if absent && dataIsElsewhere {
			replaces := func(o workload.InstanceStatus) bool { return o.Service == i.Service && o.Node == home }
			if slices.ContainsFunc(all, replaces) {
				continue
			}
			// Its replacement is about to be placed.
			i.Node = home
			i.Failures = 0
		}
		service := apps[at].Service(i.Service)
		if service == nil || !slices.Contains(v.Services, i.Service) {
			continue
		}
		if !slices.Contains(record.StoppedServices, i.Service) && !i.Good(*service) {
			unready = append(unready, i)
		}
	}
	return unready
}

// withUpcoming adds a pending instance for each service that lacks its instances. An instance that has just become
// placeable is not listed until the leader has stored its plan.
func withUpcoming(app workload.App, instances []workload.InstanceStatus) []workload.InstanceStatus {
	for _, service := range app.Services {
		expected := service.Mode != workload.ModeGlobal && service.Replicas > 0
		listed := slices.ContainsFunc(instances, func(i workload.InstanceStatus) bool { return i.Service == service.Name })
		if expected && !listed {
			instances = append(instances, workload.InstanceStatus{
				App:     app.Name,
				Service: service.Name,
				State:   workload.StatePending,
			})
		}
	}
	return instances
}

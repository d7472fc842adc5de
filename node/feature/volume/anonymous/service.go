package anonymous

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Volume is an anonymous volume on a node.
type Volume struct {
	runner.AnonymousVolume
	App, Service string
	Node         topology.Node
	// UsedBy lists the instances in the node's plan that have the volume, or are about to. It is empty for an old copy.
	UsedBy []string
}

// Ref returns the volume's name on the command line: "APP/SERVICE-" and the start of its Podman name.
func (v Volume) Ref() string { return ref(v.AnonymousVolume) }

// Place returns the place of the volume's files.
func (v Volume) Place() transfer.Place { return transfer.Place{Volume: v.Name} }

// Service lists and copies anonymous volumes. It works on every master.
type Service struct {
	h      *feature.Host
	places *place.Service
	// attempts holds the adoptions in progress, by Podman name. Only adopt replaces it.
	attempts atomic.Pointer[map[string]attempt]
}

// New adds anonymous volumes to a node's control plane.
func New(h *feature.Host, places *place.Service) *Service {
	s := &Service{h: h, places: places}
	s.attempts.Store(&map[string]attempt{})
	h.Reconcile(s.adopt, master.ReportsChanged|master.AppsChanged|master.NodesChanged|master.PlansChanged)
	h.Reconcile(s.resumeReturned, master.ReportsChanged|master.NodesChanged)
	h.Homes(s.homes)
	h.PlanWith(name, s.plan)
	h.AlertsAfter(workload.TroublePatience, s.alerts)
	h.APIHooks.OldCopies = func() (refs []string) {
		for _, v := range s.All() {
			if len(v.UsedBy) == 0 {
				refs = append(refs, v.Ref())
			}
		}
		return refs
	}
	return s
}

// All returns the volumes that the nodes have reported, including lost nodes.
func (s *Service) All() (all []Volume) {
	nodes := s.h.Cluster.Nodes()
	for _, n := range nodes {
		list, _ := feature.Reported[runner.Anonymous](s.h, n.ID, name)
		for _, reported := range list {
			v := Volume{AnonymousVolume: reported, Node: n}
			v.App, v.Service, _ = splitSlot(v.Slot)
			replaces := func(other topology.Node) bool {
				return !other.Lost() && len(s.plannedInstances(other, v.Slot)) > 0
			}
			// A lost node keeps its plan after a failover.
			failedOver := func() bool { return n.Lost() && slices.ContainsFunc(nodes, replaces) }
			current := !v.Old() || v.Next
			if current && !failedOver() {
				v.UsedBy = s.plannedInstances(n, v.Slot)
			}
			all = append(all, v)
		}
	}
	return all
}

// plannedInstances returns the IDs of a slot's instances in a node's plan.
func (s *Service) plannedInstances(n topology.Node, slot string) (ids []string) {
	for _, i := range s.h.PlanOf(n.ID).Instances {
		if workload.SlotName(i.App, i.Service, i.Slot) == slot {
			ids = append(ids, i.ID)
		}
	}
	return ids
}

// statusOf returns the reported status of the planned instance that has a volume.
func (s *Service) statusOf(v Volume) (workload.InstanceStatus, bool) {
	for _, i := range s.h.ReportOf(v.Node.ID).Instances {
		if slices.Contains(v.UsedBy, i.ID) {
			return i, true
		}
	}
	return workload.InstanceStatus{}, false
}

// HoldsData reports whether a volume keeps its service on its node.
func (s *Service) HoldsData(v Volume) bool {
	instance, planned := s.statusOf(v)
	if !planned {
		return false
	}
	app, _ := s.h.Cluster.App(v.App) // zero if it was removed
	return slices.Contains(app.Service(v.Service).AnonymousData(instance), v.Target)
}

// Replaced returns the volumes whose place some data takes in an app's services, and whose files it therefore gets.
func (s *Service) Replaced(app workload.App, d workload.Data) []Volume {
	return slices.DeleteFunc(s.All(), func(v Volume) bool {
		if v.App != app.Name || !slices.Contains(d.Services, v.Service) || len(v.UsedBy) == 0 {
			return true
		}
		m, _ := app.Service(v.Service).Spec.MountAt(v.Target)
		return m.Source != d.Source()
	})
}

// Find returns the volume with a name on the command line.
func (s *Service) Find(ref string) (Volume, bool) {
	for _, v := range s.All() {
		if v.Ref() == ref {
			return v, true
		}
	}
	return Volume{}, false
}

// whyNotEnclosed returns why the anonymous volumes of a service cannot be enclosed in the data of a mount, or "".
// Instances that had separate files would share them.
func (s *Service) whyNotEnclosed(app workload.App, service workload.Service, m workload.Mount) string {
	writes := func(o workload.Mount) bool { return o.Source == m.Source && o.HoldsData() && !o.ReadOnly }
	for _, other := range app.Services {
		if other.Name != service.Name && slices.ContainsFunc(other.Spec.Mounts, writes) {
			return "service " + other.Name + " also writes to the data above it"
		}
	}
	if service.Replicas > 1 || service.Autoscale != nil {
		return "each replica has its own"
	}
	return ""
}

// plan lists, by instance, the targets of the mounts that enclose anonymous volumes.
func (s *Service) plan(instances map[string][]workload.Instance) func(node string) any {
	apps := map[string]workload.App{}
	for _, app := range s.h.Apps() {
		if len(app.Protections) > 0 {
			apps[app.Name] = app
		}
	}
	return func(node string) any {
		var part map[string][]string
		for _, i := range instances[node] {
			app := apps[i.App]
			service := app.Service(i.Service)
			for _, m := range i.Spec.Mounts {
				p := app.Protections[m.Source]
				protected := p.Backup.To != ""
				if p.Copies != nil { // wait for the disk: the plain files are being copied to it
					protected = i.Homes[m.Source].Dir != ""
				}
				if !protected || service == nil || s.whyNotEnclosed(app, *service, m) != "" {
					continue
				}
				if part == nil {
					part = map[string][]string{}
				}
				part[i.ID] = append(part[i.ID], m.Target)
			}
		}
		return part
	}
}

// alerts returns one alert for each anonymous volume of a protected service that lacks that protection.
func (s *Service) alerts() (list []workload.Alert) {
	for _, app := range s.h.Apps() {
		if len(app.Protections) == 0 {
			continue
		}
		for _, i := range s.h.Status().Placed(app.Name) {
			for _, target := range i.Anonymous {
				id := app.Name + "/" + i.Service + ":" + target
				sameAlert := func(a workload.Alert) bool { return a.ID == id }
				if slices.ContainsFunc(list, sameAlert) {
					continue
				}
				written := i.State != workload.StateLost && !slices.Contains(i.Unwritten, target)
				if written && needsAdoption(app, app.Service(i.Service), target) {
					why, hint := s.whyNotAdopted(app, i, target)
					list = append(list, unprotected(id, i, target, "its other data", why, hint))
				}
				if !app.ProtectsPath(i.Service, target) {
					continue
				}
				service := *app.Service(i.Service)
				above, _ := service.Spec.DataAbove(target)
				// It is not mounted, or has an alert already.
				if above.Target == target || i.State == workload.StateLost {
					continue
				}
				if slices.Contains(service.Disposable, target) {
					continue
				}

				why := s.whyNotEnclosed(app, service, above)
				hint := "mount a named volume at " + target + ", or a tmpfs if its files do not matter"
				if why == "" {
					why = "it is copied there when the service next starts"
					hint = "run `piccolo app restart " + app.Name + "/" + i.Service + "`"
				}
				for _, v := range s.All() {
					if v.Problem != "" && v.Target == target && slices.Contains(v.UsedBy, i.ID) {
						why = "copying it failed: " + v.Problem
						hint = "fix that, for example with a larger size, then " + hint
					}
				}
				list = append(list, unprotected(id, i, target, above.Target, why, hint))
			}
		}
	}
	return list
}

func unprotected(id string, i workload.InstanceStatus, target, protected, why, hint string) workload.Alert {
	return workload.Alert{
		ID: id, Kind: "VolumeUnprotected", App: i.App, Severity: workload.SeverityWarning, Hint: hint,
		Message: fmt.Sprintf("service %s/%s keeps %s in an anonymous volume, "+
			"which the protection of %s does not cover: %s", i.App, i.Service, target, protected, why),
	}
}

// Remove deletes a volume. The node refuses while a container has it.
func (s *Service) Remove(ctx context.Context, v Volume) error {
	return s.call(ctx, v.Node.ID, request{Remove: v.Name})
}

// MarkSaved records that the files of a volume also exist elsewhere.
func (s *Service) MarkSaved(ctx context.Context, v Volume) error {
	return s.call(ctx, v.Node.ID, request{Saved: v.Name})
}

// Pass gives the files of volumes to the next containers of their slots on a node, and returns the volumes there. Those
// from other nodes are copied, so they must not change meanwhile.
func (s *Service) Pass(ctx context.Context, volumes []Volume, to topology.Node) (passed []Volume, err error) {
	return s.PassIf(ctx, volumes, to, func([]Volume) error { return nil })
}

// PassIf is like Pass, but calls confirm when the files are on the node, and passes them only if it succeeds.
func (s *Service) PassIf(
	ctx context.Context, volumes []Volume, to topology.Node, confirm func([]Volume) error,
) (passed []Volume, err error) {
	if len(volumes) == 0 {
		return nil, nil
	}

	var r request
	for _, v := range volumes {
		if v.Node.ID != to.ID {
			original := v
			id := make([]byte, 32) // as Podman names them
			rand.Read(id)
			v.Node = to
			v.AnonymousVolume = runner.AnonymousVolume{
				Name: hex.EncodeToString(id), Slot: v.Slot, Target: v.Target, Left: s.h.Now(),
				Seed: v.Seed, Written: v.Written,
			}
			announcement, err := s.announce(ctx, v)
			if err != nil {
				return nil, err
			}
			defer announcement.Close()
			if err := s.copy(ctx, original, to, transfer.Place{Volume: v.Name, App: v.App}); err != nil {
				return nil, err
			}
		}
		r.Next = append(r.Next, v.AnonymousVolume)
		passed = append(passed, v)
	}
	if err := confirm(passed); err != nil {
		return nil, err
	}
	return passed, s.call(ctx, to.ID, r)
}

func (s *Service) copy(ctx context.Context, v Volume, to topology.Node, into transfer.Place) error {
	from := transfer.On(s.h, v.Node.ID)
	u, err := from.Stat(ctx, v.Place())
	if err != nil {
		return err
	} else if !u.Exists {
		return api.NotFoundf("node %s does not have the files of volume %s", v.Node.Name, v.Ref())
	}
	text := fmt.Sprintf("copying %s of %s to %s", v.Target, v.Service, to.Name)
	dest := transfer.On(s.h, to.ID)
	staged, err := transfer.Copy(ctx, from, v.Place(), dest, into, transfer.Options{Size: u.Bytes}, text)
	if err != nil {
		return err
	}
	defer staged.Discard(ctx)
	_, err = staged.Commit(ctx)
	return err
}

func (s *Service) call(ctx context.Context, node string, r request) error {
	stream, err := s.h.Open(ctx, node, name, r)
	if err != nil {
		return err
	}
	defer stream.Close()
	_, err = io.Copy(io.Discard, stream)
	return err
}

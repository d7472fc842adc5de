package workload

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// AnonymousFormat is the first format in which a written anonymous volume is data.
const AnonymousFormat = 6

// AdoptedBy is App.By of a revision that only adopts volumes; see App.Adopt.
const AdoptedBy = "the cluster"

// AnonymousKey returns the Data.Key that stands for all anonymous volumes of a service while they move.
func AnonymousKey(app, service string) string { return app + "/" + service }

// MaybeWritten returns the targets of the instance's anonymous volumes, except those that its node knows to be
// unwritten. A node that cannot watch a volume, or runs an earlier release, does not know that.
func (i InstanceStatus) MaybeWritten() (targets []string) {
	for _, target := range i.Anonymous {
		if !slices.Contains(i.Unwritten, target) {
			targets = append(targets, target)
		}
	}
	return targets
}

// KeepsAnonymous reports whether what the service writes to an anonymous volume at target is data. It is not if the
// service has several instances, or declares the volume disposable.
func (s *Service) KeepsAnonymous(target string) bool {
	single := s.Mode != ModeGlobal && s.Replicas <= 1 && s.Autoscale == nil
	return single && !slices.Contains(s.Disposable, target)
}

// AnonymousData returns the targets of the anonymous volumes that keep an instance of the service on its node. The
// service may be nil.
func (s *Service) AnonymousData(i InstanceStatus) []string {
	if s == nil {
		return nil
	}
	return slices.DeleteFunc(i.MaybeWritten(), func(target string) bool { return !s.KeepsAnonymous(target) })
}

// MountAt returns the mount that keeps the container from having an anonymous volume at target, if there is one.
func (s *ContainerSpec) MountAt(target string) (Mount, bool) {
	for _, m := range s.Mounts {
		if m.Target == target && m.Step == 0 && !m.anonymous() {
			return m, true
		}
	}
	return Mount{}, false
}

func (m Mount) anonymous() bool { return m.Type == MountVolume && m.Source == "" && m.Scratch == "" }

// DisposableLine returns the line of Compose that declares a service's anonymous volumes disposable.
func DisposableLine(targets ...string) string {
	words := slices.Clone(targets)
	for i, target := range words {
		if strings.ContainsAny(target, " ,:#[]{}\"'\\") {
			words[i] = strconv.Quote(target)
		}
	}
	return "x-piccolo: {disposable: [" + strings.Join(words, ", ") + "]}"
}

// ProtectionOf returns the copies and the backups that a service's data has, which its anonymous volumes get too.
func (a App) ProtectionOf(s *Service) (p Protection) {
	var backup BackupPolicy
	for _, m := range s.Spec.Mounts {
		if m.ReadOnly || !m.HoldsData() || a.Volumes[m.Source].Adopted {
			continue
		}
		own := a.Protections[m.Source]
		if p.Copies == nil && own.Copies != nil {
			p = own
		}
		backup = cmp.Or(backup, own.Backup)
	}
	p.Backup = backup
	p.Backup.Stop = backup.Stop && p.Copies == nil
	return p
}

// StaysWithAnonymous reports whether a write to an anonymous volume at target would tie a service to its node for good.
func (a App) StaysWithAnonymous(service, target string) bool {
	s := a.Service(service)
	return s != nil && s.KeepsAnonymous(target) && a.ProtectionOf(s) == Protection{}
}

// AdoptedName returns the preferred name for the volume that replaces a service's anonymous volume at target.
func AdoptedName(service, target string) string { return service + "-" + bindName(target) }

// Adopt returns the app with a new named volume in the place of a service's anonymous volume. The volume has the
// service's protection, and the node fills it with the files of the anonymous one. The app is not modified.
func (a App) Adopt(service, target, name string) App {
	a.Services = slices.Clone(a.Services)
	s := a.Service(service)
	s.Spec.Mounts = slices.Clone(s.Spec.Mounts)
	declared := slices.IndexFunc(s.Spec.Mounts, func(m Mount) bool { return m.Target == target && m.Step == 0 })
	if declared >= 0 {
		s.Spec.Mounts[declared].Source = name
	} else {
		s.Spec.Mounts = append(s.Spec.Mounts, Mount{Type: MountVolume, Source: name, Target: target})
	}
	a.Volumes = withEntry(a.Volumes, name, Volume{Adopted: true})
	a.Protections = withEntry(a.Protections, name, a.ProtectionOf(s))
	if a.Protections[name] == (Protection{}) {
		delete(a.Protections, name)
	}
	return a
}

func withEntry[V any](m map[string]V, key string, value V) map[string]V {
	out := map[string]V{}
	maps.Copy(out, m)
	out[key] = value
	return out
}

// WithAdopted returns the app with the adopted volumes of the revision before. The Compose file and earlier revisions
// do not mention them, so a deploy or a rollback would otherwise start their services on new anonymous volumes. A
// volume is given up only if the app mounts something else at its path, or declares that path disposable.
func (a App) WithAdopted(before App) App {
	for _, was := range before.Services {
		for _, m := range was.Spec.Mounts {
			if !before.Volumes[m.Source].Adopted {
				continue
			}
			s := a.successorOf(was, before)
			if s == nil || slices.Contains(s.Disposable, m.Target) {
				continue
			}
			_, pathTaken := s.Spec.MountAt(m.Target)
			_, nameTaken := a.Volumes[m.Source]
			if !pathTaken && !nameTaken {
				a = a.Adopt(s.Name, m.Target, m.Source)
			}
		}
	}
	return a
}

// successorOf returns the service that continues one of the revision before, or nil. After a rename, that is a new
// service that writes to the same data.
func (a App) successorOf(was Service, before App) *Service {
	if s := a.Service(was.Name); s != nil {
		return s
	}
	written := func(m Mount, of App) string {
		if m.ReadOnly || !m.HoldsData() {
			return ""
		}
		return m.DataKey(of.Name, of.Volumes)
	}
	takenOver := func(m Mount) bool {
		key := written(m, a)
		same := func(old Mount) bool { return written(old, before) == key }
		return key != "" && slices.ContainsFunc(was.Spec.Mounts, same)
	}
	for i, s := range a.Services {
		if before.Service(s.Name) == nil && slices.ContainsFunc(s.Spec.Mounts, takenOver) {
			return &a.Services[i]
		}
	}
	return nil
}

// LeaveAnonymous adds the anonymous volumes that hold data of a removed node's instances. revisions is newest first.
func (d *LeftData) LeaveAnonymous(planned []Instance, statuses []InstanceStatus, revisions []App) {
	for _, status := range statuses {
		slot := SlotName(status.App, status.Service, status.Slot)
		inSlot := func(i Instance) bool { return SlotName(i.App, i.Service, i.Slot) == slot }
		newest := slices.IndexFunc(revisions, func(a App) bool {
			return a.Name == status.App && a.Service(status.Service) != nil
		})
		if newest < 0 || !slices.ContainsFunc(planned, inSlot) {
			continue
		}
		targets := revisions[newest].Service(status.Service).AnonymousData(status)
		if len(targets) == 0 {
			continue
		}
		d.Anonymous = withEntry(d.Anonymous, slot, targets)
		if !slices.Contains(d.Slots, slot) {
			d.Slots = append(d.Slots, slot)
		}
	}
}

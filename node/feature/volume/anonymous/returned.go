package anonymous

import (
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

// missingSlot is a slot that waits for the anonymous volumes of a removed node.
type missingSlot struct {
	// slot is a workload.SlotName, and node the name of the removed node.
	slot, node string
	// copies lists the slot's old copies on reachable members, if nothing has superseded them, newest first.
	copies []Volume
}

// missingSlots returns the slots that wait for anonymous volumes of which a member has a copy.
func (s *Service) missingSlots() (list []missingSlot) {
	for _, left := range s.h.MissingData() {
		for slot, targets := range left.Anonymous {
			if !slices.Contains(left.Slots, slot) || !s.Awaited(slot) {
				continue
			}
			copies := slices.DeleteFunc(s.All(), func(v Volume) bool {
				isAwaited := v.Slot == slot && slices.Contains(targets, v.Target)
				isUsable := v.Old() && !v.Saved && !v.Node.Lost()
				return !isAwaited || !isUsable
			})
			slices.Reverse(copies)
			if len(copies) > 0 {
				list = append(list, missingSlot{slot: slot, node: left.Name, copies: copies})
			}
		}
	}
	return list
}

// Awaited reports whether a slot has no instance, because its anonymous volumes were on a removed node.
func (s *Service) Awaited(slot string) bool {
	app, service, _ := splitSlot(slot)
	if _, chosen := s.places.Location(workload.AnonymousKey(app, service)); chosen {
		return false
	}
	for _, n := range s.h.Cluster.Nodes() {
		if len(s.plannedInstances(n, slot)) > 0 {
			return false
		}
	}
	return slices.ContainsFunc(s.h.MissingData(), func(left workload.LeftData) bool {
		return len(left.Anonymous[slot]) > 0 && slices.Contains(left.Slots, slot)
	})
}

// homes gives the scheduler the hint for a waiting service that can get an old copy.
func (s *Service) homes() map[string]workload.Home {
	homes := map[string]workload.Home{}
	for _, m := range s.missingSlots() {
		v := m.copies[0]
		hint := "use the files on " + v.Node.Name + " with `piccolo volume restore " + v.Ref() + "`"
		homes[workload.AnonymousKey(v.App, v.Service)] = workload.Home{Restore: hint}
	}
	return homes
}

// resumeReturned lets a waiting service continue when its board has joined again under the same name.
func (s *Service) resumeReturned(ctx context.Context, _ records.Writer) (again time.Duration) {
	for _, m := range s.missingSlots() {
		var own []Volume
		for _, v := range m.copies {
			superseded := slices.ContainsFunc(own, func(newer Volume) bool { return newer.Target == v.Target })
			if v.Node.Name == m.node && !superseded {
				own = append(own, v)
			}
		}
		if len(own) > 0 && s.Resume(ctx, own) != nil {
			again = adoptionPause
		}
	}
	return again
}

// Resume starts a waiting service on the node of some old copies, with those files.
func (s *Service) Resume(ctx context.Context, copies []Volume) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	first := copies[0]
	if _, err := s.Pass(ctx, copies, first.Node); err != nil {
		return err
	}
	return s.places.Set(ctx, first.Node.ID, place.AnonymousOf(first.App, first.Service))
}

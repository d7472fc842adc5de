package placement

import (
	"fmt"

	"piccolo.io/piccolo/node/workload"
)

// definition identifies the instances that have the same size in a plan.
type definition struct {
	service  *service
	revision int
}

// full says why the board's plan has no room for another instance, empty if it has. The store refuses a plan that is
// too large, and with it the plans of all other boards.
func (b *board) full(q ask) string {
	s := q.slot.service
	of := &s.app.def
	if q.def == s.good {
		of = s.app.Good
	}
	want := b.sizeOf(definition{s, of.Revision}, func() workload.Instance { return of.Instance(*q.def) })
	count, size := 1, want
	for _, it := range b.items {
		have := b.sizeOf(definition{it.slot.service, it.Revision}, func() workload.Instance { return it.Instance })
		if it != q.instead {
			count, size = count+1, size+have
		} else if want <= have { // also on a board that is above a limit
			return ""
		}
	}
	switch {
	case count > workload.MaxNodeInstances:
		return fmt.Sprintf("has reached the limit of %d instances", workload.MaxNodeInstances)
	case size > workload.MaxNodeBytes:
		return fmt.Sprintf("has reached the limit of %d KiB for the definitions of instances", workload.MaxNodeBytes>>10)
	}
	return ""
}

// sizeOf returns the size of an instance of d, without what differs between slots.
func (b *board) sizeOf(d definition, instance func() workload.Instance) int64 {
	const perSlot = 128 // id, slot and numbers on the network
	if b.sizes == nil {
		b.sizes = map[definition]int64{}
	}
	if b.sizes[d] == 0 {
		i := instance()
		b.sizes[d] = workload.Instance{App: i.App, Service: i.Service, Spec: i.Spec, Volumes: i.Volumes, Networks: i.Networks, DependsOn: i.DependsOn, Logs: i.Logs}.Size() + perSlot
	}
	return b.sizes[d]
}

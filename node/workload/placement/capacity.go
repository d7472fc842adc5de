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

// full returns why the node's plan has no room for another instance, or "" if it has. The store rejects an oversized
// plan, and the plans of all other nodes along with it.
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
		} else if want <= have { // allowed even if the node is already over a limit
			return ""
		}
	}
	switch {
	case count > workload.MaxNodeInstances:
		return fmt.Sprintf("has reached the limit of %d instances", workload.MaxNodeInstances)
	case size > workload.MaxNodeBytes:
		return fmt.Sprintf("has reached the limit of %d KiB for instance definitions", workload.MaxNodeBytes>>10)
	}
	return ""
}

// sizeOf returns the size of an instance of d, using an estimate for the fields that differ between slots.
func (b *board) sizeOf(d definition, instance func() workload.Instance) int64 {
	const perSlot = 128 // ID, slot and network numbers
	if b.sizes == nil {
		b.sizes = map[definition]int64{}
	}
	if b.sizes[d] == 0 {
		i := instance()
		b.sizes[d] = workload.Instance{App: i.App, Service: i.Service, Spec: i.Spec, Volumes: i.Volumes, Networks: i.Networks, DependsOn: i.DependsOn, Logs: i.Logs}.Size() + perSlot
	}
	return b.sizes[d]
}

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
func (b *board) full(q request) string {
	s := q.slot.service
	of := &s.app.def
	if q.def == s.good {
		of = s.app.Good
	}
	if s.sized != q.def {
		s.sized = q.def
		s.size = sizeOf(of.Instance(*q.def))
	}
	want := b.cachedSize(definition{service: s, revision: of.Revision}, func() int64 { return s.size })
	count := 1
	size := want
	for _, it := range b.items {
		if it.size == 0 {
			d := definition{service: it.slot.service, revision: it.Revision}
			it.size = b.cachedSize(d, func() int64 { return sizeOf(it.Instance) })
		}
		if it != q.instead {
			count++
			size += it.size
		} else if want <= it.size { // allowed even if the node is already over a limit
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

// cachedSize returns the size of the instances of d on b. It calls measure only for the first.
func (b *board) cachedSize(d definition, measure func() int64) int64 {
	if b.sizes == nil {
		b.sizes = map[definition]int64{}
	}
	if b.sizes[d] == 0 {
		b.sizes[d] = measure()
	}
	return b.sizes[d]
}

// sizeOf returns the size of an instance in a plan, using an estimate for the fields that differ between slots.
func sizeOf(i workload.Instance) int64 {
	const perSlot = 128 // ID, slot and network numbers
	shared := workload.Instance{
		App:       i.App,
		Service:   i.Service,
		Spec:      i.Spec,
		Volumes:   i.Volumes,
		Networks:  i.Networks,
		DependsOn: i.DependsOn,
		Logs:      i.Logs,
	}
	return shared.Size() + perSlot
}

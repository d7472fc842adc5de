package addressing

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// Outgoing returns the instances that have left a node's plan, but keep running until their replacements there can
// start, for example during a download. They must keep their addresses and their traffic. sent is the network in
// the node's current plan, whose instances are before. An instance that a rollback returns to next is included, so
// that it keeps its number. Each result is a copy of the replacement with the old ID and host number.
func Outgoing(
	sent *workload.ClusterNetwork,
	before, next []workload.Instance,
	statuses map[string]workload.InstanceStatus,
) (out []workload.Instance) {
	staying := slices.DeleteFunc(slices.Clone(next), func(i workload.Instance) bool { return !has(before, i.ID) })
	for v, e := range sent.Unplanned(staying) {
		old := statuses[e.Instance]
		at := slices.IndexFunc(next, func(i workload.Instance) bool {
			if i.ID == e.Instance { // a rollback returns to it
				return true
			}
			sameSlot := i.App == v.App && i.Service == v.Name && i.Slot == old.Slot
			return sameSlot && !i.Stopped && !statuses[i.ID].State.Runs()
		})
		if at < 0 || !old.State.Runs() && old.State != workload.StateStopping {
			continue
		}
		i := next[at]
		i.ID = e.Instance
		i.Host = e.Host
		if !i.Spec.OnCluster() {
			i.Host = 0
		}
		out = append(out, i)
	}
	return out
}

func has(plan []workload.Instance, id string) bool {
	return slices.ContainsFunc(plan, func(i workload.Instance) bool { return i.ID == id })
}

// NumberWith is like Number, but avoids the numbers of the outgoing instances. It also returns next together with
// those of them whose addresses no planned instance has.
func (r Record) NumberWith(next, before, outgoing []workload.Instance) (all []workload.Instance, full []string) {
	for n := range outgoing {
		r.numberNetworks(&outgoing[n])
	}
	full = r.Number(next, slices.Concat(outgoing, before))
	taken := hosts{}
	for _, i := range next {
		taken.reserve(&i, i.Host)
	}
	return slices.Concat(next, slices.DeleteFunc(outgoing, func(i workload.Instance) bool {
		return has(next, i.ID) || i.Host > 0 && !taken.free(i, i.Host)
	})), full
}

package placement

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// How likely a node is to get an image without its registry, best last.
const (
	imageFailed = iota - 1
	imageUnknown
	imagePresent
)

// cannotPull reports whether the instance waits to retry a failed pull.
func cannotPull(st workload.InstanceStatus) bool {
	if st.State != workload.StateBackOff || st.Container != "" {
		return false
	}
	switch st.Why().Code {
	case workload.ReasonPullNotFound, workload.ReasonPullUnauthorized, workload.ReasonPullNoRegistry,
		workload.ReasonPullLimit, workload.ReasonPullBadTLS, workload.ReasonPullFailed:
		return true
	}
	return false
}

func pullKey(b *board, image string) string { return b.Node.ID + "/" + image }

// findFailedPulls records the pulls that fail now, and keeps earlier failures for moveTimeout. An instance
// therefore tries each node once, and then stays for that long.
func (p *planner) findFailedPulls() {
	failed := map[string]time.Duration{}
	for key, at := range p.Progress.FailedPulls {
		if p.Elapsed-at < moveTimeout {
			failed[key] = at
		}
	}
	for _, b := range p.boards {
		for _, it := range b.items {
			if !b.Lost && cannotPull(it.status) {
				failed[pullKey(b, it.Spec.Image)] = p.Elapsed
			}
		}
	}
	if len(failed) > 0 {
		p.out.Progress.FailedPulls = failed
	}
}

// imageOn rates b for a slot that has lost its instance, or whose node cannot pull the image. Other placements ignore
// images, so that they spread the load.
func (p *planner) imageOn(b *board, q request) int {
	if !q.recovers {
		return imageUnknown
	}
	if b.images == nil {
		b.images = map[string]bool{}
		for _, st := range b.Statuses {
			b.images[st.Image] = b.images[st.Image] || st.Container != ""
		}
	}
	if b.images[q.def.Spec.Image] {
		return imagePresent
	}
	if _, failed := p.out.Progress.FailedPulls[pullKey(b, q.def.Spec.Image)]; failed {
		return imageFailed
	}
	return imageUnknown
}

// mayLackImage reports whether followImage may have work to do for the service.
func (p *planner) mayLackImage(s *service) bool {
	if len(p.out.Progress.FailedPulls) == 0 {
		return false
	}
	return s.has(func(it *item) bool { return it.known && it.status.Container == "" })
}

// followImage moves an instance off a node that cannot get its image, and reports whether it is doing so. The image
// must have worked before: a new one that cannot be pulled fails its rollout instead.
func (p *planner) followImage(sl *slot, live []*item) bool {
	if len(p.out.Progress.FailedPulls) == 0 {
		return false
	}
	staying := slices.DeleteFunc(slices.Clone(live), func(it *item) bool { return it.away != "" })
	if len(staying) != 1 {
		return false
	}
	it := staying[0]
	s := sl.service
	def, of := s.source(it)
	q := request{slot: sl, def: def, volumes: of.Volumes, instead: it, recovers: true}
	switch {
	case s.good == nil || it.Spec.Image != s.good.Spec.Image: // the image is not known to work
		return false
	case it.ID != q.id(): // a move would also change its spec
		return false
	case it.want && s.changed && s.app.moving(): // its rollout evaluates it
		return false
	case def.Mode == workload.ModeGlobal || it.pinned() || it.hasAnonymousVolumes():
		return false
	case !cannotPull(it.status):
		// An instance that was stopped for this move no longer reports its failed pull.
		stoppedBeforeCreation := it.Instance.Stopped && it.status.Container == ""
		if !stoppedBeforeCreation || p.imageOn(it.board, q) != imageFailed {
			return false
		}
	}
	q.seeksImage = true
	to, _ := p.find(q)
	switch {
	case to == nil:
		return false
	case (it.Exclusive || s.stopsEverywhere()) && !it.stopConfirmed(): // its next pull may succeed
		it.stopping = it.board.Node.Name + " cannot get the image"
	default:
		p.remove(it, "")
		replacement := &item{Instance: s.instance(sl, def, of), board: to, slot: sl, want: def == &s.def, def: def}
		p.put(replacement, it.board, it.board.Node.Name+" cannot get the image")
	}
	return true
}

// cannotGetImage reports whether moving to b would not help an instance to get its image.
func (q request) cannotGetImage(b *board, image int) bool {
	if !q.seeksImage {
		return false
	}
	return image == imageFailed || slices.ContainsFunc(q.slot.items, func(it *item) bool { return it.board == b })
}

// listStandby makes b keep the images of a service of a.
func (p *planner) listStandby(b *board, a *app, def *workload.Service) {
	for _, image := range def.Spec.Images() {
		p.out.Standby[b.Node.ID] = append(p.out.Standby[b.Node.ID], workload.Instance{
			App:     a.Record.Name,
			Service: def.Name,
			Spec:    workload.ContainerSpec{Image: image, Platform: def.Spec.Platform, PullPolicy: def.Spec.PullPolicy},
		})
	}
}

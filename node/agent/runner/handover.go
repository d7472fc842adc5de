package runner

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// conflict returns why instance i cannot run alongside the leaving unit o, or noReason if it can.
func (w *Runner) conflict(i *workload.Instance, o *unit) workload.Text {
	if why := collision(i, o); why != noReason {
		return why
	}
	if w.takesDataOf(i, o) {
		return workload.Say("waiting for ", workload.OtherInstance(o.id), " to release its data")
	}
	return noReason
}

// takesDataOf reports whether instance i writes to data that the leaving unit o hands over. Two database servers in
// different containers do not notice each other, and would both write to the same files.
//
// Data that o's service still writes to in the plan is not handed over: the Compose file lets the services share it.
func (w *Runner) takesDataOf(i *workload.Instance, o *unit) bool {
	wanted := i.Writes()
	handedOver := o.writes()
	if !wanted.Overlaps(handedOver) {
		return false
	}
	old := o.instance()
	for _, other := range w.order {
		if other.want != nil && other.want.App == old.App && other.want.Service == old.Service {
			handedOver = handedOver.Without(other.want.Writes())
		}
	}
	return wanted.Overlaps(handedOver)
}

// isHeir reports whether next takes over the data of the running unit u within one app, as after a rename.
func (w *Runner) isHeir(next, u *unit) bool {
	old := u.instance()
	sameApp := next.want.App == old.App && next.want.FirstRevision == old.FirstRevision
	return sameApp && u.runs() && w.takesDataOf(next.want, u)
}

// writes returns the data that the unit's container can write to.
func (u *unit) writes() workload.Writes {
	if u.was != nil {
		return u.was.Writes()
	}
	if u.ctr == nil {
		return nil
	}
	if labelled, ok := workload.LabelledWrites(u.ctr.Labels); ok {
		return labelled
	}
	return slices.Clone(u.ctr.Volumes)
}

package volume

import (
	"context"
	"fmt"
	"io"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// copy brings the files to the destination, and leaves the services stopped. It replaces nothing there until all parts
// have arrived, and the operation can no longer be canceled.
func (m *move) copy(ctx context.Context, lock *place.Hold, out *Moved) error {
	stop := func() error {
		if err := m.checkPlanStillHolds(); err != nil {
			return err
		}
		op.Report(ctx, op.Progress{Text: "stopping the services"})
		return lock.StopServices("moving its data to "+m.to.Name, m.data()...)
	}
	stage := m.stageLive
	if len(m.parts) == 0 || min(m.from.Format, m.to.Format) < transfer.CaptureFormat {
		stage = m.stageStopped
	}
	staged, err := stage(lock.Context(), stop)
	for _, s := range staged {
		defer s.Discard(ctx)
	}
	if err != nil {
		return err
	}

	// A service may have written to an empty anonymous volume while it stopped.
	cargo, err := m.anonymousCargo(lock.Context(), m.volumes, m.from, m.to, transfer.Space{})
	if err != nil {
		return err
	}
	cargo.addTo(out)
	return cargo.carry(lock.Context(), m.to, func() error {
		if err := m.copyRecords(lock.Context()); err != nil {
			return err
		}
		if err := operation.Commit(ctx, moveCheckpoint{Result: out}); err != nil {
			return err
		}
		for _, s := range staged {
			if _, err := s.Commit(lock.Context()); err != nil {
				return err
			}
		}
		return m.checkDestination()
	})
}

// checkPlanStillHolds returns an error if the services could not start on the destination with what the move copies. A
// copy can take hours, during which a deploy may give them another volume.
func (m *move) checkPlanStillHolds() error {
	if err := m.checkDestination(); err != nil {
		return err
	}
	if !slices.Equal(m.dataOfApps(), m.dataBefore) {
		return api.Conflictf("a deploy has changed the app's volumes during the copy").WithHint("try again")
	}
	return nil
}

// dataOfApps describes which data the apps of the moving volumes have, and which services mount it.
func (m *move) dataOfApps() (all []string) {
	for _, v := range m.places.All() {
		if slices.ContainsFunc(m.volumes, func(moving place.Volume) bool { return moving.App == v.App }) {
			all = append(all, fmt.Sprint(v.Key, v.Services, v.Protection.Copies != nil))
		}
	}
	slices.Sort(all)
	return all
}

func (m *move) copyStep(p part) string { return fmt.Sprintf("copying %s to %s", p.Ref(), m.to.Name) }

// stagingOptions returns the options for the copy of a place that was measured.
func stagingOptions(u transfer.Usage) transfer.Options {
	return transfer.Options{Size: u.Bytes, File: u.File, Created: u.Created}
}

// stageLive stages the parts while the services run, and stops them for the files that have changed.
func (m *move) stageLive(ctx context.Context, stop func() error) ([]*transfer.Staged, error) {
	counters := make([]io.Writer, len(m.parts))
	c := transfer.LiveCopy{From: m.from.ID, To: m.to.ID}
	c.Watch = func(i int) io.Writer {
		if p := m.parts[i]; counters[i] == nil {
			counters[i] = op.Counting(ctx, m.copyStep(p), p.source.Bytes, io.Discard)
		}
		return counters[i]
	}
	c.Stop = func() error {
		if err := stop(); err != nil {
			return err
		}
		changes := op.Counting(ctx, "copying the last changes", 0, io.Discard)
		counters = slices.Repeat([]io.Writer{changes}, len(m.parts))
		return nil
	}
	for _, p := range m.parts {
		c.Parts = append(c.Parts, transfer.Part{Place: p.Place, Options: stagingOptions(p.source)})
	}
	return c.Stage(ctx, m.Host)
}

// stageStopped stops the services first, as nodes of format 5 require. It also returns what was staged before an error.
func (m *move) stageStopped(ctx context.Context, stop func() error) (all []*transfer.Staged, _ error) {
	if err := stop(); err != nil {
		return nil, err
	}
	from := transfer.On(m.Host, m.from.ID)
	to := transfer.On(m.Host, m.to.ID)
	for _, p := range m.parts {
		before, err := from.Stat(ctx, p.Place)
		if err != nil {
			return all, err
		}
		staged, err := transfer.Copy(ctx, from, p.Place, to, p.Place, stagingOptions(before), m.copyStep(p))
		if err != nil {
			return all, err
		}
		all = append(all, staged)
		if after, err := from.Stat(ctx, p.Place); err != nil {
			return all, err
		} else if after.Fingerprint != before.Fingerprint {
			return all, api.Conflictf("the files of volume %s changed while they were copied", p.Ref()).
				WithHint("stop whatever else writes to them")
		}
	}
	return all, nil
}

// copyRecords copies the records of what deploys have delivered to the project's paths.
func (m *move) copyRecords(ctx context.Context) error {
	from := transfer.On(m.Host, m.from.ID)
	to := transfer.On(m.Host, m.to.ID)
	for _, p := range m.parts {
		if !workload.IsOwnPath(p.App, p.Place.Path) {
			continue
		}
		if err := transfer.CopyRecord(ctx, from, p.Place.Path, to, p.Place.Path); err != nil {
			return err
		}
	}
	return nil
}

package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
)

// journal is the checkpoint of a restore or an import. It keeps an attempt from replacing a volume that an earlier one
// has replaced, which would set aside what the services have written since.
type journal struct {
	// Replaced lists the volumes that have their new contents.
	Replaced []Restored `json:"replaced,omitempty"`
	// Pending is the replacement that has been decided, and may have happened.
	Pending *replacement `json:"pending,omitempty"`
	// Creating means that an attempt may have left an empty volume with the name that RestoreRequest.As gives.
	Creating bool `json:"creating,omitempty"`
	// Finished means that only the wait for the services remains. Others has the volumes that were skipped or have
	// failed, and Problem the failures.
	Finished bool         `json:"finished,omitempty"`
	Others   []Restored   `json:"others,omitempty"`
	Problem  *api.Problem `json:"problem,omitempty"`
}

// replacement gives new contents to volumes on one node.
type replacement struct {
	// Node is the ID of the node.
	Node  string            `json:"node"`
	Parts []replacementPart `json:"parts"`
	// Disk is the ID of the disk if the volumes are protected. If Image is set too, that image replaces the whole disk,
	// whose epoch is Epoch.
	Disk  string `json:"disk,omitempty"`
	Image string `json:"image,omitempty"`
	Epoch uint64 `json:"epoch,omitempty"`
	// Anonymous lists the Podman names of the anonymous volumes that the node gives to a service.
	Anonymous []string `json:"anonymous,omitempty"`
}

// replacementPart is one volume of a replacement.
type replacementPart struct {
	// Key is that of the volume's data.
	Key    string   `json:"key,omitempty"`
	Result Restored `json:"result"`
	// Swap is nil if the files arrive with another part.
	Swap *transfer.Swap `json:"swap,omitempty"`
	// Locate means that the node becomes the volume's location.
	Locate bool `json:"locate,omitempty"`
	// Event is the message for the cluster's events, if any.
	Event string `json:"event,omitempty"`

	staged *transfer.Staged
}

// has reports whether the volume APP/NAME has been replaced.
func (j *journal) has(ref string) bool {
	return slices.ContainsFunc(j.Replaced, func(r Restored) bool { return r.Volume == ref })
}

// decide stores a replacement before any of it happens. It fails if the operation has been canceled.
func (j *journal) decide(ctx context.Context, r *replacement) error {
	j.Pending = r
	return operation.Commit(ctx, j)
}

// complete stores that the given parts of the pending replacement have happened, and that the others never will.
func (j *journal) complete(ctx context.Context, parts []replacementPart) error {
	for _, p := range parts {
		j.Replaced = append(j.Replaced, p.Result)
	}
	j.Pending = nil
	return operation.Commit(ctx, j)
}

// openJournal returns the journal of the attempt's operation, after it has settled what an earlier attempt left pending.
func (s *server) openJournal(ctx context.Context) (*journal, error) {
	j := &journal{}
	if err := operation.Load(ctx, j); err != nil || j.Pending == nil {
		return j, err
	}
	s.places.RenewLeftovers(ctx) // the attempt may end before it has taken them over
	switch {
	case j.Pending.Image != "":
		return j, s.settleImage(ctx, j)
	case len(j.Pending.Anonymous) > 0:
		return j, s.confirmHandover(ctx, j)
	}

	hold, err := s.holdAgain(ctx, j.Pending)
	if err != nil {
		return j, err
	}
	defer hold.Release()
	before := len(j.Replaced)
	err = s.finishSwaps(hold, j)
	if errors.Is(err, transfer.ErrNotSwapped) && j.Pending == nil && len(j.Replaced) == before {
		return j, nil // the staged files are gone and nothing has changed, so the attempt begins again
	}
	return j, err
}

// holdAgain takes over the hold under which a replacement was decided.
func (s *server) holdAgain(ctx context.Context, r *replacement) (*place.Hold, error) {
	d, protected := s.diskWithID(r.Disk)
	if protected {
		r.Node = d.Writer // the staged files are mirrored too
	}
	if !s.reachable(r.Node) {
		if err := s.places.Restarting(r.Node); err != nil {
			return nil, err
		}
		ref := r.Parts[0].Result.Volume
		return nil, api.Unavailablef("node %s was lost while it replaced the files of %s", r.Parts[0].Result.Node, ref).
			OutcomeUnknown().WithHint("when it has returned, `piccolo volume show %s` lists any replaced contents", ref)
	}
	if protected {
		return s.history.Hold(ctx, "replacing its data", d)
	}
	var volumes []place.Volume
	for _, p := range r.Parts {
		if v, err := s.places.Find(p.Result.Volume); err == nil {
			volumes = append(volumes, v)
		}
	}
	if len(volumes) == 0 { // no service mounts a new volume
		return s.places.Lock(ctx, r.Parts[0].Key)
	}
	return s.holdPlain(ctx, "replacing its data", volumes)
}

// swapIn replaces volumes with the staged files of their parts, and adds them to the journal.
func (s *server) swapIn(hold *place.Hold, j *journal, r *replacement) error {
	ctx := hold.Context()
	for i, p := range r.Parts {
		if p.staged == nil {
			continue
		}
		swap, err := p.staged.Swap(ctx)
		if err != nil {
			return err
		}
		r.Parts[i].Swap = &swap
	}
	if err := j.decide(ctx, r); err != nil {
		return err
	}
	err := s.finishSwaps(hold, j)
	for _, p := range r.Parts {
		if p.staged != nil && (err == nil || j.Pending != nil) {
			p.staged.Keep()
		}
	}
	return err
}

// finishSwaps performs the swaps of the pending replacement that have not happened yet.
func (s *server) finishSwaps(hold *place.Hold, j *journal) (err error) {
	ctx := hold.Context()
	r := j.Pending
	node := transfer.On(s.Host, r.Node)
	defer func() {
		if isInterruption(err) { // the services must not start on some old and some new volumes
			hold.LeaveForNextAttempt()
		}
	}()

	var done []replacementPart
	var formerContents []string
	var refusal error
	for _, p := range r.Parts {
		if p.Swap == nil {
			done = append(done, p)
			continue
		}
		kept, err := node.Finish(ctx, *p.Swap)
		if errors.Is(err, transfer.ErrNotSwapped) {
			refusal = err
			done = slices.DeleteFunc(done, func(o replacementPart) bool { return o.Swap == nil })
			break
		} else if err != nil {
			return err
		}
		if r.Disk == "" {
			p.Result.Replaced = kept
		} else if kept != "" {
			formerContents = append(formerContents, kept)
		}
		done = append(done, p)
	}

	var located []workload.Data
	for _, p := range done {
		if v, err := s.places.Find(p.Result.Volume); err == nil && p.Locate {
			located = append(located, v.Data)
		}
	}
	if len(located) > 0 {
		if err := hold.Set(r.Node, located...); err != nil {
			return err
		}
	}
	if err := j.complete(ctx, done); err != nil {
		return err
	}

	for _, p := range done {
		if p.Event != "" {
			app := OfVolume(p.Result.Volume).App
			s.Event(workload.Event{Kind: "VolumeRestored", Node: p.Result.Node, App: app, Message: p.Event})
		}
	}
	for _, path := range formerContents { // the snapshot has them
		if err := node.Remove(ctx, transfer.Place{Path: path}); err != nil {
			op.Report(ctx, op.Progress{Text: fmt.Sprintf("cannot delete %s: %v", path, err)})
		}
	}
	if refusal != nil && len(done) > 0 {
		return volumebackup.Explain(refusal, "only %d of %d volumes were replaced", len(done), len(r.Parts))
	}
	return refusal
}

// settleImage finds out whether the pending image has replaced its disk.
func (s *server) settleImage(ctx context.Context, j *journal) error {
	if err := s.Fresh(ctx); err != nil {
		return err
	}
	r := j.Pending
	d, _ := s.diskWithID(r.Disk)
	switch {
	case d.Restore == r.Image:
		return j.complete(ctx, r.Parts)
	case d.Epoch == r.Epoch:
		return j.complete(ctx, nil)
	}
	ref := r.Parts[0].Result.Volume
	return api.Conflictf("volume %s has failed over or changed during its restore", ref).OutcomeUnknown().
		WithHint("check its data; `piccolo volume show %s` lists its snapshots", ref)
}

func (s *server) diskWithID(id string) (disk.Record, bool) {
	for _, d := range s.disks.All() {
		if d.ID == id {
			return d, true
		}
	}
	return disk.Record{}, false
}

// isInterruption reports whether the leader will make another attempt after err.
func isInterruption(err error) bool {
	return err != nil && errors.Is(api.Classify(err), op.ErrInterrupted)
}

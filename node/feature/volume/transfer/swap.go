package transfer

import (
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

// Swap is the commit of staged files, in a form that can be stored. Any master can then finish it, and none repeats it.
type Swap struct {
	Place   Place   `json:"place"`
	ID      string  `json:"id"`
	Options Options `json:"options,omitzero"`
	// Existed, Inode and LastKept describe the place before the commit.
	Existed  bool   `json:"existed,omitempty"`
	Inode    uint64 `json:"inode,omitempty"`
	LastKept string `json:"last_kept,omitempty"`
}

// ErrNotSwapped is the cause of an error after which the place is known to have its former contents.
var ErrNotSwapped = errors.New("the files were not replaced")

// Swap returns the commit of the staged files. Use Finish instead of Commit to perform it.
func (s *Staged) Swap(ctx context.Context) (Swap, error) {
	r, err := s.node.run(ctx, job{Do: doExists, Place: s.job.Place}, nil, nil)
	return Swap{
		Place: s.job.Place, ID: s.job.ID, Options: s.job.Options,
		Existed: r.Usage.Exists, Inode: r.Usage.Inode, LastKept: lastKept(r.Usage),
	}, err
}

// Keep makes Discard leave the files, so that their Swap can still be finished.
func (s *Staged) Keep() { s.committed = true }

// Finish commits the files of a swap, unless that has happened. It returns the path of the former contents, if there
// were any.
func (n Node) Finish(ctx context.Context, s Swap) (kept string, err error) {
	kept, swapped, err := n.inspect(ctx, s)
	if err != nil || swapped {
		return kept, err
	}
	staged := n.Staging(s.Place, s.ID, s.Options)
	kept, failure := staged.Commit(ctx)
	if failure == nil || errors.Is(api.Classify(failure), op.ErrInterrupted) {
		return kept, failure
	}
	staged.Discard(ctx) // so that no commit that is still running can succeed after the check
	if _, swapped, err := n.inspect(ctx, s); err != nil || swapped {
		return "", failure
	}
	e := *api.Classify(failure)
	e.Err = errors.Join(e.Err, ErrNotSwapped)
	return "", &e
}

// inspect reports whether a swap has happened, and where the former contents are. The commit is a rename, so it changes
// the inode of the place atomically, and nothing that a service writes afterward changes it back.
func (n Node) inspect(ctx context.Context, s Swap) (kept string, swapped bool, err error) {
	r, err := n.run(ctx, job{Do: doExists, Place: s.Place}, nil, nil)
	now := r.Usage
	if last := lastKept(now); last != s.LastKept && (s.LastKept == "" || slices.Contains(now.Kept, s.LastKept)) {
		kept = last
	}
	switch {
	case err != nil:
		return "", false, err
	case !now.Exists && s.Existed:
		return "", false, api.Interruptedf("%s has disappeared; its disk may not be mounted", s.Place)
	case !now.Exists:
		return "", false, nil
	case !s.Existed:
		return kept, true, nil
	case s.Inode == 0 || now.Inode == 0: // a node of format 5 reports none
		return kept, kept != "", nil
	}
	return kept, now.Inode != s.Inode, nil
}

func lastKept(u Usage) string {
	if len(u.Kept) == 0 {
		return ""
	}
	return u.Kept[len(u.Kept)-1]
}

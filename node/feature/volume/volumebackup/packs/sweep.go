package packs

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// Sweep deletes the packs that no backup needs, and the claims of deleted backups. It keeps all those packs if together
// they have no more than spare bytes, so that an interrupted backup can continue.
//
// It is safe even while another master makes a backup or sweeps: see DESIGN.md. If it cannot tell what some backup needs,
// it deletes no pack, and its error wraps ErrDamaged.
func (r *Repository) Sweep(ctx context.Context, spare int64) error {
	held, err := r.list(ctx)
	if err != nil {
		return err
	}
	s := &sweep{Repository: r, unneeded: held, read: map[string]bool{}}
	before, err := s.honorClaims(ctx)
	if err != nil {
		return err
	}
	var total int64
	for _, h := range s.unneeded {
		total += h.size + h.tableSize
	}
	if spare > 0 && total <= spare {
		return nil
	}
	hasOrphans := slices.ContainsFunc(before.claims, func(claim string) bool { return !before.others[indexOf(claim)] })
	if len(s.unneeded) == 0 && !hasOrphans {
		return nil
	}

	// A backup that writes its claim from now on finds these marks, and fails. One that has done so is in the listing.
	for name, h := range s.unneeded {
		if h.retired || r.retire(ctx, name) == nil {
			continue
		}
		// A full target may refuse even an empty mark. A pack without a table is unusable too, unless it is about to get one.
		if h.tableSize == 0 {
			delete(s.unneeded, name)
		} else if err := r.Target.Delete(ctx, r.tablePath(name)); err != nil {
			return fmt.Errorf("cannot delete %s: %w", r.tablePath(name), err)
		}
	}
	after, err := s.honorClaims(ctx)
	if err != nil {
		return err
	}

	var doomed []string
	for _, name := range slices.Sorted(maps.Keys(s.unneeded)) {
		doomed = append(doomed, r.tablePath(name), r.packPath(name), r.markPath(name))
	}
	// An index is older than its claim, so one that a later listing lacks has been deleted.
	for _, claim := range before.claims {
		if !after.others[indexOf(claim)] {
			doomed = append(doomed, path.Join(r.Root, claim))
		}
	}
	for _, object := range doomed {
		if err := r.Target.Delete(ctx, object); err != nil {
			return fmt.Errorf("cannot delete %s: %w", object, err)
		}
	}
	return nil
}

// sweep is a call of Sweep.
type sweep struct {
	*Repository
	// unneeded has the packs that none of the claims in read lists.
	unneeded map[packName]holding
	read     map[string]bool
}

// honorClaims lists the backups, whether complete or not, and removes the packs that they need from s.unneeded.
func (s *sweep) honorClaims(ctx context.Context) (seriesListing, error) {
	l, err := s.listSeries(ctx)
	if err != nil {
		return l, err
	}
	s.summary().removeClaimed(l, s.unneeded)
	hasClaim := map[string]bool{}
	for _, claim := range l.claims {
		index := indexOf(claim)
		hasClaim[index] = true
		if s.read[claim] || !l.others[index] || !s.summary().mayList(claim, s.unneeded) {
			continue
		}
		packs, err := s.readClaim(ctx, claim)
		if err != nil {
			return l, err
		}
		s.read[claim] = true
		s.keep(packs)
	}

	for name := range l.others {
		if len(s.unneeded) == 0 || hasClaim[name] || !strings.HasSuffix(name, packSuffix) {
			continue
		}
		if needsClaim, err := s.NeedsClaim(ctx, name); err != nil {
			return l, err
		} else if !needsClaim {
			continue
		}
		packs, err := s.claimedBy(ctx, name) // fails, unless the backup was completed after the listing
		if err != nil {
			return l, err
		}
		s.keep(packs)
	}
	return l, nil
}

func (s *sweep) keep(packs []claimed) {
	for _, p := range packs {
		delete(s.unneeded, p.name)
	}
}

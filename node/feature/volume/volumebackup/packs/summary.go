package packs

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
)

// Summary remembers what the claims of one repository list, so that each is downloaded once and not by every backup. A
// claim never changes. The zero value is empty.
type Summary struct {
	mu sync.Mutex
	// read has the names of the claims that packs covers.
	read  map[string]bool
	packs map[packName]summarized
}

// summarized is a pack, and the lowest and the highest name among the claims that list it. It is wasteful if any of
// them says so.
type summarized struct {
	claimed
	first, last string
}

func (s *Summary) add(claim string, packs []claimed) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.read == nil {
		s.read = map[string]bool{}
		s.packs = map[packName]summarized{}
	}
	s.read[claim] = true
	for _, p := range packs {
		now := summarized{p, claim, claim}
		if before, found := s.packs[p.name]; found {
			now.wasteful = p.wasteful || before.wasteful
			now.first = min(claim, before.first)
			now.last = max(claim, before.last)
		}
		s.packs[p.name] = now
	}
}

// update forgets the claims that a listing lacks, and the packs that no other one can list. It returns the unread claims.
func (s *Summary) update(l seriesListing) (unread []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.read, func(claim string, _ bool) bool {
		_, listed := l.sizes[claim]
		return !listed
	})
	remaining := slices.Sorted(maps.Keys(s.read))
	maps.DeleteFunc(s.packs, func(_ packName, p summarized) bool {
		i, _ := slices.BinarySearch(remaining, p.first)
		return i == len(remaining) || remaining[i] > p.last
	})
	return slices.DeleteFunc(slices.Clone(l.claims), func(claim string) bool { return s.read[claim] })
}

// removeClaimed removes the packs that a backup in the listing is known to need.
func (s *Summary) removeClaimed(l seriesListing, packs map[packName]holding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(packs, func(name packName, _ holding) bool {
		p, known := s.packs[name]
		return known && l.others[indexOf(p.last)]
	})
}

// mayList reports false only if it is certain that a claim lists none of the packs.
func (s *Summary) mayList(claim string, packs map[packName]holding) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range packs {
		p := s.packs[name]
		if !s.read[claim] || p.first <= claim && claim <= p.last {
			return true
		}
	}
	return false
}

// allClaimed returns the packs of all readable claims, and possibly some that only deleted claims have listed.
func (r *Repository) allClaimed(ctx context.Context) (map[packName]summarized, error) {
	l, err := r.listSeries(ctx)
	if err != nil {
		return nil, err
	}
	s := r.summary()
	reading, ctx := newReads(ctx)
	for _, claim := range s.update(l) {
		reading.start(l.sizes[claim], func() error {
			packs, err := r.readClaim(ctx, claim)
			if err == nil {
				s.add(claim, packs)
			} else if errors.Is(err, ErrDamaged) {
				return nil
			}
			return err
		})
	}
	if err := reading.Wait(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.packs), nil
}

func (r *Repository) summary() *Summary {
	if r.Summary == nil {
		return new(Summary)
	}
	return r.Summary
}

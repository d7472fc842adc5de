package packs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// ScrubCycle is the time in which Scrub reads every pack once.
const ScrubCycle = 30 * 24 * time.Hour

// turn is the progress of Scrub, which is kept on the target.
type turn struct {
	// last is the pack that was read last, and paid the time up to which the reads are on schedule.
	last packName
	paid time.Time
}

func (r *Repository) putTurn(ctx context.Context, t turn) error {
	return r.Target.Put(ctx, r.path("turn"), strings.NewReader(fmt.Sprintf("%d -%s\n", t.paid.Unix(), t.last)))
}

// readTurn returns the progress of Scrub, and starts it if there is none or the clock has gone back.
func (r *Repository) readTurn(ctx context.Context, now time.Time) (t turn, _ error) {
	err := r.readSmall(ctx, r.path("turn"), 100, func(text []byte) error {
		var seconds int64
		var last string
		_, err := fmt.Sscan(string(text), &seconds, &last)
		t = turn{packName(strings.TrimPrefix(last, "-")), time.Unix(seconds, 0)}
		return err
	})
	if errors.Is(err, ErrDamaged) || err == nil && t.paid.After(now) {
		t.paid = now
		err = r.putTurn(ctx, t)
	}
	if oldest := now.Add(-ScrubCycle); t.paid.Before(oldest) {
		t.paid = oldest
	}
	return t, err
}

// reportDamage retires a pack, so that the next backup uploads its content again. Damage seldom comes alone, so it also
// makes all other packs due for Scrub.
func (r *Repository) reportDamage(ctx context.Context, name packName) error {
	if err := r.retire(ctx, name); err != nil {
		return err
	}
	return r.putTurn(ctx, turn{paid: time.Unix(0, 0)})
}

// Scrub reads back the packs whose turn has come, which are all of them once one is damaged. It retires the damaged ones,
// and returns their names on the target. It needs no key. progress is called before each read.
func (r *Repository) Scrub(ctx context.Context, now time.Time, progress func()) (damaged []string, _ error) {
	t, err := r.readTurn(ctx, now)
	if err != nil {
		return nil, err
	}
	held, err := r.list(ctx)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(held, func(_ packName, h holding) bool { return h.retired })
	var total float64
	for _, h := range held {
		total += float64(h.size)
	}
	names := slices.Sorted(maps.Keys(held))
	next, found := slices.BinarySearch(names, t.last)
	if found {
		next++
	}

	var uploaded map[packName]summarized
	for _, name := range slices.Concat(names[next:], names[:next]) {
		share := time.Duration(float64(ScrubCycle) * float64(held[name].size) / max(total, 1))
		t = turn{last: name, paid: t.paid.Add(share)}
		if t.paid.Sub(now) > time.Second { // less is an error of rounding
			break
		}
		if uploaded == nil {
			if uploaded, err = r.allClaimed(ctx); err != nil {
				return damaged, err
			}
		}
		if p, needed := uploaded[name]; needed {
			progress()
			err = r.verify(ctx, p.packInfo)
		}
		if errors.Is(err, ErrDamaged) {
			damaged = append(damaged, r.packPath(name))
			t.paid = now.Add(-ScrubCycle)
			err = r.retire(ctx, name)
		}
		if err != nil {
			return damaged, err
		}
		if err := r.putTurn(ctx, t); err != nil {
			return damaged, err
		}
	}
	if len(damaged) > 0 { // the loop has read all packs
		err = r.putTurn(ctx, turn{last: t.last, paid: now})
	}
	return damaged, err
}

// Inspect checks, without reading them, that the packs of the backup with an index are present and not retired.
// Otherwise its error wraps ErrDamaged, and a new backup is needed.
func (r *Repository) Inspect(ctx context.Context, index string) error {
	packs, err := r.claimedBy(ctx, index)
	if err != nil {
		return err
	}
	held, err := r.list(ctx)
	if err != nil {
		return err
	}
	var problem error
	for _, p := range packs {
		if held[p.name].usable(p.size) {
			continue
		}
		problem = &damage{fmt.Errorf("pack %s is missing or damaged", r.packPath(p.name))}
		if held[p.name].retired {
			continue
		}
		if err := r.reportDamage(ctx, p.name); err != nil {
			return err
		}
	}
	return problem
}

package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// holdMin and holdMax bound how long faults last.
	holdMin = 500 * time.Millisecond
	holdMax = 6 * time.Second
	// maxFaults are under way at once.
	maxFaults = 3
	// returnLimit is how long a return may take before the run is given up.
	returnLimit = time.Minute
	// leaderShare is how many faults in ten hit whoever leads.
	leaderShare = 4
)

// nemesis harms the cluster, round after round: some faults at once, their end,
// and the wait until all is well again.
type nemesis struct {
	c       *cluster
	w       *watchers
	r       *report
	traffic *traffic // nil without an app
	random  *rand.Rand
	list    []fault       // to choose from
	within  time.Duration // of the promise to be Ready again
}

// round is one.
func (n *nemesis) round(ctx context.Context) error {
	struck := map[string]bool{} // boards that are harmed as a whole
	var kinds []string
	var heals []func(context.Context) error
	// The end comes also when ctx has ended: nothing is to stay frozen.
	defer func() {
		for _, heal := range heals {
			_ = heal(context.WithoutCancel(ctx))
		}
	}()
	touched := map[string]bool{}
	for range 1 + n.random.IntN(maxFaults) {
		f, h := n.choose(struck)
		if f.board {
			struck[h.on.Name] = true
		}
		kind := f.kind
		if h.on.Name == n.w.leader() {
			kind += " of the leader"
		}
		for _, b := range append(h.others, h.on) {
			touched[b.Name] = true
		}
		n.w.touch(slices.Collect(maps.Keys(touched))...)
		heal, err := f.do(ctx, h)
		if err != nil {
			return fmt.Errorf("%s: %s: %w", f.kind, h, err)
		}
		n.r.note("%s: %s", kind, h)
		n.r.fault(kind)
		kinds = append(kinds, kind)
		if heal != nil {
			heals = append(heals, heal)
		}
		if err := lab.Sleep(ctx, time.Duration(n.random.Int64N(int64(time.Second)))); err != nil {
			return err
		}
	}
	if err := lab.Sleep(ctx, holdMin+time.Duration(n.random.Int64N(int64(holdMax-holdMin)))); err != nil {
		return err
	}
	todo := heals
	heals = nil
	return n.heal(ctx, kinds, todo)
}

// heal ends the faults and waits for the cluster.
func (n *nemesis) heal(ctx context.Context, kinds []string, heals []func(context.Context) error) error {
	if err := n.c.lab.Do(ctx, "heal"); err != nil {
		return err
	}
	for _, heal := range heals {
		if err := heal(context.WithoutCancel(ctx)); err != nil {
			return fmt.Errorf("undo a fault: %w", err)
		}
	}
	healed := time.Now()
	n.r.note("healed")
	// What is told in the first moment may be of before.
	if err := lab.Sleep(ctx, 50*time.Millisecond); err != nil {
		return err
	}
	at, err := n.w.allReady(ctx, healed, returnLimit)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		n.r.violation("return", "not all nodes are Ready %s after %v ended: %v", returnLimit, kinds, err)
		return errStuck
	}
	// Somebody may have been Ready only because nobody had noticed its fault yet.
	if err := lab.Sleep(ctx, time.Second); err != nil {
		return err
	}
	if n.w.unready(healed) != "" {
		if at, err = n.w.allReady(ctx, healed, returnLimit); err != nil {
			n.r.violation("return", "not all nodes are Ready %s after %v ended: %v", returnLimit, kinds, err)
			return errStuck
		}
	}
	took := at.Sub(healed)
	n.r.note("all Ready %.1f s after the end of %v, load %.1f", took.Seconds(), kinds, load())
	for _, k := range kinds {
		n.r.returned(k, took)
	}
	switch {
	case took <= n.within:
	case busy():
		n.r.late(took, kinds)
	default:
		n.r.violation("return", "all nodes were Ready %.1f s after %v ended; the limit is %s (load %.1f)", took.Seconds(), kinds, n.within, load())
	}
	if n.traffic != nil {
		n.traffic.served(ctx, kinds)
	}
	n.w.touch()
	return ctx.Err()
}

// choose picks a fault and whom it hits.
func (n *nemesis) choose(struck map[string]bool) (fault, hit) {
	for {
		f := n.pick()
		h := hit{c: n.c, random: n.random, on: n.c.boards[n.random.IntN(len(n.c.boards))]}
		if leader := n.w.leader(); n.random.IntN(10) < leaderShare {
			if i := slices.IndexFunc(n.c.boards, func(b *board) bool { return b.Name == leader }); i >= 0 {
				h.on = n.c.boards[i]
			}
		}
		if f.board && struck[h.on.Name] {
			continue
		}
		if !f.board {
			for _, i := range n.random.Perm(len(n.c.boards)) {
				if b := n.c.boards[i]; b != h.on {
					h.others = append(h.others, b)
				}
			}
		}
		return f, h
	}
}

func (n *nemesis) pick() fault {
	total := 0
	for _, f := range n.list {
		total += f.weight
	}
	at := n.random.IntN(total)
	for _, f := range n.list {
		if at -= f.weight; at < 0 {
			return f
		}
	}
	panic("unreachable: the weights have a sum")
}

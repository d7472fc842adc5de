package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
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
	// holderShare is how many faults in ten hit the writer or the copy of the database's volume, if there is one.
	holderShare = 7
	// One round in cardEvery has a cardFault, or one in fastCardEvery in fast mode.
	cardEvery, fastCardEvery = 2, 10
)

// nemesis harms the cluster, round after round: some faults at once, their end,
// and the wait until all is well again.
type nemesis struct {
	c        *cluster
	w        *watchers
	r        *report
	traffic  *traffic  // nil without an app
	database *database // nil without one
	random   *rand.Rand
	list     []fault       // to choose from
	within   time.Duration // of the promise to be Ready again
	// fast makes every round inject maxFaults, and halves the time for which they last.
	fast     bool
	injected int
	// cards lists the faults that have a round of their own, and turn selects the next.
	cards []cardFault
	turn  uint64
}

// deploy starts the apps that the options ask for.
func (n *nemesis) deploy(ctx context.Context, o options) error {
	if o.traffic {
		n.traffic = &traffic{c: n.c, w: n.w, r: n.r}
		if err := n.traffic.deploy(ctx); err != nil {
			return fmt.Errorf("deploy an app: %w", err)
		}
	}
	if o.database {
		n.database = &database{Client: postgres.Client{Database: postgres.Database{Lab: n.c.lab, App: "chaos"}}, c: n.c, r: n.r}
		if err := n.database.deploy(ctx); err != nil {
			return fmt.Errorf("deploy the database: %w", err)
		}
	}
	return nil
}

// failover is the first round with a database.
func (n *nemesis) failover(ctx context.Context) error {
	const kind = "power cut of the writer"
	n.w.touch(n.database.holders[0])
	heal, err := n.database.failover(ctx)
	if err != nil {
		return err
	}
	n.r.fault(kind)
	return n.heal(ctx, []string{kind}, []func(context.Context) error{heal})
}

// sleep waits for a random time from least to most, or half of that in fast mode.
func (n *nemesis) sleep(ctx context.Context, least, most time.Duration) error {
	d := least + time.Duration(n.random.Int64N(int64(most-least)))
	if n.fast {
		d /= 2
	}
	return lab.Sleep(ctx, d)
}

// role returns the suffix for the name of a fault on this board.
func (n *nemesis) role(board string) string {
	switch {
	case n.database != nil && n.database.holders[0] == board:
		return " of the writer"
	case n.database != nil && slices.Contains(n.database.holders, board):
		return " of the copy"
	case n.w.leader() == board:
		return " of the leader"
	}
	return ""
}

// next runs the round with the given number.
func (n *nemesis) next(ctx context.Context, number int) error {
	every := cardEvery
	if n.fast {
		every = fastCardEvery
	}
	if len(n.list) == 0 || len(n.cards) > 0 && number%every == 1 {
		return n.cardRound(ctx)
	}
	return n.round(ctx)
}

// round injects some faults at once.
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
	count := 1 + n.random.IntN(maxFaults)
	if n.fast {
		count = maxFaults
	}
	for range count {
		f, h := n.choose(struck)
		if f.board {
			struck[h.on.Name] = true
		}
		kind := f.kind + n.role(h.on.Name)
		for _, b := range append(h.others, h.on) {
			touched[b.Name] = true
		}
		n.w.touch(slices.Collect(maps.Keys(touched))...)
		heal, err := f.do(ctx, h)
		if errors.Is(err, errNoTarget) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %s: %w", f.kind, h, err)
		}
		n.r.note("%s: %s", kind, h)
		n.r.fault(kind)
		n.injected++
		kinds = append(kinds, kind)
		if heal != nil {
			heals = append(heals, heal)
		}
		if err := n.sleep(ctx, 0, time.Second); err != nil {
			return err
		}
	}
	if err := n.sleep(ctx, holdMin, holdMax); err != nil {
		return err
	}
	todo := heals
	heals = nil
	return n.heal(ctx, kinds, todo)
}

// heal ends the faults, and waits for the cluster and the database.
func (n *nemesis) heal(ctx context.Context, kinds []string, heals []func(context.Context) error) error {
	if err := n.await(ctx, kinds, heals); err != nil || n.database == nil {
		return err
	}
	protected := n.random.IntN(4) > 0
	if err := n.database.recovered(ctx, kinds, protected); err != nil || !protected {
		return err
	}
	return n.database.compare(ctx, fmt.Sprintf("after %v", kinds), compareLimit, false)
}

// await ends the faults and waits for the cluster.
func (n *nemesis) await(ctx context.Context, kinds []string, heals []func(context.Context) error) error {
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
	// A node may have been Ready only because its fault was not detected yet.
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
		if n.random.IntN(10) < leaderShare {
			h.on = cmp.Or(n.c.board(n.w.leader()), h.on)
		}
		if n.database != nil && n.random.IntN(10) < holderShare {
			h.on = n.c.board(n.database.holders[n.random.IntN(len(n.database.holders))])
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

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// repairLimit is how long a repair may take, including the wait for the scrub.
	repairLimit = 4 * time.Minute
	// lateLimit is the longest time by which a copy boots after a cloned writer. It exceeds the writer's wait for its copy.
	lateLimit = 45 * time.Second
)

// cardFault is a fault of an SD card, or of the power of all boards. It gets a round of its own that starts with a
// protected volume, because a volume with one copy need not survive a second fault.
type cardFault struct {
	kind string
	// do may leave boards off.
	do func(cardRound, context.Context) error
}

// cardFaults returns the faults that the options select.
func cardFaults(o options) []cardFault {
	return slices.DeleteFunc([]cardFault{
		{"blackout", cardRound.blackout},
		{"blackout and dead writer", cardRound.deadWriter},
		{"burst", cardRound.burst},
		{"wrong bytes", cardRound.wrongBytes},
		{"cloned card", cardRound.clone},
	}, func(f cardFault) bool { return !o.database || len(o.kinds) > 0 && !slices.Contains(o.kinds, f.kind) })
}

// cardRound is one occurrence of a cardFault.
type cardRound struct {
	*database
	random *rand.Rand
}

// cardRound injects the next card fault. They take turns, and the seed selects the first.
func (n *nemesis) cardRound(ctx context.Context) (err error) {
	n.turn++
	f, r := n.cards[n.turn%uint64(len(n.cards))], cardRound{n.database, rand.New(rand.NewPCG(n.turn, n.turn))}
	if r.holders, err = r.Protected(ctx, databaseLimit); err != nil {
		return err
	}
	n.w.touch(r.others()...)
	n.r.note("%s, with the volume on %v", f.kind, r.holders)
	n.r.fault(f.kind)
	n.injected++
	if err := f.do(r, ctx); err != nil {
		return fmt.Errorf("%s: %w", f.kind, err)
	}
	if err := r.boot(ctx); err != nil {
		return err
	}
	kinds := []string{f.kind}
	if err := n.await(ctx, kinds, nil); err != nil {
		return err
	}
	if err := r.recovered(ctx, kinds, true); err != nil {
		return err
	}
	return r.compare(ctx, "after "+f.kind, repairLimit, true)
}

// freeze stops all boards at the same moment, so that none can react to the loss of another.
func (r cardRound) freeze(ctx context.Context) error {
	var all errgroup.Group
	for _, b := range r.c.boards {
		all.Go(func() error { return r.Lab.Do(ctx, "freeze", b.Name, "all") })
	}
	return all.Wait()
}

// others returns the names of all boards but the given ones.
func (r cardRound) others(except ...string) (names []string) {
	for _, b := range r.c.boards {
		if !slices.Contains(except, b.Name) {
			names = append(names, b.Name)
		}
	}
	return names
}

// each runs a command of the lab for one board after the other.
func (r cardRound) each(ctx context.Context, command string, boards []string) error {
	for _, name := range boards {
		if err := r.Lab.Do(ctx, command, name); err != nil {
			return err
		}
	}
	return nil
}

// boot starts the boards that are off, in random order, except for the given ones.
func (r cardRound) boot(ctx context.Context, except ...string) error {
	names := r.others(except...)
	r.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	if err := r.each(ctx, "start", names); err != nil {
		return err
	}
	for _, name := range names {
		if err := r.c.run(ctx, r.c.board(name)); err != nil {
			return err
		}
	}
	r.r.note("running: %v", names)
	return nil
}

// blackout cuts the power of all boards. The copies come first, before the kernel writes back what they have not synced.
func (r cardRound) blackout(ctx context.Context) error {
	if err := r.freeze(ctx); err != nil {
		return err
	}
	return r.each(ctx, "power-cut", slices.Concat(r.holders[1:], r.holders[:1], r.others(r.holders...)))
}

// deadWriter requires a failover without loss while the writer stays off after a blackout.
func (r cardRound) deadWriter(ctx context.Context) error {
	if err := r.blackout(ctx); err != nil {
		return err
	}
	if err := r.boot(ctx, r.holders[0]); err != nil {
		return err
	}
	return r.recovered(ctx, []string{"a blackout, with the writer still off"}, false)
}

// wrongBytes damages one block on one card, during a blackout or before a restart of the disk services. Either makes a
// scrub due.
func (r cardRound) wrongBytes(ctx context.Context) error {
	parts := []string{"image", "image", "segment", "base", "index"}
	b, part := r.c.board(r.holders[r.random.IntN(2)]), parts[r.random.IntN(len(parts))]
	if r.random.IntN(2) == 0 {
		err := r.garble(b, part, r.random)
		for _, name := range r.holders {
			r.r.note("restart of the disk service: %s", name)
			err = errors.Join(err, r.Lab.Do(ctx, "exec", name, "--", "systemctl", "restart", "piccolo-disk.service"))
		}
		return err
	}
	if err := r.freeze(ctx); err != nil {
		return err
	}
	if err := r.garble(b, part, r.random); err != nil {
		return err
	}
	return r.blackout(ctx)
}

// clone saves a card while its board is off, lets the database commit, and boots the saved card after a blackout.
func (r cardRound) clone(ctx context.Context) error {
	b, off := r.c.board(r.holders[r.random.IntN(3)/2]), r.blackout // mostly the writer
	if r.random.IntN(2) == 0 {
		off = r.shutDown
	}
	for _, step := range []func() error{
		func() error { return off(ctx) },
		func() error { return r.copyCard(ctx, b, "card", "clone") },
		func() error { return r.boot(ctx) },
		func() error { return r.recovered(ctx, []string{"cloning a card"}, true) },
		func() error { return r.blackout(ctx) },
		func() error { return r.copyCard(ctx, b, "clone", "card") },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	if b.Name != r.holders[0] {
		return nil
	}
	if err := r.boot(ctx, r.holders[1:]...); err != nil {
		return err
	}
	return lab.Sleep(ctx, time.Duration(r.random.Int64N(int64(lateLimit))))
}

// shutDown stops the writer and then its copies cleanly. The other boards lose power first, which prevents a failover.
func (r cardRound) shutDown(ctx context.Context) error {
	r.r.note("clean shutdown of %v", r.holders)
	if err := r.each(ctx, "power-cut", r.others(r.holders...)); err != nil {
		return err
	}
	return r.each(ctx, "stop", r.holders)
}

// copyCard copies between the "card" of a board that is off and its "clone". On a master it copies only the disks, because
// Raft assumes that a voter never forgets.
func (r cardRound) copyCard(ctx context.Context, b *board, from, to string) error {
	path := "piccolo"
	if b.master {
		path = "piccolo/disks"
	}
	r.r.note("copying %s from the %s of %s to its %s", path, from, b.Name, to)
	const script = `mkdir -p card clone/piccolo; mount -o loop data.img card; rm -rf "$2"; cp -a --sparse=always "$1" "$2"; umount card`
	cmd := exec.CommandContext(ctx, "unshare", "--mount", "sh", "-ec", script, "sh", filepath.Join(from, path), filepath.Join(to, path))
	cmd.Dir = filepath.Join(r.Lab.Dir(), "boards", b.Name)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("copy the card of %s: %w: %s", b.Name, err, out)
	}
	return nil
}

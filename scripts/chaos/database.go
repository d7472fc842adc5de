package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	protectedVolume = "{x-piccolo: {copies: 1, size: 512m, history: 1g}}"
	imageSize       = 512 << 20
	// compareLimit is how long two images may differ in the same block.
	compareLimit = time.Minute
	// databaseLimit is how long the database may take to commit, or to be protected again, after the faults end.
	databaseLimit = 2 * time.Minute
)

// database is PostgreSQL on a protected volume, with a client on every board.
type database struct {
	postgres.Client
	c *cluster
	r *report
	// holders are the writer and the copies, as of the last check.
	holders []string
	// checked is the number of commits that were found in the database after a round.
	checked int
	// copies and chains count the successful comparisons. garbled is the latest wrong block in an image.
	copies, chains int
	garbled        *badBlock
}

// deploy returns when the database is running and has a current copy.
func (d *database) deploy(ctx context.Context) (err error) {
	if err := postgres.LoadImage(ctx, d.Lab, d.Lab.Hosts); err != nil {
		return err
	}
	if err := d.Deploy(ctx, "", protectedVolume); err != nil {
		return err
	}
	d.holders, err = d.Protected(ctx, databaseLimit)
	return err
}

// failover cuts the writer's power and requires another board to commit while it is off. Random faults may all end before
// a failover does, so without this a run could pass with a volume that never moves.
func (d *database) failover(ctx context.Context) (heal func(context.Context) error, err error) {
	if _, err := d.Await(ctx, databaseLimit); err != nil {
		return nil, err
	}
	if heal, err = powerCut(ctx, hit{c: d.c, on: d.c.board(d.holders[0])}); err != nil {
		return nil, err
	}
	d.r.note("power cut of the writer: %s", d.holders[0])
	if _, err := d.Await(ctx, databaseLimit); err != nil && ctx.Err() == nil {
		d.r.violation("failover", "after a power cut of %s: %v", d.holders[0], err)
		return nil, errStuck
	}
	return heal, ctx.Err()
}

// recovered checks that the database commits again and has every commit since the last check. While faults last, it may
// wait: after a double fault only a takeover could continue, and that could lose commits. If protected is false, the next
// faults may hit a copy that is still catching up.
func (d *database) recovered(ctx context.Context, kinds []string, protected bool) error {
	began := time.Now()
	last, err := d.Await(ctx, databaseLimit)
	d.r.note("the database commits on %s after %.1f s", last.Server.Board, time.Since(began).Seconds())
	if err == nil && protected {
		d.holders, err = d.Protected(ctx, databaseLimit)
		d.r.note("the volume is on %v after %.1f s", d.holders, time.Since(began).Seconds())
	} else if i := slices.Index(d.holders, last.Server.Board); i > 0 {
		d.holders[0], d.holders[i] = d.holders[i], d.holders[0]
	}
	if err == nil {
		commits := d.Commits()
		err = d.verify(ctx, commits[d.checked:], fmt.Sprintf("after %v", kinds))
		d.checked = len(commits)
	}
	if err != nil && ctx.Err() == nil {
		d.r.violation("database", "after %v: %v", kinds, err)
		return errStuck
	}
	return ctx.Err()
}

// verify reports the commits that are lost. It retries, because the server may still be moving.
func (d *database) verify(ctx context.Context, commits []postgres.Commit, when string) error {
	return lab.Poll(ctx, databaseLimit, "the commits can be read", func() error {
		lost, err := d.Lost(ctx, commits)
		if len(lost) > 0 {
			d.r.violation("commits", "%s, %d acknowledged commits are lost; the first is %+v", when, len(lost), lost[0])
		}
		return err
	})
}

// judge checks all commits and the database's files.
func (d *database) judge(ctx context.Context) error {
	if err := d.recovered(ctx, []string{"the last round"}, true); err != nil {
		return err
	}
	commits := d.Commits()
	if err := d.verify(ctx, commits, "at the end"); err != nil {
		return err
	}
	if overlaps := postgres.Overlaps(commits); len(overlaps) > 0 {
		d.r.violation("one writer", "a replaced server acknowledged %d commits; the first is %+v", len(overlaps), overlaps[0])
	}
	if err := d.Check(ctx); err != nil {
		d.r.violation("integrity", "%v", err)
	}
	if err := d.compare(ctx, "at the end", compareLimit, d.chains == 0); err != nil {
		return err
	}
	d.r.add("images: %d copies compared with their writer, %d chains replayed", d.copies, d.chains)
	moves := 0
	for i := 1; i < len(commits); i++ {
		if commits[i].Server.Board != commits[i-1].Server.Board && commits[i].Server.Started.After(commits[i-1].Server.Started) {
			moves++
		}
	}
	d.r.add("database: %d acknowledged commits checked, %d failovers, longest time without a commit %.1f s",
		len(commits), moves, postgres.LongestGap(commits).Seconds())
	return nil
}

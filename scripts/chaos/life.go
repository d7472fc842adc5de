package main

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"piccolo.io/piccolo/scripts/chaos/life"
	"piccolo.io/piccolo/scripts/lab"
)

// live runs users' operations on a new cluster, with this program's faults in between.
func live(ctx context.Context, o options, c *cluster, r *report) {
	c.lab.Binary = cmp.Or(o.older, o.binary)
	r.add("%s", life.Run(ctx, life.Options{
		Lab: c.lab, Binary: o.binary, Seed: o.seed, Operations: o.operations, Duration: o.time,
		Losses: o.losses, Edits: o.edits,
		Note: r.note, Say: r.say, Violation: r.violation,
		Fault: func(ctx context.Context, random *rand.Rand, hosts []*lab.Host, log func(string, ...any), forecast life.Forecaster) error {
			n := nemesis{random: random, list: faults(o)}
			var boards []*board
			for _, i := range random.Perm(len(hosts)) {
				boards = append(boards, &board{Host: hosts[i]})
			}
			f, h := n.pick(), hit{c: c, random: random, on: boards[0], others: boards[1:]}
			compare := func() {}
			if f.kind == "power cut" {
				compare = forecast(h.on.Name)
			}
			log("# %s: %s", f.kind, h.on.Name)
			heal, err := f.do(ctx, h)
			if errors.Is(err, errNoTarget) {
				return nil
			} else if err != nil {
				return err
			}
			r.fault(f.kind)
			err = n.sleep(ctx, time.Second, 2*holdMax)
			compare()
			if heal != nil {
				err = errors.Join(err, heal(context.WithoutCancel(ctx)))
			}
			log("# the fault ends")
			return errors.Join(err, c.lab.Do(ctx, "heal"))
		},
	}))
	for _, h := range c.lab.Hosts {
		c.boards = append(c.boards, &board{Host: h})
	}
}

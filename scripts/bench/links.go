package main

import (
	"context"
	"fmt"
	"time"
)

// How far apart the boards of a mobile network are: what passes a sub's cable,
// in either direction, takes so long.
const (
	farDelay  = "150"
	farJitter = "50"
)

// link is a profile besides the usual one, and what it promises.
type link struct {
	profile string
	promise promise
}

func links() []link {
	return []link{{"wifi", atMost(3, "p99 ≤ 3 s")}, {"wan", atMost(10, "p99 ≤ 10 s")}}
}

// promised is what the profile of the cluster's links promises.
func (c *cluster) promised() promise {
	for _, l := range links() {
		if l.profile == c.is.link {
			return l.promise
		}
	}
	return none
}

// measureLinks loses nodes whose links have another profile than the usual, and
// lets them bear what that is there for.
func measureLinks(ctx context.Context, s *session, c *cluster) error {
	for _, name := range []string{"kill -9", "SIGSTOP", "unplug"} {
		s.say("  %s", name)
		f := faultNamed(name)
		f.name, f.promise = c.is.link+": "+f.name, c.promised()
		if err := detect(ctx, s, c, f, (s.opts.runs+2)/3); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	own := disturbance{"a node stalls for 1.5 s", stalls(1500*time.Millisecond, func(c *cluster, turn int) []*board { return []*board{c.sub(turn)} })}
	if c.is.delayed() {
		own = disturbance{"every packet of a sub takes " + farDelay + " ± " + farJitter + " ms", func(ctx context.Context, _ *cluster) error {
			<-ctx.Done()
			return nil
		}}
	}
	for _, d := range append(losses(), own) {
		d.name = c.is.link + ": " + d.name
		if err := s.disturbed(ctx, c, d); err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
	}
	return nil
}

// moveApart delays what passes the subs' cables, for good.
func (c *cluster) moveApart(ctx context.Context) error {
	for _, b := range c.subs() {
		if err := c.lab.Do(ctx, "delay", b.Name, farDelay, farJitter); err != nil {
			return err
		}
	}
	return nil
}

// cable pulls a board's cable ("down") or puts it back ("up"). At the switch that
// delays packets the lab's script does that, whose time counts, too.
func (c *cluster) cable(ctx context.Context, board, state string) error {
	if !c.is.delayed() {
		return c.cables.set(board, state)
	}
	return c.lab.Do(ctx, map[string]string{"down": "unplug", "up": "plug"}[state], board)
}

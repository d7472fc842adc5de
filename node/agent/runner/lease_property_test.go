package runner

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestExclusiveNeverOutlivesLease: whatever is cut, hangs or is planned, an exclusive container neither begins after
// the end of what masters have promised nor runs on longer after it than its grace, and what it takes to give up on
// Podman.
func TestExclusiveNeverOutlivesLease(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		seed := rapid.SliceOfN(rapid.IntRange(0, 1<<20), 20, 60).Draw(rt, "steps")
		var problem string
		synctest.Test(t, func(t *testing.T) {
			c := &cuts{rig: newRig(t)}
			c.opts.Logger, c.opts.strict = slog.New(slog.DiscardHandler), func(err error) { problem = err.Error() }
			c.opts.Kill = c.kill
			c.engine.lives["motor"] = life{slow: time.Minute}
			c.start()
			c.applyPlan(instance("motor", exclusive))
			for _, n := range seed {
				c.step(n)
				for until := time.Now().Add(time.Duration(n%9) * time.Second); time.Now().Before(until); {
					c.after(time.Second)
					c.look()
				}
			}
			if c.problem != "" {
				problem = c.problem + "\n" + strings.Join(c.trace, "\n")
			}
			c.restore()
			c.stop()
			time.Sleep(time.Hour) // the last pictures, and what hangs
		})
		if problem != "" {
			rt.Fatal(problem)
		}
	})
}

// cuts is a node whose masters come and go.
type cuts struct {
	*rig
	promised time.Duration // until when, by the node's clock
	problem  string
	trace    []string
}

func (c *cuts) kill(ctr podman.Container) error {
	c.engine.edit(func() {
		if b := c.engine.find(ctr.ID); b != nil && b.State == podman.StateRunning {
			c.engine.finish(b, 137)
		}
	})
	return nil
}

func (c *cuts) restore() {
	c.engine.edit(func() { c.engine.slow, c.engine.down = 5*time.Millisecond, nil; c.engine.changed() })
}

func (c *cuts) step(n int) {
	now := c.opts.Clock.Now()
	c.trace = append(c.trace, fmt.Sprintf("%s: step %d", now.Round(time.Millisecond), n%16))
	switch n % 16 {
	case 0, 1, 2, 3, 4, 5:
		sent := now - time.Duration(n/16%5000)*time.Millisecond // the way of the answer
		c.promised = max(c.promised, sent+15*time.Second)
		c.Acknowledged(sent, 15*time.Second)
	case 6, 7:
		c.restore()
	case 8:
		c.engine.edit(func() { c.engine.slow = time.Duration(n/16%60) * time.Second })
	case 9:
		c.engine.edit(func() { c.engine.down = podman.ErrRefused; c.engine.changed() })
	case 10: // Podman answers: a daemon that is new knows no container without it
		c.restore()
		c.after(time.Minute)
		c.stop()
		c.start()
		c.applyPlan(instance("motor", exclusive))
	case 11:
		c.applyPlan()
	case 12:
		c.applyPlan(instance("motor", exclusive, func(i *workload.Instance) { i.Stopped = true }))
	case 13:
		c.applyPlan(instance("motor", exclusive, env("VERSION", fmt.Sprint(n/16%3))))
	default:
		c.applyPlan(instance("motor", exclusive))
	}
}

// inspect holds that nothing runs that may not.
func (c *cuts) look() {
	now := c.opts.Clock.Now()
	c.engine.edit(func() {
		running := 0
		for _, b := range c.engine.boxes {
			if b.State != podman.StateRunning {
				continue
			}
			running++
			began := now - time.Since(b.StartedAt)
			if late := now - c.promised - 10*time.Second - killAfter - time.Second; late > 0 || began > c.promised {
				c.problem = fmt.Sprintf("%s: promised until %s, %s began at %s and runs", now, c.promised, b.Name, began)
			}
		}
		if running > 1 {
			c.problem = fmt.Sprintf("%s: %d run", now, running)
		}
	})
}

package runner

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestEndsAsPlanned: whatever happens, in the end the containers are the plan's,
// none whose spec is the same was made twice, none of others was touched, and of
// one slot no two ran at one time that the plan did not have at one time.
func TestEndsAsPlanned(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		seed := rapid.SliceOfN(rapid.IntRange(0, 1<<20), 10, 40).Draw(rt, "steps")
		late := rapid.SampledFrom([]time.Duration{time.Millisecond, 100 * time.Millisecond}).Draw(rt, "pictures are late")
		var problem string
		synctest.Test(t, func(t *testing.T) {
			c := &chaos{rig: newRig(t), foreign: map[string]string{}, left: map[string]int{}}
			c.engine.late = late
			c.opts.Logger, c.opts.strict = slog.New(slog.DiscardHandler), func(err error) { problem = err.Error() }
			c.begin()
			for _, n := range seed {
				c.step(n)
			}
			if p := c.settle(); p != "" {
				problem = p + "\n" + strings.Join(c.trace, "\n")
			}
			c.stop()
			time.Sleep(time.Second) // the last pictures
		})
		if problem != "" {
			rt.Fatal(problem)
		}
	})
}

// chaos is a node to which things happen.
type chaos struct {
	*rig
	plan    []workload.Instance
	foreign map[string]string
	left    map[string]int // how often a container's name left the plan
	trace   []string
}

func (c *chaos) begin() {
	for i, labels := range []map[string]string{nil, {workload.LabelCluster: "away", workload.LabelInstance: "shop-a-1-00000000"}} {
		name := fmt.Sprint("foreign", i)
		c.engine.edit(func() { c.engine.put(podman.Spec{Name: name, Image: "app", Labels: labels}, podman.StateRunning) })
		c.foreign[name] = name + " running run 1"
	}
	c.start()
}

// draw makes a plan of up to three services in up to three versions, some of
// which depend on others.
func (c *chaos) draw(n int) []workload.Instance {
	var out []workload.Instance
	for s, service := range []string{"a", "b", "c"} {
		v := n >> (2 * s) & 3
		if v == 3 {
			continue
		}
		change := []func(*workload.Instance){env("V", fmt.Sprint(v))}
		if n>>(7+s)&1 == 1 && s > 0 {
			change = append(change, needs(string(rune('a'+s-1)), workload.ConditionStarted))
		}
		if n>>(10+s)&1 == 1 {
			change = append(change, health(5*time.Second))
		}
		out = append(out, instance(service, change...))
	}
	return out
}

// step does one of what may happen, and lets some time pass.
func (c *chaos) step(n int) {
	what := n % 8
	n /= 8
	switch what {
	case 0, 1:
		next := c.draw(n)
		for _, i := range c.plan {
			if !slices.ContainsFunc(next, func(o workload.Instance) bool { return o.ID == i.ID }) {
				c.left[i.ID]++
			}
		}
		c.plan = next
		c.note("plan %s", names(c.plan))
		c.applyPlan(c.plan...)
	case 2, 3: // a container dies, or is removed by hand
		c.engine.edit(func() {
			for _, b := range c.sorted() {
				if b.Labels[workload.LabelCluster] != "home" || b.State != podman.StateRunning {
					continue
				}
				if n&1 == 1 && what == 3 {
					c.note("removed by hand %s", b.Name)
					delete(c.engine.boxes, b.ID)
					c.engine.gone[b.Name]++
					c.left[b.Name]++
					c.engine.changed()
				} else {
					c.note("dies %s", b.Name)
					c.engine.finish(b, n&1)
				}
				return
			}
		})
	case 4:
		c.note("podman down")
		c.engine.edit(func() { c.engine.down = podman.ErrRefused; c.engine.changed() })
	case 5:
		c.note("podman up")
		c.engine.edit(func() { c.engine.down = nil; c.engine.changed() })
	case 6:
		c.note("daemon")
		c.stop()
		c.start()
		if c.plan != nil {
			c.applyPlan(c.plan...)
		}
	}
	c.after([]time.Duration{0, 3 * time.Millisecond, 12 * time.Millisecond, 40 * time.Millisecond, 300 * time.Millisecond, 20 * time.Second}[n>>4%6])
}

func (c *chaos) note(format string, args ...any) {
	c.trace = append(c.trace, time.Since(c.from).String()+" "+fmt.Sprintf(format, args...))
}

func names(plan []workload.Instance) string {
	var out []string
	for _, i := range plan {
		out = append(out, i.ID)
	}
	return strings.Join(out, " ")
}

func (c *chaos) sorted() []*fakeContainer {
	return slices.SortedFunc(maps.Values(c.engine.boxes), func(a, b *fakeContainer) int { return strings.Compare(a.ID, b.ID) })
}

// settle heals everything, waits, and says what is not as it should be.
func (c *chaos) settle() string {
	c.engine.edit(func() { c.engine.down = nil; c.engine.changed() })
	if c.plan == nil {
		c.plan = c.draw(0)
		c.applyPlan(c.plan...)
	}
	c.after(20 * time.Minute) // longer than the longest pause
	want := []string{}
	for _, i := range c.plan {
		want = append(want, i.ID+" running")
	}
	var got []string
	for _, line := range c.sight() {
		name, _, _ := strings.Cut(line, " ")
		if whole, ok := c.foreign[name]; ok {
			if line != whole {
				return "a foreign container was touched: " + line
			}
			delete(c.foreign, name)
			continue
		}
		state, _, _ := strings.Cut(line, " run ")
		got = append(got, state)
	}
	slices.Sort(want)
	if len(c.foreign) > 0 || !slices.Equal(got, want) {
		return fmt.Sprintf("containers %v, want %v; foreign ones lost: %v; %+v", got, want, c.foreign, c.Statuses())
	}
	if len(c.engine.overlap) > 0 {
		return fmt.Sprintf("two instances of one slot ran at one time: %v", c.engine.overlap)
	}
	return c.madeTwice()
}

// madeTwice finds a container that was recreated though it had not been removed:
// neither by hand nor because a plan did not have it.
func (c *chaos) madeTwice() string {
	for name, n := range c.engine.made {
		if n > 1+c.engine.gone[name] {
			return fmt.Sprintf("%s was made %d times, removed %d times", name, n, c.engine.gone[name])
		}
		if c.engine.gone[name] > c.left[name] {
			return fmt.Sprintf("%s was removed %d times, and left the plan %d times", name, c.engine.gone[name], c.left[name])
		}
	}
	return ""
}

package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// measureClusters makes a cluster of each sub, below that of the master.
func measureClusters(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	for _, b := range c.subs() {
		if err := c.separate(ctx, w, b); err != nil {
			return err
		}
	}
	alone, err := c.restartedMaster(ctx)
	if err != nil {
		return err
	}
	for _, b := range c.subs() {
		if err := c.adopt(ctx, b); err != nil {
			return err
		}
	}
	if err := c.childCost(ctx, alone); err != nil {
		return err
	}
	if err := c.childDeploys(ctx); err != nil {
		return err
	}
	return c.childReturns(ctx)
}

// separate lets a sub leave, and makes a cluster of it.
func (c *cluster) separate(ctx context.Context, w *watcher, b *board) error {
	if err := c.leave(ctx, w, b); err != nil {
		return err
	}
	if err := c.lab.Enrol(ctx, b.Host, "init", "--cluster", b.Name, "--advertise", b.Address); err != nil {
		return err
	}
	if err := b.NodeReady(ctx, waitLimit, b.Name); err != nil {
		return withConsole(b, err)
	}
	return nil
}

// adopt makes the master's cluster the parent of a board's.
func (c *cluster) adopt(ctx context.Context, b *board) error {
	token, err := c.master().api.CreateToken(ctx, api.TokenRequest{Role: auth.RoleCluster})
	if err != nil {
		return err
	}
	_, err = b.api.JoinParent(ctx, workload.ParentRequest{Master: lab.FirstAddress + ":7443", Token: token.Token})
	return err
}

// restartedMaster reads the master when it has settled after a restart: it holds no memory of earlier work then.
func (c *cluster) restartedMaster(ctx context.Context) (reading, error) {
	b := c.master()
	if err := errors.Join(b.signal(syscall.SIGTERM), b.DaemonEnded(ctx)); err != nil {
		return reading{}, err
	}
	if err := errors.Join(c.lab.StartDaemon(ctx, b.Host), b.NodeReady(ctx, waitLimit, b.Name), lab.Sleep(ctx, c.s.opts.settle)); err != nil {
		return reading{}, err
	}
	return b.read()
}

// childCost leaves the clusters alone, and looks at the parent's memory and at what passes between it and a child:
// nothing else does.
func (c *cluster) childCost(ctx context.Context, alone reading) error {
	parent, err := c.restartedMaster(ctx)
	if err != nil {
		return err
	}
	f := newFigure(c, "parent's memory per child cluster", "MB", none)
	f.value(max(0, parent.anonymous-alone.anonymous) / float64(len(c.subs())))
	f.note("anonymous: %.1f MB alone, %.1f MB with %d", alone.anonymous, parent.anonymous, len(c.subs()))
	f.add(c.s)
	kb, err := trafficDuring(c.subs()[:1], func() error { return lab.Sleep(ctx, c.s.opts.window) })
	if err != nil {
		return err
	}
	f = newFigure(c, "a cluster's link to its parent, idle, both ways", "KB/s", atMost(0.3, "≤ 0.3 KB/s"))
	f.value(kb[0] / c.s.opts.window.Seconds())
	f.add(c.s)
	return nil
}

// childDeploys gives apps to one child, and to all.
func (c *cluster) childDeploys(ctx context.Context) error {
	for _, children := range [][]*board{c.subs()[:1], c.subs()} {
		where, selector := fmt.Sprintf("%d clusters", len(children)), map[string]string(nil)
		if len(children) == 1 {
			where, selector = "1 cluster", map[string]string{"name": children[0].Name}
		}
		f, runs := newFigure(c, "deploy at the parent → it runs in "+where, "s", none), max(1, c.s.opts.runs/3)
		kb, err := trafficDuring(children[:1], func() error {
			for i := range runs {
				name, began := fmt.Sprintf("leaf-%d-%d", len(children), i), time.Now()
				if err := c.handDown(ctx, name, selector); err != nil {
					return err
				}
				took, err := c.runIn(ctx, name, began, children...)
				if err := errors.Join(err, pause(ctx)); err != nil {
					return err
				}
				f.sample(took)
			}
			return nil
		})
		if err != nil {
			return err
		}
		f.note("%.1f KB each on a child's link", kb[0]/float64(runs))
		f.add(c.s)
	}
	return nil
}

// handDown deploys an app for the children that match.
func (c *cluster) handDown(ctx context.Context, name string, selector map[string]string) error {
	app, err := app(ctx, name, "    image: localhost/worker:1\n")
	if err == nil {
		_, err = c.master().api.PutClusterApp(ctx, workload.ClusterApp{App: app, Selector: selector})
	}
	return err
}

// runIn waits until an app runs in some children, and tells how long that is after a moment.
func (c *cluster) runIn(ctx context.Context, name string, began time.Time, children ...*board) (time.Duration, error) {
	g, ctx := errgroup.WithContext(ctx)
	for _, b := range children {
		g.Go(func() error {
			return poll(ctx, name+" runs on "+b.Name, time.Duration(len(children))*5*time.Millisecond, func() (bool, error) {
				list, err := b.api.Stale().Containers(ctx, "", false)
				for _, x := range list.Value {
					if x.Labels[workload.LabelApp] == name && x.State == "running" {
						return true, nil
					}
				}
				return false, err
			})
		})
	}
	err := g.Wait()
	return time.Since(began), err
}

// childReturns cuts a child off, deploys an app meanwhile, and tells when it runs there after the cut.
func (c *cluster) childReturns(ctx context.Context) error {
	f := newFigure(c, fmt.Sprintf("a cluster returns after %.0f s → it runs the parent's newest app", c.s.opts.cut.Seconds()), "s", none)
	defer f.add(c.s)
	away := c.sub(0)
	for i := range max(1, c.s.opts.runs/10) {
		name := fmt.Sprintf("late-%d", i)
		if err := c.cables.set(away.Name, "down"); err != nil {
			return err
		}
		if err := c.handDown(ctx, name, map[string]string{"name": away.Name}); err != nil {
			return err
		}
		if err := lab.Sleep(ctx, c.s.opts.cut); err != nil {
			return err
		}
		kb, err := trafficDuring([]*board{away}, func() error {
			began := time.Now()
			if err := c.cables.set(away.Name, "up"); err != nil {
				return err
			}
			took, err := c.runIn(ctx, name, began, away)
			f.sample(took)
			return err
		})
		if err != nil {
			return err
		}
		f.note("%.1f KB", kb[0])
	}
	return nil
}

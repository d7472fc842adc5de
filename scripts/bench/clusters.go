package main

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// cutTime is how long a child is cut off before it returns: its pauses between two attempts have grown by then.
const cutTime = time.Minute

// measureClusters makes a cluster of each sub, below that of the master.
func measureClusters(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	for _, b := range c.subs() {
		if err := c.adopt(ctx, w, b); err != nil {
			return err
		}
	}
	if err := c.childLinks(ctx); err != nil {
		return err
	}
	f := newFigure(c, fmt.Sprintf("deploy at the parent → it runs in %d clusters", len(c.subs())), "s", none)
	defer f.add(s)
	for i := range max(1, s.opts.runs/3) {
		took, err := c.handDown(ctx, fmt.Sprintf("leaf-%d", i), c.subs()...)
		if err != nil {
			return err
		}
		f.sample(took)
	}
	return c.childReturns(ctx)
}

// adopt lets a sub leave, makes a cluster of it, and the master's cluster the parent of that.
func (c *cluster) adopt(ctx context.Context, w *watcher, b *board) error {
	if err := c.leave(ctx, w, b); err != nil {
		return err
	}
	if err := c.spawn(ctx, b, "init", "--name", b.Name, "--cluster", b.Name, "--advertise", b.Address, "--foreground"); err != nil {
		return err
	}
	if err := b.NodeReady(ctx, waitLimit, b.Name); err != nil {
		return withConsole(b, err)
	}
	token, err := c.master().api.CreateToken(ctx, api.TokenRequest{Role: auth.RoleCluster})
	if err != nil {
		return err
	}
	_, err = b.api.JoinParent(ctx, workload.ParentRequest{Master: lab.FirstAddress + ":7443", Token: token.Token})
	return err
}

// childLinks leaves the clusters alone, and looks at what passes between one of them and its parent: nothing else does.
func (c *cluster) childLinks(ctx context.Context) error {
	if err := lab.Sleep(ctx, c.s.opts.settle); err != nil {
		return err
	}
	u, err := c.s.watched(ctx, c.sub(0))
	if err != nil {
		return err
	}
	f := newFigure(c, "a cluster's link to its parent, idle, both ways", "KB/s", atMost(0.3, "≤ 0.3 KB/s"))
	f.Samples = u.network
	f.add(c.s)
	return nil
}

// handDown deploys an app for all children, and tells how long it took until each of some runs it.
func (c *cluster) handDown(ctx context.Context, name string, children ...*board) (time.Duration, error) {
	app, err := app(ctx, name, "    image: localhost/worker:1\n")
	if err != nil {
		return 0, err
	}
	began := time.Now()
	if _, err := c.master().api.PutClusterApp(ctx, workload.ClusterApp{App: app}); err != nil {
		return 0, err
	}
	return c.runIn(ctx, name, began, children...)
}

// runIn waits until an app runs in some children, and tells how long that is after a moment.
func (c *cluster) runIn(ctx context.Context, name string, began time.Time, children ...*board) (time.Duration, error) {
	g, ctx := errgroup.WithContext(ctx)
	for _, b := range children {
		g.Go(func() error {
			return poll(ctx, name+" runs on "+b.Name, 5*time.Millisecond, func() (bool, error) {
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
	f := newFigure(c, fmt.Sprintf("a cluster returns after %.0f s → it runs the parent's newest app", cutTime.Seconds()), "s", none)
	defer f.add(c.s)
	away, others := c.sub(0), c.subs()[1:]
	for i := range max(1, c.s.opts.runs/10) {
		name := fmt.Sprintf("late-%d", i)
		if err := c.cables.set(away.Name, "down"); err != nil {
			return err
		}
		if _, err := c.handDown(ctx, name, others...); err != nil {
			return err
		}
		if err := lab.Sleep(ctx, cutTime); err != nil {
			return err
		}
		began := time.Now()
		if err := c.cables.set(away.Name, "up"); err != nil {
			return err
		}
		took, err := c.runIn(ctx, name, began, away)
		if err != nil {
			return err
		}
		f.sample(took)
	}
	return nil
}

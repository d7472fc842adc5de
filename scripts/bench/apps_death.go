package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// deathPort is published by the app whose board dies.
const deathPort = 8090

// deaths cuts the power of the board that has the only replica of a service, and
// asks the other boards for it.
func (a *apps) deaths(ctx context.Context) error {
	app, err := app(ctx, "death", fmt.Sprintf(
		"    image: localhost/web:1\n    ports: [\"%d:8080\"]\n    deploy: {replicas: 1, placement: {constraints: [node.role==sub]}}\n", deathPort))
	if err != nil {
		return err
	}
	if _, err := a.deploy(ctx, app, 1); err != nil {
		return err
	}
	serves := newFigure(a.c, "board dead → its replica serves elsewhere", "s", atMost(3, "p99 ≤ 3 s"))
	var noticed []float64
	defer func() {
		if len(noticed) > 0 {
			slices.Sort(noticed)
			serves.note("time to NotReady: p50 %.2f s", quantile(noticed, 0.5))
		}
		serves.add(a.s)
	}()
	for range a.s.opts.runs {
		lost, err := a.death(ctx, app, serves)
		if err != nil {
			return err
		}
		noticed = append(noticed, lost.Seconds())
	}
	return a.remove(ctx, app)
}

// death is one of them; it returns how long the masters took to know.
func (a *apps) death(ctx context.Context, app workload.App, serves *figure) (time.Duration, error) {
	at, err := a.alone(ctx, app)
	if err != nil {
		return 0, err
	}
	if err := pause(ctx); err != nil {
		return 0, err
	}
	var others []*board
	for _, b := range a.c.subs() {
		if b != at {
			others = append(others, b)
		}
	}
	probing, end := context.WithTimeout(ctx, waitLimit)
	defer end()
	answered := a.c.answering(probing, deathPort, others)
	known := a.w.expect(becomes(at.Name, topology.StatusNotReady))
	from, err := powerCut(ctx, a.c, at)
	if err != nil {
		return 0, err
	}
	lost, err := a.w.await(ctx, known, at.Name+" is NotReady")
	if err != nil {
		return 0, err
	}
	moment, ok := <-answered
	if ok {
		serves.sample(moment.Sub(from))
	} else {
		serves.Missed++
	}
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	if _, err := boot(ctx, a.c, at); err != nil {
		return 0, err
	}
	if err := a.c.healthy(ctx); err != nil {
		return 0, err
	}
	if ok {
		if err := a.gone(ctx, at); err != nil {
			return 0, withConsole(at, err)
		}
	}
	return lost.Sub(from), nil
}

// alone waits until an app's only instance is good and returns its board.
func (a *apps) alone(ctx context.Context, app workload.App) (at *board, err error) {
	err = poll(ctx, "one instance of "+app.Name+" is healthy", 50*time.Millisecond, func() (bool, error) {
		list, err := a.c.master().api.Instances(ctx, app.Name)
		if err != nil {
			return false, err
		}
		if len(list.Value) != 1 || list.Value[0].State != workload.StateHealthy {
			return false, fmt.Errorf("there are %+v", list.Value)
		}
		i := slices.IndexFunc(a.c.boards, func(b *board) bool { return b.Name == list.Value[0].NodeName })
		if i < 0 {
			return false, fmt.Errorf("there is no board %q", list.Value[0].NodeName)
		}
		at = a.c.boards[i]
		return true, nil
	})
	return at, err
}

// answering asks boards for a page, each every few milliseconds, and tells when
// the first one has given it. The channel is closed without that when ctx ends.
func (c *cluster) answering(ctx context.Context, port int, boards []*board) <-chan time.Time {
	first := make(chan time.Time, 1)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, b := range boards {
		web := c.lab.Web(300 * time.Millisecond)
		wg.Go(func() {
			for lab.Sleep(ctx, 10*time.Millisecond) == nil {
				if yes, _ := answers(ctx, web, b.url(port)); yes {
					select {
					case first <- time.Now():
					default:
					}
					cancel()
				}
			}
		})
	}
	go func() {
		wg.Wait()
		cancel()
		close(first)
	}()
	return first
}

func (b *board) url(port int) string {
	return "http://" + net.JoinHostPort(b.Address, strconv.Itoa(port)) + "/"
}

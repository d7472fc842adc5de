package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	// shop is what people use; its clients ask it by name, from every board.
	shop = `
name: shop
services:
  web:
    image: localhost/web:1
    ports: ["8000:8080"]
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
  client:
    image: localhost/web:1
    command: [ask, -every, 100ms, "http://web:8080/"]
    healthcheck: {disable: true}
    deploy: {mode: global}
`
	// sharedAddress is one of the lab's network that no board has.
	sharedAddress = "10.77.0.250"
	// requestEvery lies between two requests of a kind, each of which has requestTime: enough to send a lost packet
	// again, as a browser does.
	requestEvery = 100 * time.Millisecond
	requestTime  = 3 * time.Second
	// askPause without a request ends an outage.
	askPause = time.Second
	// serveTime is how long it may take after the return of all boards until all lead to the shop.
	serveTime = 30 * time.Second
)

// traffic is what people make who use an app from outside the cluster.
type traffic struct {
	c *cluster
	w *watchers
	r *report

	ports, address requests
}

// requests of one kind.
type requests struct {
	mu   sync.Mutex
	made []request
}

// request began at a moment; err is nil if it was answered.
type request struct {
	at  time.Time
	err error
}

func (q *requests) add(r request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.made = append(q.made, r)
}

// judge records each outage: a series of failed requests that ends with an answer or a pause.
func (q *requests) judge(what string, r *report) {
	q.mu.Lock()
	defer q.mu.Unlock()
	slices.SortFunc(q.made, func(a, b request) int { return a.at.Compare(b.at) })
	failed, longest := 0, time.Duration(0)
	for i := 0; i < len(q.made); i++ {
		first := i
		for i < len(q.made) && q.made[i].err != nil && q.made[i].at.Sub(q.made[max(first, i-1)].at) < askPause {
			i++
		}
		if i == first {
			continue
		}
		failed += i - first
		end := q.made[i-1].at
		if i < len(q.made) && q.made[i].at.Sub(end) < askPause {
			end = q.made[i].at
		}
		outage := end.Sub(q.made[first].at)
		longest = max(longest, outage)
		r.note("%s: %d requests failed starting at %s, for %.1f s: %v", what, i-first, q.made[first].at.UTC().Format("15:04:05.000"), outage.Seconds(), q.made[i-1].err)
		i-- // the next one is looked at by itself
	}
	r.add("requests at %s: %d, %d failed, longest outage %.1f s", what, len(q.made), failed, longest.Seconds())
}

// deploy returns when the app runs, and the cluster has an address.
func (p *traffic) deploy(ctx context.Context) error {
	load, loading := errgroup.WithContext(ctx)
	for _, b := range p.c.boards {
		load.Go(func() error { return p.c.lab.Do(loading, "load", b.Name) })
	}
	if err := load.Wait(); err != nil {
		return err
	}
	read, err := compose.Load(ctx, compose.Options{Files: []string{"-"}, Stdin: strings.NewReader(shop), Dir: "/"})
	if err != nil {
		return err
	}
	conn, err := p.c.boards[0].Client()
	if err != nil {
		return err
	}
	// The address comes first: while all boards start containers on one machine, a write can exceed callTime.
	if err := conn.AddAddress(ctx, sharedAddress); err != nil {
		return err
	}
	if _, err := conn.Deploy(ctx, read.App, false); err != nil {
		return err
	}
	return lab.Poll(ctx, startTime, "the app is running", func() error {
		app, err := conn.App(ctx, read.App.Name)
		if err == nil && app.Value.State != workload.AppRunning {
			err = fmt.Errorf("it is %s: %s", app.Value.State, app.Value.Reason)
		}
		return err
	})
}

// ask makes requests until ctx ends: at the address, and at boards to which nothing is done.
func (p *traffic) ask(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	ask := func(q *requests, at string) {
		start := time.Now()
		q.add(request{start, p.request(ctx, at)})
	}
	for lab.Sleep(ctx, requestEvery) == nil {
		all.Go(func() { ask(&p.address, sharedAddress) })
		boards := p.w.untouched()
		if len(boards) == 0 {
			continue
		}
		at := boards[rand.IntN(len(boards))].Address
		all.Go(func() { ask(&p.ports, at) })
	}
}

// request is one, from the network of the boards.
func (p *traffic) request(ctx context.Context, at string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTime)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+net.JoinHostPort(at, "8000")+"/", nil)
	if err != nil {
		return err
	}
	answer, err := p.c.lab.Web(0).Do(r)
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(answer.Body, 1<<10))
	if err == nil && !strings.HasPrefix(string(text), "hello from") {
		err = fmt.Errorf("%s answers %s: %.100q", at, answer.Status, text)
	}
	return err
}

// served holds that every board and the address lead to the shop, once all boards are back.
func (p *traffic) served(ctx context.Context, kinds []string) {
	for _, at := range append(p.addresses(), sharedAddress) {
		if err := lab.Poll(ctx, serveTime, at+" routes to the app", func() error { return p.request(ctx, at) }); err != nil && ctx.Err() == nil {
			p.r.violation("network", "after %v: %v", kinds, err)
		}
	}
}

func (p *traffic) addresses() (out []string) {
	for _, b := range p.c.boards {
		out = append(out, b.Address)
	}
	return out
}

// judge tells how people fared, and the app's own clients.
func (p *traffic) judge(ctx context.Context) {
	p.ports.judge("the ports of boards without a fault", p.r)
	p.address.judge("the cluster's address", p.r)
	const sum = `podman logs $(podman ps -q --filter label=io.piccolo.service=client) 2>&1 |
		awk '{for (i = 1; i <= NF; i++) if (split($i, f, "=") == 2) n[f[1]] += f[2]} END {print n["good"] + 0, n["bad"] + 0}'`
	var good, bad int
	for _, b := range p.c.boards {
		out, err := p.c.lab.Run(ctx, nil, "exec", b.Name, "--", "sh", "-c", sum)
		var g, f int
		if _, scanned := fmt.Sscan(out, &g, &f); err != nil || scanned != nil {
			p.r.note("cannot count the requests by name on %s: %v %v", b.Name, err, scanned)
		}
		good, bad = good+g, bad+f
	}
	p.r.add("requests by name, on all boards since their last power cut: %d, %d failed", good+bad, bad)
}

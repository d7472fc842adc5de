package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// updatePort is published by the app that is updated, loadRate how many
	// requests a second it is asked.
	updatePort = 8091
	loadRate   = 100
	// loadMargin is how long it is asked before and after.
	loadMargin = time.Second
)

// updates replaces all replicas of a service under load.
func (a *apps) updates(ctx context.Context) error {
	version := func(n int) error {
		app, err := app(ctx, "update", fmt.Sprintf(
			"    image: localhost/web:1\n    environment: {VERSION: \"%d\"}\n    ports: [\"%d:8080\"]\n    deploy: {replicas: %d}\n", n, updatePort, replicas))
		if err != nil {
			return err
		}
		_, err = a.deploy(ctx, app, replicas)
		return err
	}
	if err := version(0); err != nil {
		return err
	}
	of := fmt.Sprintf("rolling update of %d replicas", replicas)
	took := newFigure(a.c, of, "s", none)
	asked := newFigure(a.c, of+": requests", "", none)
	failed := newFigure(a.c, of+": failed requests", "", atMost(0, "none"))
	again := newFigure(a.c, of+": requests that another board answered", "", none)
	slowest := newFigure(a.c, of+": slowest request", "s", none)
	defer func() {
		for _, f := range []*figure{took, asked, failed, again, slowest} {
			f.add(a.s)
		}
	}()
	for i := range a.share(10) {
		l := a.c.load(ctx, updatePort)
		err := lab.Sleep(ctx, loadMargin)
		from := time.Now()
		if err == nil {
			err = version(i + 1)
		}
		until := time.Now()
		err = errors.Join(err, lab.Sleep(ctx, loadMargin))
		l.end()
		if err != nil {
			return err
		}
		took.sample(until.Sub(from))
		asked.value(float64(l.asked))
		failed.value(float64(l.failed))
		again.value(float64(l.again))
		slowest.sample(l.slowest)
		if l.last != nil {
			failed.note("%v", l.last)
		}
	}
	return a.clear(ctx)
}

// load is constant: a request is made when it is due, whatever became of those
// before.
type load struct {
	stop context.CancelFunc
	done chan struct{}

	mu                   sync.Mutex
	asked, failed, again int
	slowest              time.Duration
	last                 error
}

// load asks a service as a reverse proxy does: it knows all boards, takes them in
// turns, and asks the next one when one does not answer.
func (c *cluster) load(ctx context.Context, port int) *load {
	l := &load{done: make(chan struct{})}
	due, stop := context.WithCancel(ctx)
	l.stop = stop
	web := c.lab.Web(time.Second)
	go func() {
		defer close(l.done)
		var wg sync.WaitGroup
		defer wg.Wait()
		began := time.Now()
		for i := 0; ; i++ {
			at := began.Add(time.Duration(i) * time.Second / loadRate)
			if lab.Sleep(due, time.Until(at)) != nil {
				return
			}
			wg.Go(func() { l.request(ctx, c, web, port, i, at) })
		}
	}()
	return l
}

// request is one of them, from the moment at which it was due.
func (l *load) request(ctx context.Context, c *cluster, web *http.Client, port, turn int, due time.Time) {
	var yes bool
	var last error
	tries := 0
	for ; tries < c.size && !yes; tries++ {
		var err error
		if yes, err = answers(ctx, web, c.boards[(turn+tries)%c.size].url(port)); err != nil {
			last = err
		}
	}
	took := time.Since(due)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.asked++
	l.slowest = max(l.slowest, took)
	switch {
	case !yes:
		l.failed++
		l.last = last
	case tries > 1:
		l.again++
	}
}

// end stops asking and waits for the last answers.
func (l *load) end() {
	l.stop()
	<-l.done
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	// networkPort is published by the service that is asked, plainPort is where a server outside
	// the cluster's network listens.
	networkPort, plainPort = 8092, 9100
	// sharedAddress is one of the lab's network that no board has.
	sharedAddress = "10.77.0.250"
	// faultWindow is how long requests are made after a fault.
	faultWindow = 5 * time.Second
)

// parts are a client on the master, and what it asks on two other boards.
const parts = `
name: parts
services:
  web:
    image: localhost/web:1
    ports: ["8092:8080"]
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1, constraints: [node.role==sub]}}
  client:
    image: localhost/web:1
    deploy: {placement: {constraints: [node.role==master]}}
`

// measureNetwork is what services on different boards have of each other, and people of them.
func measureNetwork(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	a := &apps{s, c, w}
	before, err := s.watched(ctx, c.sub(0))
	if err != nil {
		return err
	}
	if err := a.place(ctx, parts); err != nil {
		return err
	}
	var failed []error
	for _, chapter := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"cost", func(ctx context.Context) error { return a.networkCost(ctx, before) }},
		{"throughput", a.throughput},
		{"names", a.names},
		{"instance killed", a.instanceKilled},
		{"board dead", a.portSurvives},
		{"address", a.addressSurvives},
	} {
		s.say("  %s", chapter.name)
		if err := chapter.do(ctx); err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", chapter.name, err))
		}
		if err := c.healthy(ctx); err != nil {
			return errors.Join(append(failed, err)...)
		}
	}
	return errors.Join(append(failed, a.clear(ctx))...)
}

// place deploys a file and waits until all of it is in place.
func (a *apps) place(ctx context.Context, file string) error {
	app, err := readFile(ctx, file)
	if err != nil {
		return err
	}
	if _, err := a.c.master().api.Deploy(ctx, app, false); err != nil {
		return err
	}
	return a.placed(ctx, app.Name)
}

func (a *apps) placed(ctx context.Context, name string) error {
	return poll(ctx, "all of "+name+" is ready", 20*time.Millisecond, func() (bool, error) {
		now, err := a.c.master().api.App(ctx, name)
		if err != nil || now.Value.State != workload.AppRunning {
			return false, fmt.Errorf("it is %s: %s, %w", now.Value.State, now.Value.Reason, err)
		}
		for _, s := range now.Value.Services {
			if s.Good < s.Wanted {
				return false, fmt.Errorf("%s has %d of %d", s.Name, s.Good, s.Wanted)
			}
		}
		return true, nil
	})
}

// inClient runs the lab's program in the client's container, and returns the numbers that it prints.
func (a *apps) inClient(ctx context.Context, command string) ([]float64, error) {
	return a.numbers(ctx, a.c.master(), "podman exec $(podman ps -q --filter label=io.piccolo.service=client) /app "+command)
}

// numbers runs a shell's command on a board, and returns those that it prints.
func (a *apps) numbers(ctx context.Context, b *board, command string) (out []float64, err error) {
	text, err := a.c.lab.Run(ctx, nil, "exec", b.Name, "--", "sh", "-c", command)
	if err != nil {
		return nil, err
	}
	for word := range strings.FieldsSeq(text) {
		n, err := strconv.ParseFloat(word, 64)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", command, err)
		}
		out = append(out, n)
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s printed nothing", command)
	}
	return out, nil
}

// networkCost is what a board pays for its part in the cluster's network.
func (a *apps) networkCost(ctx context.Context, before used) error {
	b := a.c.sub(0)
	after, err := a.s.watched(ctx, b)
	if err != nil {
		return err
	}
	memory := newFigure(a.c, "the network adds: memory of a sub, anonymous", "MB", atMost(12, "≤ 12 MB"))
	tunnel, err := a.numbers(ctx, b, `for pid in $(pgrep -f "exe [t]unnel") 0; do awk '/^RssAnon/ {print $2}' /proc/$pid/status 2>/dev/null; done; echo 0`)
	if err != nil {
		return err
	}
	process := slices.Max(tunnel) / 1024
	memory.value(process + max(0, after.anonymous[0]-before.anonymous[0]))
	memory.note("tunnel process: %.1f MB; 0 with the kernel's WireGuard", process)
	memory.add(a.s)
	traffic := newFigure(a.c, "the network adds: traffic of an idle sub", "KB/s", none)
	traffic.value(max(0, after.network[0]-before.network[0]))
	traffic.note("with an app of 3 instances")
	traffic.add(a.s)
	return nil
}

// throughput compares a service on another board with the tunnel alone, and with the link.
func (a *apps) throughput(ctx context.Context) error {
	at := a.c.sub(0)
	serve := fmt.Sprintf("podman run -d --name plain --network host localhost/web:1 web -listen :%d >/dev/null && ip -4 -o addr show piccolo0 | awk '{print $4}' | cut -d/ -f1", plainPort)
	text, err := a.c.lab.Run(ctx, nil, "exec", at.Name, "--", "sh", "-c", serve)
	if err != nil {
		return err
	}
	defer func() {
		_, _ = a.c.lab.Run(context.WithoutCancel(ctx), nil, "exec", at.Name, "--", "podman", "rm", "-f", "-t", "0", "plain")
	}()
	for _, streams := range []int{1, 8} {
		name := fmt.Sprintf("%d streams", streams)
		if streams == 1 {
			name = "1 stream"
		}
		link := newFigure(a.c, "between two boards, the link alone, "+name, "Mbit/s", none)
		tunnel := newFigure(a.c, "between two boards, by WireGuard, "+name, "Mbit/s", none)
		service := newFigure(a.c, "service to service on another board, "+name, "Mbit/s", none)
		lost := newFigure(a.c, "service to service, slower than WireGuard alone, "+name, "%", atMost(20, "≤ 20 %"))
		for range a.share(6) {
			receive := fmt.Sprintf("receive -streams %d -for 2s ", streams)
			for _, way := range []struct {
				f      *figure
				server string
			}{{link, at.Address}, {tunnel, strings.TrimSpace(text)}} {
				n, err := a.numbers(ctx, a.c.master(), fmt.Sprintf("podman run --rm --network host localhost/web:1 %shttp://%s:%d/bytes", receive, way.server, plainPort))
				if err != nil {
					return err
				}
				way.f.value(n[0])
			}
			n, err := a.inClient(ctx, receive+"http://web:8080/bytes")
			if err != nil {
				return err
			}
			service.value(n[0])
		}
		for _, f := range []*figure{link, tunnel, service} {
			f.add(a.s)
		}
		lost.value(max(0, 100*(1-service.P50/tunnel.P50)))
		lost.add(a.s)
	}
	return nil
}

// names asks for one that no container knows from its beginning.
func (a *apps) names(ctx context.Context) error {
	f := newFigure(a.c, "service name lookup", "s", atMost(0.001, "≤ 1 ms"))
	all, err := a.inClient(ctx, "resolve -times 500 tasks.web")
	if err != nil {
		return err
	}
	for _, us := range all {
		f.value(us / 1e6)
	}
	f.add(a.s)
	return nil
}

// instanceKilled kills one of two instances under requests.
func (a *apps) instanceKilled(ctx context.Context) error {
	f := newFigure(a.c, "instance killed → last failed request", "s", atMost(1, "≤ 1 s"))
	for turn := range a.share(3) {
		list, err := a.c.master().api.Instances(ctx, "parts")
		if err != nil {
			return err
		}
		webs := slices.DeleteFunc(list.Value, func(i workload.InstanceStatus) bool { return i.Service != "web" })
		at := a.c.boards[slices.IndexFunc(a.c.boards, func(b *board) bool { return b.Name == webs[turn%len(webs)].NodeName })]
		err = a.underRequests(ctx, f, a.c.master().Address, func() (time.Time, error) {
			ns, err := a.c.lab.Run(ctx, nil, "exec", at.Name, "--", "sh", "-c", `pid=$(podman inspect -f '{{.State.Pid}}' `+webs[turn%len(webs)].ID+`); date +%s%N; kill -9 $pid`)
			if err != nil {
				return time.Time{}, err
			}
			n, err := strconv.ParseInt(strings.TrimSpace(ns), 10, 64)
			return time.Unix(0, n), err
		})
		if err := errors.Join(err, a.placed(ctx, "parts")); err != nil {
			return err
		}
	}
	f.add(a.s)
	return nil
}

// portSurvives cuts the power of a board with one of two instances, and asks another board.
func (a *apps) portSurvives(ctx context.Context) error {
	f := newFigure(a.c, "board dead → last failed request at a published port", "s", atMost(1, "≤ 1 s"))
	for range a.share(6) {
		list, err := a.c.master().api.Instances(ctx, "parts")
		if err != nil {
			return err
		}
		at := slices.IndexFunc(a.c.boards, func(b *board) bool {
			return slices.ContainsFunc(list.Value, func(i workload.InstanceStatus) bool { return i.Service == "web" && i.NodeName == b.Name })
		})
		if err := a.boardDies(ctx, f, a.c.master().Address, a.c.boards[at]); err != nil {
			return err
		}
	}
	f.add(a.s)
	return nil
}

// addressSurvives cuts the power of the board that has the cluster's address.
func (a *apps) addressSurvives(ctx context.Context) error {
	f := newFigure(a.c, "board dead → last failed request at the cluster's address", "s", atMost(2, "≤ 2 s"))
	if err := a.c.master().api.AddAddress(ctx, sharedAddress); err != nil {
		return err
	}
	for range a.share(6) {
		at, err := a.holder(ctx)
		if err != nil {
			return err
		}
		if at == a.c.master() { // what measures asks it: it gives the address away, and has no cable for a moment
			if err := a.c.cable(ctx, at.Name, "down"); err != nil {
				return err
			}
			err := lab.Sleep(ctx, faultWindow)
			if err := errors.Join(err, a.c.cable(ctx, at.Name, "up"), a.c.healthy(ctx)); err != nil {
				return err
			}
			if at, err = a.holder(ctx); err != nil {
				return err
			}
		}
		if err := a.boardDies(ctx, f, sharedAddress, at); err != nil {
			return err
		}
	}
	f.add(a.s)
	return a.c.master().api.RemoveAddress(ctx, sharedAddress)
}

// holder is the board that has the cluster's address.
func (a *apps) holder(ctx context.Context) (at *board, err error) {
	err = poll(ctx, "a board has "+sharedAddress, 50*time.Millisecond, func() (bool, error) {
		list, err := a.c.master().api.Addresses(ctx)
		if err != nil || len(list.Value) != 1 {
			return false, err
		}
		i := slices.IndexFunc(a.c.boards, func(b *board) bool { return b.Name == list.Value[0].Holder })
		if i >= 0 {
			at = a.c.boards[i]
		}
		return i >= 0, nil
	})
	return at, err
}

func (a *apps) boardDies(ctx context.Context, f *figure, address string, b *board) error {
	if err := a.underRequests(ctx, f, address, func() (time.Time, error) { return powerCut(ctx, a.c, b) }); err != nil {
		return err
	}
	if _, err := boot(ctx, a.c, b); err != nil {
		return err
	}
	return errors.Join(a.c.healthy(ctx), a.placed(ctx, "parts"))
}

// underRequests makes a request every few milliseconds at an address, does something, and adds how
// long after that the last one began that failed.
func (a *apps) underRequests(ctx context.Context, f *figure, address string, do func() (time.Time, error)) error {
	asking, stop := context.WithCancel(ctx)
	defer stop()
	web := a.c.lab.Web(time.Second)
	var mu sync.Mutex
	var all sync.WaitGroup
	var last time.Time
	bad := 0
	all.Go(func() {
		for lab.Sleep(asking, 10*time.Millisecond) == nil {
			began := time.Now()
			all.Go(func() {
				if yes, _ := answers(ctx, web, fmt.Sprintf("http://%s:%d/", address, networkPort)); !yes {
					mu.Lock()
					defer mu.Unlock()
					bad++
					if began.After(last) {
						last = began
					}
				}
			})
		}
	})
	if err := pause(ctx); err != nil {
		return err
	}
	at, err := do()
	err = errors.Join(err, lab.Sleep(ctx, faultWindow))
	stop()
	all.Wait()
	if err != nil {
		return err
	}
	f.sample(max(0, last.Sub(at)))
	f.note("%d failed", bad)
	return nil
}

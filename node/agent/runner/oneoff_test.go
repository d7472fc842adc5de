package runner

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
)

// runOnce starts a command that runs until it is canceled. It returns its container and its result.
func (r *rig) runOnce(ctx context.Context, service string) (podman.Container, <-chan error) {
	request := streamproto.ExecRequest{Container: r.status(service).Container, Command: []string{"migrate"}}
	return r.runRequest(ctx, request)
}

func (r *rig) runRequest(ctx context.Context, request streamproto.ExecRequest) (podman.Container, <-chan error) {
	started, done := make(chan podman.Container, 1), make(chan error, 1)
	go func() {
		defer close(started)
		_, err := r.RunOnce(ctx, request, func(ctx context.Context, id string, start func() error) (int, error) {
			if err := start(); err != nil {
				return 0, err
			}
			c, _ := r.engine.Inspect(ctx, id)
			started <- c
			<-ctx.Done()
			return 0, ctx.Err()
		})
		done <- err
	}()
	r.after(time.Minute)
	return <-started, done
}

func TestOneOffRunsBesideItsService(t *testing.T) {
	run(t, func(r *rig) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		db := instance("db")
		r.applyPlan(db)
		r.after(time.Minute)
		c, done := r.runOnce(ctx, "db")
		if got := r.engine.named(c.Name).spec.NetworkMode; got != podman.NetworkOf+r.status("db").Container || len(r.Statuses()) != 1 {
			t.Errorf("beside a running service: network %q, statuses %+v", got, r.Statuses())
		}

		stopped := db
		stopped.Stopped = true
		r.applyPlan(stopped)
		r.after(time.Minute)
		if err := <-done; !strings.Contains(fmt.Sprint(err), "being stopped") || !r.status("db").Halted {
			t.Errorf("after a stop: %v, %+v", err, r.status("db"))
		}
		if _, err := r.engine.Inspect(ctx, c.ID); err == nil {
			t.Error("the container was not removed")
		}

		r.runOnce(ctx, "db")
		if r.status("db").Halted {
			t.Error("the service's data counts as unused while a command runs")
		}
		if _, done = r.runOnce(ctx, "db"); !strings.Contains(fmt.Sprint(<-done), "only one") {
			t.Error("two commands have the same address")
		}
		r.applyPlan(db)
		r.after(time.Minute)
		r.want("db", workload.StateStopped, "one-off command")
		cancel()
		r.after(time.Minute)
		r.want("db", workload.StateRunning, "")
	})
}

func TestOneOffOnACopyReachesNothingOfItsService(t *testing.T) {
	run(t, func(r *rig) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		deleted := false
		r.SetDataCopies(func(id, _ string) (DataCopy, bool) {
			pathOf := func(m workload.Mount) (string, error) { return map[string]string{"rows": "/copy/rows"}[m.Source], nil }
			return DataCopy{PathOf: pathOf, Delete: func() { deleted = true }}, id == "known"
		})
		db := instance("db")
		db.Spec.Privileged = true
		db.Spec.Mounts = []workload.Mount{
			{Type: workload.MountVolume, Source: "rows", Target: "/a"},
			{Type: workload.MountVolume, Source: "cache", Target: "/b"},
			{Type: workload.MountBind, Source: "/srv/sockets", Target: "/c", ReadOnly: true},
			{Type: workload.MountBind, Source: "/srv/dumps", Target: "/d"},
			{Type: workload.MountBind, Source: "/run/postgresql", Target: "/e", ReadOnly: true},
		}
		r.applyPlan(db)
		r.after(time.Minute)

		request := streamproto.ExecRequest{Container: r.status("db").Container, OneOff: true, DataCopy: "expired"}
		if _, done := r.runRequest(ctx, request); !strings.Contains(fmt.Sprint(<-done), "has expired") {
			t.Error("a command with an unknown copy was not refused")
		}
		request.DataCopy = "known"
		c, done := r.runRequest(ctx, request)
		spec := r.engine.named(c.Name).spec
		var mounts []string
		for _, m := range spec.Mounts {
			mounts = append(mounts, m.Source+":"+m.Target)
		}
		if got, want := strings.Join(mounts, " "), "/copy/rows:/a :/b"; got != want {
			t.Errorf("got the mounts %q, want %q", got, want)
		}
		if spec.NetworkMode != "none" || len(spec.Networks) > 0 || spec.Privileged {
			t.Errorf("got %+v, want no network and no privileges", spec)
		}

		cancel()
		r.after(time.Minute)
		<-done
		if _, err := r.engine.Inspect(context.Background(), c.ID); err == nil || !deleted {
			t.Errorf("after the command: container error %v, copy deleted %t; want both gone", err, deleted)
		}
	})
}

func TestOneOffWaitsUntilCrashedServiceExitsOrRecovers(t *testing.T) {
	for name, recovers := range map[string]bool{"crashes again": false, "recovers": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				ctx, cancel := context.WithCancel(context.Background())
				defer cancel()
				r.behave("db", life{runs: 5 * time.Second, code: 1})
				r.applyPlan(instance("db"))
				r.after(time.Second)
				if recovers {
					r.behave("db", life{})
				}
				r.after(7 * time.Second)
				r.want("db", workload.StateRunning, "")

				c, _ := r.runOnce(ctx, "db")
				shares := r.engine.named(c.Name).spec.NetworkMode == podman.NetworkOf+r.status("db").Container
				if shares != recovers {
					t.Errorf("the command shares the service's network: got %t, want %t", shares, recovers)
				}
				if !recovers {
					r.want("db", workload.StateBackOff, "one-off command")
				}
				r.behave("db", life{})
				cancel()
				r.after(time.Minute)
				r.want("db", workload.StateRunning, "")
			})
		})
	}
}

package main

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// storeLag is the time within which a master stores buffered events and then commits its database.
const storeLag = 5 * time.Second

// thirtyServices returns a Compose file in which each service has the extra keys.
func thirtyServices(extra string) string {
	file := "name: thirty\nservices:\n"
	for i := range 30 {
		file += fmt.Sprintf("  s%d: {image: \"localhost/worker:1\", command: [worker, -every, 24h]%s}\n", i, extra)
	}
	return file
}

// measureWrites measures what a deploy of 30 services costs the master, and what the master writes after it.
func measureWrites(ctx context.Context, s *session, c *cluster) error {
	app, err := readFile(ctx, thirtyServices(""))
	if err != nil {
		return err
	}
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	before, err := c.master().costAfter(ctx, s.opts.settle-time.Since(c.lastJoin))
	if err != nil {
		return err
	}
	running := w.expect(func(e event) bool {
		return e.app != nil && e.app.Name == app.Name && e.app.State == workload.AppRunning
	})
	if _, err := c.master().api.Deploy(ctx, app, false); err != nil {
		return err
	}
	if _, err := w.await(ctx, running, "30 services run"); err != nil {
		return err
	}
	deployed, err := c.master().costAfter(ctx, storeLag)
	if err != nil {
		return err
	}
	idle, err := c.master().costAfter(ctx, s.opts.window)
	if err != nil {
		return err
	}
	cpu := newFigure(c, "deploy of 30 services: the master's CPU time", "s", none)
	cpu.sample(deployed.cpu - before.cpu)
	cpu.add(s)
	written := func(name string, p promise, from, to boardCost) {
		f := newFigure(c, name, "KB", p)
		f.value(float64(to.data-from.data) / 1000)
		f.note("to Piccolo's data disk; %.0f KB with Podman and the log", float64(to.written-from.written)/1000)
		f.add(s)
	}
	written("deploy of 30 services: written by the master", none, before, deployed)
	written(idleAfterDeploy, atMost(0, "nothing"), deployed, idle)
	return (&apps{s, c, w}).clear(ctx)
}

const idleAfterDeploy = "master, idle after that deploy: written in the window"

// boardCost is a reading with the bytes written to the data disk alone.
type boardCost struct {
	reading
	data uint64
}

func (b *board) costAfter(ctx context.Context, wait time.Duration) (c boardCost, err error) {
	if err := lab.Sleep(ctx, wait); err != nil {
		return c, err
	}
	if c.reading, err = b.read(); err != nil {
		return c, err
	}
	var st unix.Stat_t
	if err := unix.Stat(b.path(diskMounts[1]), &st); err != nil {
		return c, err
	}
	data := *b
	data.disks = []string{fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev))}
	c.data, err = data.written()
	return c, err
}

package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// peerLimit is the deadline for any event in a comparison.
	peerLimit = 10 * time.Minute
	// peerSettle is the default wait between a deploy and a fault.
	peerSettle = 11 * time.Second
	// probeInterval is the resolution of the short times, and scanInterval that of the times that count containers.
	probeInterval = 10 * time.Millisecond
	scanInterval  = 100 * time.Millisecond
	// plainImage has no health check, and checkedImage has one every 5 s. Both contain the same program.
	plainImage   = "localhost/worker:1"
	checkedImage = "localhost/web:1"
	// registryAddress is on the lab's switch.
	registryAddress = "10.77.0.1:5000"
)

// testbed is a lab that runs one system. The first board is the master, and also runs containers.
type testbed struct {
	*comparison
	system system
	lab    *lab.Cluster
	cables *cables
	boards []*board
	// created is when the first board became the master.
	created time.Time
	// bare is each board's memory before the system was installed, in MB.
	bare map[*board]float64
	// joins holds every join so far.
	joins []joinTime
	// registry reports whether the registry on the switch runs.
	registry bool
	// deployed holds the services to remove after the trial.
	deployed []string
}

// joinTime is the duration of a join, and the part of it in which systemd started the daemons.
type joinTime struct{ all, starting time.Duration }

// start creates a cluster of three boards.
func (c *testbed) start(ctx context.Context) (err error) {
	c.bare = map[*board]float64{}
	if err := c.lab.EndOrphans(ctx, labOwner); err != nil {
		return err
	}
	if err := c.grow(ctx, 3); err != nil {
		return err
	}
	c.cables, err = openCables(filepath.Base(c.lab.SwitchNamespace()))
	return err
}

// grow boots boards and adds them to the cluster, one at a time, until it has n.
func (c *testbed) grow(ctx context.Context, n int) error {
	for len(c.boards) < n {
		first := len(c.boards) == 0
		command := []string{"add"}
		if first {
			command = []string{"up", "1"}
		}
		if err := c.lab.Do(ctx, append(command, "--base", "firewalls", "--data-mb", "65536")...); err != nil {
			return err
		}
		b := &board{Host: c.lab.Host(len(c.boards)+1, 0)}
		c.boards, c.lab.Hosts = append(c.boards, b), append(c.lab.Hosts, b.Host)
		if err := c.prepare(ctx, b); err != nil {
			return err
		}
		if first {
			version, err := c.system.create(ctx, c)
			if err != nil {
				return err
			}
			c.report.Versions[c.system.String()], c.created = version, time.Now()
			if _, err := c.ready(b)(ctx); err != nil {
				return err
			}
			continue
		}
		if err := c.join(ctx, b); err != nil {
			return err
		}
	}
	return nil
}

// join times the join of a board on which none of the system's daemons runs.
func (c *testbed) join(ctx context.Context, b *board) error {
	if _, err := c.sh(ctx, b, "systemctl stop docker.socket docker containerd"); err != nil {
		return err
	}
	took, err := c.timed(ctx, b, c.system.join(), c.ready(b))
	if err != nil {
		return err
	}
	out, err := c.sh(ctx, b, "systemctl show --value -p InactiveExitTimestampMonotonic -p ActiveEnterTimestampMonotonic "+c.system.units())
	if err != nil {
		return err
	}
	starting, err := timestampSpan(out)
	c.joins = append(c.joins, joinTime{took, min(starting, took)})
	return err
}

// timestampSpan returns the time between the first and the last of systemd's timestamps, which are in microseconds.
func timestampSpan(text string) (time.Duration, error) {
	var times []time.Duration
	for word := range strings.FieldsSeq(text) {
		if at, err := time.ParseDuration(word + "us"); err == nil && at > 0 {
			times = append(times, at)
		}
	}
	if len(times) < 2 || len(times) != len(strings.Fields(text)) {
		return 0, fmt.Errorf("a unit has not started: its timestamps are %q", text)
	}
	return slices.Max(times) - slices.Min(times), nil
}

// prepare installs the system and the test images on a new board.
func (c *testbed) prepare(ctx context.Context, b *board) error {
	if err := b.find(); err != nil {
		return err
	}
	// Programs that were just unpacked are cached in large folios, which would inflate their memory: see scripts/lab/boot.
	_, err := c.sh(ctx, b, `systemctl is-system-running --wait || true
for program in /usr/bin/containerd* /usr/bin/podman /usr/sbin/docker*; do dd if="$program" iflag=nocache count=0 status=none; done
printf '[[registry]]\nlocation = "`+registryAddress+`"\ninsecure = true\n' >/etc/containers/registries.conf.d/lab.conf`)
	if err != nil {
		return err
	}
	if c.bare[b], err = b.resident(); err != nil {
		return err
	}
	if err := c.system.install(ctx, c, b); err != nil {
		return err
	}
	archive, err := exec.CommandContext(ctx, filepath.Join(filepath.Dir(c.lab.Path), "images")).Output()
	if err != nil {
		return fmt.Errorf("build the test images: %w", err)
	}
	if err := b.receive(ctx, strings.TrimSpace(string(archive)), "/root/images.tar"); err != nil {
		return err
	}
	if _, err := c.sh(ctx, b, c.system.engine()+" load --input /root/images.tar"); err != nil {
		return err
	}
	return b.sync()
}

func (c *testbed) down(ctx context.Context) (err error) {
	if c.cables != nil {
		err = c.cables.close()
	}
	return errors.Join(c.lab.Down(ctx), err)
}

// try runs a trial and removes its services.
func (c *testbed) try(ctx context.Context, t trial) error {
	if err := t.run(c, ctx, t.metrics, cmp.Or(c.opts.runs, t.runs, 1)); err != nil {
		return err
	}
	return c.clear(ctx)
}

// record adds a sample of the system, and recordAs one of a reference.
func (c *testbed) record(m metric, value float64) { c.recordAs(c.system.String(), m, value) }

func (c *testbed) recordAs(who string, m metric, value float64) {
	r := c.result(m, who)
	r.Samples = append(r.Samples, value)
	c.say("  %s, %s: %s", who, m.Name, (&figure{Unit: m.Unit, Max: value}).show(value))
}

// sh runs a script on a board. The script is passed as input, so that errors do not show its tokens.
func (c *testbed) sh(ctx context.Context, b *board, script string) (string, error) {
	out, err := c.lab.Run(ctx, strings.NewReader("{\n"+script+"\n} </dev/null"), "exec", b.Name, "--", "sh", "-e")
	return strings.TrimSpace(out), err
}

// milestone waits for an event and returns its time.
type milestone func(context.Context) (time.Time, error)

// timed returns the time from the start of a script on a board until a milestone.
func (c *testbed) timed(ctx context.Context, b *board, script string, wait milestone) (time.Duration, error) {
	g, ctx := errgroup.WithContext(ctx)
	var seen time.Time
	var began int64
	g.Go(func() (err error) {
		seen, err = wait(ctx)
		return err
	})
	g.Go(func() error {
		out, err := c.sh(ctx, b, "date +%s%N\n"+script)
		if err == nil {
			_, err = fmt.Sscan(out, &began)
		}
		return err
	})
	err := g.Wait()
	return seen.Sub(time.Unix(0, began)), err
}

// when returns the milestone at which check first succeeds. Up to limit checks run at a time.
func when(what string, every time.Duration, limit int, check func(context.Context) (bool, error)) milestone {
	return func(ctx context.Context) (time.Time, error) {
		ctx, cancel := context.WithTimeout(ctx, peerLimit)
		defer cancel()
		var checks errgroup.Group
		checks.SetLimit(limit)
		var first sync.Once
		var seen time.Time
		for tick := time.Tick(every); ctx.Err() == nil; <-tick {
			checks.TryGo(func() error {
				ok, err := check(ctx)
				if ok {
					first.Do(func() { seen = time.Now() })
					cancel()
				}
				return err
			})
		}
		if err := checks.Wait(); seen.IsZero() {
			return seen, errors.Join(fmt.Errorf("wait until %s: %w", what, ctx.Err()), err)
		}
		return seen, nil
	}
}

// ready is reached when the master reports a node as ready.
func (c *testbed) ready(b *board) milestone {
	return when(b.Name+" is ready", probeInterval, 1, func(ctx context.Context) (bool, error) { return c.system.ready(ctx, c, b.Name) })
}

// answer is reached at the first HTTP response on a board's port. A request that hangs does not delay the next.
func (c *testbed) answer(b *board, port int) milestone {
	web, url := c.lab.Web(300*time.Millisecond), b.url(port)
	return when(url+" answers", probeInterval, 50, func(ctx context.Context) (bool, error) { return answers(ctx, web, url) })
}

// running is reached when the boards together run exactly n test programs.
func (c *testbed) running(n int) milestone {
	return when(fmt.Sprintf("%d containers run", n), scanInterval, 1, func(context.Context) (bool, error) {
		found := 0
		for _, b := range c.boards {
			servers, _ := b.processes()
			found += len(servers)
		}
		return found == n, nil
	})
}

// deploy deploys services and returns the time until a milestone.
func (c *testbed) deploy(ctx context.Context, wait milestone, services ...peerService) (time.Duration, error) {
	var commands []string
	for _, s := range services {
		commands, c.deployed = append(commands, c.system.deploy(s)), append(c.deployed, s.name)
	}
	return c.timed(ctx, c.boards[0], strings.Join(commands, "\n"), wait)
}

// clear removes all services, and waits until their containers have exited.
func (c *testbed) clear(ctx context.Context) error {
	for _, name := range c.deployed {
		if _, err := c.sh(ctx, c.boards[0], c.system.remove(name)); err != nil {
			return err
		}
	}
	c.deployed = nil
	if _, err := c.running(0)(ctx); err != nil {
		return err
	}
	return pause(ctx)
}

// cpu returns the CPU time of all processes that the board has run since it booted.
func (c *testbed) cpu(b *board) (time.Duration, error) {
	group := filepath.Join("piccolo-lab", c.lab.Name, b.Name)
	if us, err := field(filepath.Join("/sys/fs/cgroup", group, "cpu.stat"), "usage_usec", 1); err == nil {
		return time.Duration(us) * time.Microsecond, nil
	}
	text, err := os.ReadFile(filepath.Join("/sys/fs/cgroup/cpuacct", group, "cpuacct.usage"))
	if err != nil {
		return 0, err
	}
	return time.ParseDuration(strings.TrimSpace(string(text)) + "ns")
}

// receive copies a file of this machine to the board.
func (b *board) receive(ctx context.Context, from, to string) error {
	if out, err := exec.CommandContext(ctx, "cp", "--", from, b.path(to)).CombinedOutput(); err != nil {
		return fmt.Errorf("copy %s to %s: %w: %s", from, b.Name, err, out)
	}
	return nil
}

// processes returns the /proc directories of the test programs in the board's containers, and of all other processes.
func (b *board) processes() (servers, others []string) {
	dirs, _ := filepath.Glob(b.path("/proc/[0-9]*")) // the pattern is valid
	for _, dir := range dirs {
		if command, _ := os.ReadFile(filepath.Join(dir, "cmdline")); string(command) == "/app\x00web\x00" || strings.HasPrefix(string(command), "/app\x00worker\x00") {
			servers = append(servers, dir)
		} else {
			others = append(others, dir)
		}
	}
	return servers, others
}

// resident returns the MB that the board's processes map, without the test programs. Each page counts once. PSS would
// be too low, because boards share the pages of Debian's programs.
func (b *board) resident() (float64, error) {
	frames := map[uint64]bool{}
	_, others := b.processes()
	for _, dir := range others {
		addFrames(dir, frames)
	}
	if len(frames) < 2 {
		return 0, fmt.Errorf("cannot read the page frames of %s: the kernel shows them only with CAP_SYS_ADMIN", b.Name)
	}
	return float64(len(frames)) * float64(os.Getpagesize()) / (1 << 20), nil
}

// addFrames adds the physical pages of a process, unless it has exited. See proc_pid_pagemap(5).
func addFrames(dir string, frames map[uint64]bool) {
	const present, frameBits = 1 << 63, 1<<55 - 1
	pagemap, err := os.Open(filepath.Join(dir, "pagemap"))
	if err != nil {
		return
	}
	defer func() { _ = pagemap.Close() }() // only read
	mappings, _ := os.ReadFile(filepath.Join(dir, "maps"))
	page := uint64(os.Getpagesize())
	for line := range strings.Lines(string(mappings)) {
		var from, to uint64
		var access string
		if _, err := fmt.Sscanf(line, "%x-%x %s", &from, &to, &access); err != nil || access[0] != 'r' {
			continue
		}
		entries := make([]byte, (to-from)/page*8)
		n, _ := pagemap.ReadAt(entries, int64(from/page*8))
		for i := 0; i+8 <= n; i += 8 {
			if entry := binary.NativeEndian.Uint64(entries[i:]); entry&present != 0 {
				frames[entry&frameBits] = true
			}
		}
	}
}

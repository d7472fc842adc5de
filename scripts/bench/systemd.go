package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// measureBoard measures boards as people have them: Debian with systemd, which runs piccolo and starts Podman when it is
// asked. The whole board counts, and not the daemon alone.
func measureBoard(ctx context.Context, s *session, c *cluster) error {
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	return errors.Join(c.joins(ctx, w), c.overheads(ctx, w))
}

// joins lets a board leave and join again, and tells where the time goes.
func (c *cluster) joins(ctx context.Context, w *watcher) error {
	all := newFigure(c, "systemd: piccolo join → Ready", "s", atMost(0.2, "≤ 0.2 s"))
	enrolled := newFigure(c, "systemd: piccolo join → the service starts", "s", none)
	served := newFigure(c, "systemd: the service starts → it serves", "s", none)
	defer served.add(c.s)
	defer enrolled.add(c.s)
	defer all.add(c.s)
	for i := range c.s.opts.runs {
		b := c.sub(i)
		if err := c.leave(ctx, w, b); err != nil {
			return err
		}
		if err := pause(ctx); err != nil {
			return err
		}
		ready := w.expect(becomes(b.Name, topology.StatusReady))
		began, err := c.joinService(ctx, b, topology.RoleSub)
		if err != nil {
			return err
		}
		at, err := w.await(ctx, ready, b.Name+" joins")
		if err != nil {
			return err
		}
		started, err := c.serviceTime(ctx, b, "ExecMainStartTimestamp")
		if err != nil {
			return err
		}
		active, err := c.serviceTime(ctx, b, "ActiveEnterTimestamp")
		if err != nil {
			return err
		}
		// All are read from the wall clock, since systemd tells no other.
		all.sample(at.Round(0).Sub(began))
		enrolled.sample(started.Sub(began))
		served.sample(active.Sub(started))
	}
	return nil
}

// joinService types `piccolo join` on a board with systemd, and returns when that process began.
func (c *cluster) joinService(ctx context.Context, b *board, role topology.Role) (time.Time, error) {
	text, err := c.lab.Run(ctx, nil, "exec", b.Name, "--", "sh", "-c", `date +%s%N; exec piccolo "$@"`, "sh",
		"join", lab.FirstAddress, "--token", c.lab.Tokens[role], "--role", string(role), "--name", b.Name)
	if err != nil {
		return time.Time{}, err
	}
	first, _, _ := strings.Cut(text, "\n")
	ns, err := strconv.ParseInt(first, 10, 64)
	return time.Unix(0, ns), err
}

func (c *cluster) serviceTime(ctx context.Context, b *board, property string) (time.Time, error) {
	text, err := c.lab.Run(ctx, nil, "exec", b.Name, "--", "systemctl", "show", "piccolo.service", "--value", "--timestamp=us+utc", "-p", property)
	if err != nil {
		return time.Time{}, err
	}
	return time.Parse("Mon 2006-01-02 15:04:05.000000 MST", strings.TrimSpace(text))
}

// overheads looks at a whole sub without containers, with ten, and with twenty that have a health check each 5 s.
func (c *cluster) overheads(ctx context.Context, w *watcher) error {
	a, b := &apps{c.s, c, w}, c.sub(0)
	for _, kind := range []struct {
		image       string
		containers  int
		memory, cpu promise
	}{
		{"", 0, none, atMost(0.5, "≤ 0.5 %")},
		{"worker", 10, atMost(45, "≤ 45 MB"), atMost(0.5, "≤ 0.5 %")},
		{"web", 20, none, none},
	} {
		name := fmt.Sprintf("whole sub, %d containers", kind.containers)
		if kind.image == "web" {
			name += " with a health check every 5 s"
		}
		if kind.containers > 0 {
			quiet := map[string]string{"worker": "    command: [worker, -every, 24h]\n"}[kind.image] // idle ones log nothing
			app, err := app(ctx, "whole-"+kind.image, quiet+fmt.Sprintf("    image: localhost/%s:1\n    deploy: {replicas: %d, placement: {constraints: [node.hostname==%s]}}\n", kind.image, kind.containers, b.Name))
			if err != nil {
				return err
			}
			if _, err := a.deploy(ctx, app, kind.containers); err != nil {
				return err
			}
		}
		before, u, after, err := c.watchedWhole(ctx, b)
		if err != nil {
			return err
		}
		add := func(what, unit string, p promise, value float64, note string) {
			f := newFigure(c, name+": "+what, unit, p)
			f.value(value)
			f.note("%s", note)
			f.add(c.s)
		}
		if _, process := after.programs["tunnel"]; process && kind.memory.made {
			kind.memory = atMost(kind.memory.limit+12, kind.memory.text+", and 12 without the kernel's WireGuard")
		}
		add("memory", "MB", kind.memory, after.sum(func(p program) float64 { return p.memory }), after.String())
		add("CPU of one core", "%", kind.cpu, 100*(after.sum(program.seconds)-before.sum(program.seconds))/after.at.Sub(before.at).Seconds(), "piccolo, Podman's service, conmon, aardvark-dns, and the health checks")
		add("written to the card", "MB/day", atMost(20, "≤ 20 MB/day"), u.flash[0], "all its disks, the containers' logs included")
		if err := a.clear(ctx); err != nil {
			return err
		}
	}
	return nil
}

// program is what the processes of one program hold, in MB of 2^20 bytes, and have worked.
type program struct {
	memory float64
	cpu    time.Duration
}

func (p program) seconds() float64 { return p.cpu.Seconds() }

// whole is what a board runs to be in a cluster, by the programs' names.
type whole struct {
	at       time.Time
	programs map[string]program
}

func (w whole) sum(of func(program) float64) (sum float64) {
	for _, p := range w.programs {
		sum += of(p)
	}
	return sum
}

func (w whole) String() string {
	var parts []string
	for name, p := range w.programs {
		parts = append(parts, fmt.Sprintf("%s %.1f", name, p.memory))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// watchedWhole leaves a board alone for a while, and looks at all of it then.
func (c *cluster) watchedWhole(ctx context.Context, b *board) (before whole, u used, after whole, err error) {
	fail := func(err error) (whole, used, whole, error) { return whole{}, used{}, whole{}, err }
	if err := lab.Sleep(ctx, c.s.opts.settle); err != nil {
		return fail(err)
	}
	first, err := b.read()
	if err != nil {
		return fail(err)
	}
	if before, err = b.whole(); err != nil {
		return fail(err)
	}
	if err := lab.Sleep(ctx, c.s.opts.window); err != nil {
		return fail(err)
	}
	if after, err = b.whole(); err != nil {
		return fail(err)
	}
	last, err := b.read()
	if err != nil {
		return fail(err)
	}
	u, err = usage(ctx, []*board{b}, []reading{first}, []reading{last})
	return before, u, after, err
}

// whole reads the processes of a board. Memory that several share is divided among them.
func (b *board) whole() (whole, error) {
	w := whole{at: time.Now(), programs: map[string]program{}}
	files, err := filepath.Glob(b.path("/proc/[0-9]*/comm"))
	if err != nil {
		return w, err
	}
	for _, file := range files {
		dir := filepath.Dir(file)
		text, err := os.ReadFile(file)
		name := strings.TrimSpace(string(text))
		if group, _ := os.ReadFile(filepath.Join(dir, "cgroup")); strings.Contains(string(group), "piccolo-health-") {
			name = "health checks"
		}
		switch command, _ := os.ReadFile(filepath.Join(dir, "cmdline")); {
		case strings.Contains(string(command), "\x00tunnel\x00"):
			name = "tunnel"
		case strings.HasSuffix(string(command), "systemd-journald\x00piccolo\x00"):
			name = "journal"
		}
		if err != nil || !slices.Contains([]string{"piccolo", "tunnel", "podman", "conmon", "aardvark-dns", "health checks", "journal"}, name) {
			continue
		}
		kb, err := field(filepath.Join(dir, "smaps_rollup"), "Pss:", 1)
		if err != nil {
			continue // it has ended
		}
		p := w.programs[name]
		p.memory += float64(kb) / 1024
		if text, err := os.ReadFile(filepath.Join(dir, "stat")); err == nil {
			if s, err := parseStat(string(text)); err == nil {
				p.cpu += s.cpu
				if name == "health checks" { // the shell's work is what it starts
					p.cpu += s.children
				}
			}
		}
		w.programs[name] = p
	}
	return w, nil
}

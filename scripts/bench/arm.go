package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

const (
	// armChecks is the number of containers with a health check. Starting 20 takes too long under emulation.
	armChecks = 5
	// armSettle is long enough for Podman's service to exit after a change.
	armSettle = 25 * time.Second
	// armReading prints the board's uptime, and the CPU time of the daemon's unit and of everything.
	armReading = `echo $(cut -d' ' -f1 /proc/uptime) $(for group in system.slice/piccolo.service .; do
		sed -n 's/^usage_usec //p' /sys/fs/cgroup/$group/cpu.stat || echo 0; done)`
	// armContainers takes a number, and waits up to ten minutes until so many containers run.
	armContainers = `for i in $(seq 300) fail; do [ $i != fail ]; [ "$(pgrep -cx app)" != %d ] || break; sleep 2; done`
	// armMemory prints the KB of PSS and of anonymous memory of the programs that board.whole counts.
	armMemory = `for pid in $(pgrep -x 'piccolo|podman|conmon|aardvark-dns'; pgrep -f 'systemd-journald piccolo$'); do cat /proc/$pid/smaps_rollup; done |
		awk '$1 == "Pss:" { pss += $2 } $1 == "Pss_Anon:" { anonymous += $2 } END { print pss, anonymous }'`
)

// armBoard is an emulated board whose clock counts instructions. Its times are those of one core that runs 10⁹ instructions
// a second, whatever the load of this machine.
type armBoard struct {
	*cluster
	host *lab.Host
}

// armCost is what a script has cost the board, in seconds of its own clock.
type armCost struct{ elapsed, daemon, all float64 }

// measureARM measures the CPU-bound rows on the emulated board, first as a sub and then as a master.
func measureARM(ctx context.Context, _ *session, c *cluster) error {
	b := armBoard{c, c.lab.Host(c.size+1, 0)}
	for _, args := range [][]string{{"add", "--base", "arm64"}, {"load", b.host.Name}, {"clock", b.host.Name, "0s"}} {
		if err := c.lab.Do(ctx, args...); err != nil {
			return err
		}
	}
	if err := b.asSub(ctx); err != nil {
		return fmt.Errorf("as a sub: %w", err)
	}
	if err := b.asMaster(ctx); err != nil {
		return fmt.Errorf("as a master: %w", err)
	}
	return nil
}

// asSub measures only a quiet board. A busy one falls behind real time, so a master would consider it lost.
func (b armBoard) asSub(ctx context.Context) error {
	join, err := b.cost(ctx, 0, "piccolo join "+lab.FirstAddress+" --token "+b.lab.Tokens[topology.RoleSub])
	if err != nil {
		return err
	}
	b.record("piccolo join → Ready", "s", none, join.elapsed)
	idle, err := b.idle(ctx, armSettle)
	if err != nil {
		return err
	}
	b.record("idle sub: CPU of one core", "%", atMost(0.3, "≤ 0.3 %"), 100*idle.daemon/idle.elapsed)
	return b.wholeSub(ctx)
}

// wholeSub measures the memory of a sub with ten containers. It waits on the board, which may count as lost meanwhile.
func (b armBoard) wholeSub(ctx context.Context) error {
	file := fmt.Sprintf("name: whole\nservices:\n  web:\n    image: %s\n    deploy: {replicas: 10, placement: {constraints: [node.hostname==%s]}}\n", checkedImage, b.host.Name)
	if _, err := b.lab.Run(ctx, strings.NewReader(file), "exec", b.master().Name, "--", "piccolo", "deploy", "--detach", "-f", "-"); err != nil {
		return err
	}
	out, err := b.exec(ctx, fmt.Sprintf(armContainers+"; sleep %.0f\n%s", 10, (2*armSettle).Seconds(), armMemory))
	if err != nil {
		return err
	}
	var pss, anonymous float64
	if _, err := fmt.Sscan(out, &pss, &anonymous); err != nil {
		return fmt.Errorf("read the memory %q: %w", out, err)
	}
	b.record("whole sub, 10 containers: memory (PSS)", "MB", atMost(45, "≤ 45 MB"), pss/1024)
	b.record("whole sub, 10 containers: anonymous memory", "MB", atMost(20, "≤ 20 MB"), anonymous/1024)
	if err := b.lab.Do(ctx, "exec", b.master().Name, "--", "piccolo", "app", "rm", "whole"); err != nil {
		return err
	}
	_, err = b.exec(ctx, fmt.Sprintf(armContainers, 0))
	return err
}

// asMaster gives the board a cluster of its own, with the boards that have not joined yet as its subs.
func (b armBoard) asMaster(ctx context.Context) error {
	if _, err := b.exec(ctx, "systemctl stop piccolo; piccolo reset --yes"); err != nil {
		return err
	}
	if err := b.lab.Do(ctx, "clock", b.host.Name, "0s"); err != nil { // it has fallen behind while the board was busy
		return err
	}
	token, err := b.exec(ctx, "piccolo init --advertise "+b.host.Address+` | sed -n 's/.*piccolo join .*--token \([^ ]*\).*/\1/p' | head -n 1`)
	if err != nil {
		return err
	}
	for _, sub := range b.boards[b.size-b.is.late:] {
		if err := b.lab.Enrol(ctx, sub.Host, "join", b.host.Address, "--token", strings.TrimSpace(token)); err != nil {
			return err
		}
	}
	idle, err := b.idle(ctx, b.s.opts.settle)
	if err != nil {
		return err
	}
	b.record("idle master of two subs: CPU of one core", "%", atMost(0.5, "≤ 0.5 %"), 100*idle.daemon/idle.elapsed)

	file := thirtyServices(", deploy: {placement: {constraints: [node.role==worker]}}")
	deploy, err := b.cost(ctx, 0, fmt.Sprintf("piccolo deploy -f - <<'END'\n%sEND\nsleep %.0f", file, storeLag.Seconds()))
	if err != nil {
		return err
	}
	b.record("deploy of 30 services to the subs: the master's CPU time", "s", none, deploy.daemon)
	return b.healthChecks(ctx)
}

// healthChecks measures what containers with a health check add to the whole board.
func (b armBoard) healthChecks(ctx context.Context) error {
	before, err := b.idle(ctx, armSettle)
	if err != nil {
		return err
	}
	_, err = b.exec(ctx, fmt.Sprintf(`piccolo deploy -f - <<'END'
name: checked
services:
  web:
    image: %s
    healthcheck: {test: [CMD, /app, check, "http://127.0.0.1:8080/healthz"], interval: 5s, timeout: 3s}
    deploy: {replicas: %d, placement: {constraints: [node.hostname==%s]}}
END`, checkedImage, armChecks, b.host.Name))
	if err != nil {
		return err
	}
	after, err := b.idle(ctx, armSettle)
	if err != nil {
		return err
	}
	extra := after.all/after.elapsed - before.all/before.elapsed
	b.record("one health check every 5 s: CPU of one core, whole board", "%", none, 100*extra/armChecks)
	return nil
}

func (b armBoard) idle(ctx context.Context, settle time.Duration) (armCost, error) {
	return b.cost(ctx, min(settle, b.s.opts.settle), fmt.Sprintf("sleep %.0f", b.s.opts.window.Seconds()))
}

// cost runs a script after a pause. One command takes both readings, so that the cost of SSH is left out.
func (b armBoard) cost(ctx context.Context, pause time.Duration, script string) (armCost, error) {
	out, err := b.exec(ctx, fmt.Sprintf("sleep %.0f; %s\n{\n%s\n} >&2\n%[2]s", pause.Seconds(), armReading, script))
	if err != nil {
		return armCost{}, err
	}
	var r [2]armCost
	for i, line := range strings.SplitN(out, "\n", len(r)) {
		if _, err := fmt.Sscan(line, &r[i].elapsed, &r[i].daemon, &r[i].all); err != nil {
			return armCost{}, fmt.Errorf("read the CPU times %q: %w", out, err)
		}
	}
	return armCost{r[1].elapsed - r[0].elapsed, (r[1].daemon - r[0].daemon) / 1e6, (r[1].all - r[0].all) / 1e6}, nil
}

func (b armBoard) exec(ctx context.Context, script string) (string, error) {
	return b.lab.Run(ctx, nil, "exec", b.host.Name, "--", "sh", "-ec", script)
}

func (b armBoard) record(name, unit string, p promise, value float64) {
	f := newFigure(b.cluster, "emulated ARM board, "+name, unit, p)
	f.Nodes = 3
	f.value(value)
	f.add(b.s)
}

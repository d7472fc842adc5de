package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	// onSubs keeps a service off the only master, whose loss would prevent a failover.
	onSubs = "node.hostname!=board1"
	// protectedVolume is the definition of the database's volume.
	protectedVolume = "{x-piccolo: {copies: 1, size: 512m, history: 1g}}"
	// volumeRuns limits the samples of each fault, because every one is followed by a boot and a catch-up.
	volumeRuns = 5

	lostCommitsRow  = "protected volume: acknowledged commits lost"
	secondWriterRow = "protected volume: commits by a second writer"
)

// volumes measures a cluster of one master and two subs.
type volumes struct{ *cluster }

// measureVolumes takes the boards of a protected volume away, and measures bulk writes and backups.
func measureVolumes(ctx context.Context, _ *session, c *cluster) error {
	v := volumes{c}
	db, err := v.deployProtected(ctx)
	if err != nil {
		return err
	}
	return errors.Join(v.faults(ctx, db), v.threeDisks(ctx, db), v.backup(ctx))
}

// deployProtected starts PostgreSQL on a protected volume.
func (v volumes) deployProtected(ctx context.Context) (postgres.Database, error) {
	db := postgres.Database{Lab: v.lab, App: "protected"}
	if err := postgres.LoadImage(ctx, v.lab, v.lab.Hosts[1:]); err != nil {
		return db, err
	}
	return db, db.Deploy(ctx, onSubs, protectedVolume)
}

// add reports a figure with a single value.
func (v volumes) add(name, unit string, p promise, value float64, note string, args ...any) {
	f := newFigure(v.cluster, name, unit, p)
	f.value(value)
	f.note(note, args...)
	f.add(v.s)
}

// shell runs a script on a board.
func (v volumes) shell(ctx context.Context, board, script string) error {
	return v.lab.Do(ctx, "exec", board, "--", "sh", "-ec", script)
}

// remove removes the database's app and waits until its port is free.
func (v volumes) remove(ctx context.Context, db postgres.Database) error {
	h, err := db.Host(ctx)
	if err == nil {
		err = v.shell(ctx, v.master().Name, "piccolo app rm "+db.App)
	}
	if err != nil {
		return err
	}
	return poll(ctx, "the database has stopped", 200*time.Millisecond, func() (bool, error) {
		err := v.shell(ctx, h.Name, `test -z "$(podman ps -q --filter label=io.piccolo.app=`+db.App+`)"`)
		return err == nil, err
	})
}

// faults measures how long a client waits after each kind of fault, and checks its commits.
func (v volumes) faults(ctx context.Context, db postgres.Database) error {
	client := &postgres.Client{Database: db}
	running, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	all.Go(func() { client.Run(running) })

	upgrade := newFigure(v.cluster, "protected volume: stall when Piccolo restarts", "s", atMost(1, "≤ 1 s"))
	upgrade.note("the daemon and the disk server, as in an upgrade; on the writer and on the copy")
	stall := newFigure(v.cluster, "protected volume: stall when the copy dies", "s", atMost(2, "≤ 2 s"))
	failover := newFigure(v.cluster, "protected volume: power cut → PostgreSQL starts elsewhere", "s", atMost(3, "≤ 3 s"))
	restarted := newFigure(v.cluster, "protected volume: the same just after Piccolo has restarted", "s", atMost(3, "≤ 3 s"))
	recovery := newFigure(v.cluster, "protected volume: PostgreSQL's own recovery", "s", none)
	for _, f := range []*figure{recovery, restarted, failover, stall, upgrade} {
		defer f.add(v.s)
	}
	type fault struct {
		f      *figure
		holder int // 0 is the writer
	}
	for _, steps := range [][]fault{{{stall, 1}, {failover, 0}}, {{upgrade, 1}, {upgrade, 0}, {restarted, 0}}} {
		for _, step := range slices.Repeat(steps, min(v.s.opts.runs, volumeRuns)) {
			commits, err := v.fault(ctx, client, step.holder, step.f != upgrade)
			if err != nil {
				return fmt.Errorf("%s: %w", step.f.Name, err)
			}
			if step.f == stall || step.f == upgrade {
				step.f.sample(postgres.LongestGap(commits))
				continue
			}
			i := slices.IndexFunc(commits, func(c postgres.Commit) bool { return c.Server != commits[0].Server })
			if i < 0 {
				return errors.New("the database did not move after a power cut")
			}
			step.f.sample(commits[i].Server.Started.Sub(commits[i-1].Acknowledged))
			recovery.sample(commits[i].Acknowledged.Sub(commits[i].Server.Started))
		}
	}
	commits := client.Commits()
	lost, err := db.Lost(ctx, commits)
	if err != nil {
		return err
	}
	v.add(lostCommitsRow, "", atMost(0, "0"), float64(len(lost)), "of %d", len(commits))
	v.add(secondWriterRow, "", atMost(0, "0"), float64(len(postgres.Overlaps(commits))), "")
	return db.Check(ctx)
}

// fault cuts the power of the writer or the copy, or restarts its services. It returns the commits from just before the
// fault until the database works again.
func (v volumes) fault(ctx context.Context, client *postgres.Client, holder int, powerCut bool) ([]postgres.Commit, error) {
	holders, err := client.Protected(ctx, waitLimit)
	if err != nil {
		return nil, err
	}
	if _, err := client.Await(ctx, waitLimit); err != nil {
		return nil, err
	}
	b := v.boards[slices.IndexFunc(v.boards, func(b *board) bool { return b.Name == holders[holder] })]
	first := len(client.Commits()) - 1
	if powerCut {
		err = v.lab.Do(ctx, "power-cut", b.Name)
	} else {
		err = v.shell(ctx, b.Name, "systemctl restart piccolo piccolo-disk")
	}
	if err == nil {
		_, err = client.Await(ctx, waitLimit)
	}
	commits := client.Commits()[first:]
	if err != nil || !powerCut {
		return commits, err
	}
	if err := v.lab.Do(ctx, "start", b.Name); err != nil {
		return nil, err
	}
	return commits, errors.Join(b.find(), v.master().NodeReady(ctx, waitLimit, b.Name))
}

// idleApp takes a name, a placement constraint and the volume's x-piccolo line.
const idleApp = `
name: %s
services:
  idle:
    image: ` + postgres.Image + `
    command: [sleep, infinity]
    stop_signal: SIGKILL
    volumes: [data:/data]
    deploy: {placement: {constraints: [%s]}}
volumes:
  data: {x-piccolo: %s}
`

// deployIdle starts an app that only mounts a volume.
func (v volumes) deployIdle(ctx context.Context, name, constraint, protection string) error {
	file := strings.NewReader(fmt.Sprintf(idleApp, name, constraint, protection))
	_, err := v.lab.Run(ctx, file, "exec", v.master().Name, "--", "piccolo", "deploy", "-f", "-")
	return err
}

// threeDisks adds two disks, and measures a bulk write, the disk servers' memory, and their writes once nothing happens.
func (v volumes) threeDisks(ctx context.Context, db postgres.Database) error {
	var holders []string
	for _, name := range []string{"spare", "bulk"} {
		err := v.deployIdle(ctx, name, onSubs, "{copies: 1, size: 320m}")
		if err == nil {
			holders, err = postgres.Database{Lab: v.lab, App: name}.Protected(ctx, waitLimit)
		}
		if err != nil {
			return err
		}
	}
	rate, err := v.bulkWrite(ctx, holders[0], "bulk", bulkMB)
	if err != nil {
		return err
	}
	v.add("protected volume: bulk write", "MB/s", atLeast(70, "≥ 70 MB/s"), rate, "the target is 70 %% of a 100 MB/s link")
	memory, err := v.diskServers("status", "RssAnon:")
	if err != nil {
		return err
	}
	v.add("disk server with three disks: anonymous memory", "MB", atMost(25, "≤ 25 MB"), slices.Max(memory)/1024, "after the bulk write")

	// PostgreSQL itself writes when idle, and the kernel would write earlier changes back during the window.
	if err := v.remove(ctx, db); err != nil {
		return err
	}
	for _, b := range v.subs() {
		if err := v.shell(ctx, b.Name, "sync -f $(findmnt -nlt ext4 -o target)"); err != nil {
			return err
		}
	}
	var written [2][]float64
	for i := range written {
		if err := lab.Sleep(ctx, min(v.s.opts.window, 12*time.Second)); err != nil {
			return err
		}
		if written[i], err = v.diskServers("io", "write_bytes:"); err != nil {
			return err
		}
	}
	v.add("protected volume: bytes written, idle", "", none, written[1][0]-written[0][0]+written[1][1]-written[0][1], "by both disk servers")
	return nil
}

// diskServers reads a number from a file in /proc of each sub's disk server.
func (v volumes) diskServers(file, name string) (values []float64, err error) {
	for _, b := range v.subs() {
		pid, err := lab.Process(b.init, "piccolo", "disk")
		if err != nil {
			return nil, err
		}
		n, err := field(fmt.Sprintf("/proc/%d/%s", pid, file), name, 1)
		if err != nil {
			return nil, fmt.Errorf("disk server of %s: %w", b.Name, err)
		}
		values = append(values, float64(n))
	}
	return values, nil
}

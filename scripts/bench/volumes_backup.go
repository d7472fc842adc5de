package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/scripts/lab"
)

// backup measures how much anonymous memory the backup of a plain volume adds on any board.
func (v volumes) backup(ctx context.Context) error {
	source := v.sub(0)
	err := v.shell(ctx, v.master().Name, "mkdir /srv/backups; piccolo backup target add usb /srv/backups --node "+v.master().Name)
	if err == nil {
		err = v.deployIdle(ctx, "files", "node.hostname=="+source.Name, "{backup: usb}")
	}
	if err == nil {
		err = v.shell(ctx, source.Name, "podman exec $(podman ps -q --filter label=io.piccolo.app=files) "+
			"sh -c 'head -c 200MB /dev/urandom >/data/random'")
	}
	if err != nil {
		return err
	}
	before := map[*board]float64{}
	for _, b := range v.boards {
		before[b] = b.memoryOf("piccolo", "tar")
	}
	var g errgroup.Group
	began := time.Now()
	running, done := context.WithCancel(ctx)
	defer done()
	g.Go(func() error {
		defer done()
		return v.shell(ctx, v.master().Name, "piccolo backup now files/data")
	})
	peak, where := 0.0, ""
	for lab.Sleep(running, 50*time.Millisecond) == nil {
		for _, b := range v.boards {
			if added := b.memoryOf("piccolo", "tar") - before[b]; added > peak {
				peak, where = added, b.Name
			}
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	v.add("backup of 200 MB: anonymous memory added", "MB", atMost(30, "≤ 30 MB"), peak,
		"the daemon, its subprocesses and tar, on %s; the backup took %.0f s", where, time.Since(began).Seconds())
	return nil
}

// memoryOf returns the anonymous memory, in MB, of the processes of some programs, except for Piccolo's command line.
func (b *board) memoryOf(programs ...string) (mb float64) {
	files, _ := filepath.Glob(b.path("/proc/[0-9]*/cmdline"))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		program, args, _ := strings.Cut(string(text), "\x00")
		isCommandLine := strings.HasPrefix(args, "backup\x00") || strings.HasPrefix(args, "volume\x00")
		if isCommandLine || !slices.Contains(programs, filepath.Base(program)) {
			continue
		}
		kb, _ := field(filepath.Join(filepath.Dir(file), "status"), "RssAnon:", 1) // 0 if the process has exited
		mb += float64(kb) / 1024
	}
	return mb
}

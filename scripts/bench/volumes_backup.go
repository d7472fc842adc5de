package main

import (
	"context"
	"os"
	"path/filepath"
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
		before[b] = b.backupMemory()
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
			if added := b.backupMemory() - before[b]; added > peak {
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

// backupMemory returns the anonymous memory, in MB, of tar and all piccolo processes except for the command line.
func (b *board) backupMemory() (mb float64) {
	files, _ := filepath.Glob(b.path("/proc/[0-9]*/cmdline"))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		program, args, _ := strings.Cut(string(text), "\x00")
		if name := filepath.Base(program); name != "tar" && name != "piccolo" || strings.HasPrefix(args, "backup\x00") {
			continue
		}
		kb, _ := field(filepath.Join(filepath.Dir(file), "status"), "RssAnon:", 1) // 0 if the process has exited
		mb += float64(kb) / 1024
	}
	return mb
}

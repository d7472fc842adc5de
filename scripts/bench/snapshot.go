package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"time"
)

// measureSnapshot makes backups of the whole cluster: what a snapshot costs the
// master, and how long it takes.
func measureSnapshot(ctx context.Context, s *session, c *cluster) error {
	took := newFigure(c, "snapshot of the cluster → complete", "s", none)
	cpu := newFigure(c, "snapshot: processor time of the master", "s", none)
	size := newFigure(c, "snapshot: its size", "KB", none)
	written := newFigure(c, "snapshot: written to the master's disk", "KB", none)
	dir, err := os.MkdirTemp("", "piccolo-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	for range s.opts.runs {
		before, err := c.master().read()
		if err != nil {
			return err
		}
		from := time.Now()
		bytes, err := c.backup(ctx, filepath.Join(dir, "backup"))
		if err != nil {
			return err
		}
		took.sample(time.Since(from))
		after, err := c.master().read()
		if err != nil {
			return err
		}
		cpu.sample(after.cpu - before.cpu)
		size.value(float64(bytes) / 1000)
		written.value(float64(after.written-before.written) / 1000)
	}
	for _, f := range []*figure{took, cpu, size, written} {
		f.add(s)
	}
	return nil
}

func (c *cluster) backup(ctx context.Context, path string) (int64, error) {
	file, err := os.Create(path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = file.Close() }()
	if err := c.master().api.SaveBackup(ctx, file); err != nil {
		return 0, err
	}
	return file.Seek(0, io.SeekCurrent)
}

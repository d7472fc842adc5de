package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// quietTime is how long nothing is done before figures are taken.
	quietTime = 2 * time.Second
	// What may be added to the first quiet point of a process: a share, and what
	// comes and goes by itself.
	growth         = 1.25
	moreGoroutines = 60
	moreFiles      = 40
	moreMemory     = 40e6 // bytes
)

// figures of one process at a quiet point.
type figures struct {
	goroutines, files, memory, started float64
}

// leaks compares the quiet points of each process that lives on.
type leaks struct {
	first, last map[string]figures
}

func newLeaks() *leaks { return &leaks{first: map[string]figures{}, last: map[string]figures{}} }

// look measures every board while the clients are paused.
func (l *leaks) look(ctx context.Context, c *cluster, w *apiLoad, r *report) error {
	w.gate.Lock()
	defer w.gate.Unlock()
	if err := lab.Sleep(ctx, quietTime); err != nil {
		return err
	}
	for _, b := range c.boards {
		conn, err := b.Client()
		if err != nil {
			return err
		}
		var text []byte
		if err := lab.Poll(ctx, returnLimit, "the metrics of "+b.Name+" are available", func() (err error) {
			text, err = conn.Metrics(ctx)
			return err
		}); err != nil {
			return err
		}
		now, err := readFigures(text)
		if err != nil {
			return fmt.Errorf("metrics of %s: %w", b.Name, err)
		}
		if l.first[b.Name].started != now.started { // another process
			l.first[b.Name] = now
		}
		l.last[b.Name] = now
		r.note("%s: %.0f goroutines, %.0f files, %.1f MB", b.Name, now.goroutines, now.files, now.memory/1e6)
	}
	return nil
}

// judge reports whether a board has grown since its first quiet point.
func (l *leaks) judge(r *report) {
	for name, last := range l.last {
		first := l.first[name]
		for _, f := range []struct {
			what              string
			first, last, more float64
		}{
			{"goroutines", first.goroutines, last.goroutines, moreGoroutines},
			{"open files", first.files, last.files, moreFiles},
			{"bytes of memory", first.memory, last.memory, moreMemory},
		} {
			if f.last > f.first*growth+f.more {
				r.violation("growth", "the daemon of %s went from %.0f to %.0f %s", name, f.first, f.last, f.what)
			}
		}
		r.add("%s: goroutines %.0f → %.0f, files %.0f → %.0f, memory %.0f → %.0f MB", name,
			first.goroutines, last.goroutines, first.files, last.files, first.memory/1e6, last.memory/1e6)
	}
}

// readFigures finds them among the metrics.
func readFigures(text []byte) (f figures, err error) {
	want := map[string]*float64{
		"go_goroutines": &f.goroutines, "process_open_fds": &f.files,
		"process_resident_memory_bytes": &f.memory, "process_start_time_seconds": &f.started,
	}
	for lines := bufio.NewScanner(bytes.NewReader(text)); lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), " ")
		to := want[name]
		if to == nil {
			continue
		}
		if *to, err = strconv.ParseFloat(value, 64); err != nil {
			return f, err
		}
		delete(want, name)
	}
	if len(want) > 0 {
		return f, fmt.Errorf("%d metrics are missing", len(want))
	}
	return f, nil
}

// busyLoad is the load of each core from which on the machine itself makes
// everything late: on one with two cores the five boards alone make less than
// half of it.
const busyLoad = 2

// busy reports whether nothing can be said of how long something took.
func busy() bool { return load() > busyLoad*float64(runtime.NumCPU()) }

// load returns the one-minute load average.
func load() float64 { return lab.LoadAverage()[0] }

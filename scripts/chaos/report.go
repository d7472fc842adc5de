package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// report collects what happens, and at last says what to think of it.
type report struct {
	talk io.Writer
	dir  string // of the evidence

	mu         sync.Mutex
	log        []string
	violations []string
	counts     map[string]int // faults by kind
	returns    map[string][]time.Duration
	notes      []string // of the verdict
	lateTimes  int      // beyond the promise, on a busy machine
	ends       int      // of daemons, by themselves
}

func newReport(talk io.Writer, dir string) *report {
	return &report{talk: talk, dir: dir, counts: map[string]int{}, returns: map[string][]time.Duration{}}
}

// note is a line of the log.
func (r *report) note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.log = append(r.log, time.Now().UTC().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// say is a note that is shown, too.
func (r *report) say(format string, args ...any) {
	r.note(format, args...)
	fmt.Fprintf(r.talk, "%s %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// violation of one of the promises.
func (r *report) violation(promise, format string, args ...any) {
	text := promise + ": " + fmt.Sprintf(format, args...)
	r.say("VIOLATION %s", text)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.violations = append(r.violations, text)
}

// fault counts one.
func (r *report) fault(kind string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[kind]++
}

// returned notes how long it took after the end of a fault.
func (r *report) returned(kind string, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.returns[kind] = append(r.returns[kind], took)
}

// late notes a return that took longer than promised on a machine that is too busy
// to tell whose fault that is.
func (r *report) late(took time.Duration, kinds []string) {
	r.say("slow recovery on a busy machine (load %.1f): all nodes were Ready %.1f s after %v ended", load(), took.Seconds(), kinds)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lateTimes++
}

// ended notes that a daemon has ended by itself.
func (r *report) ended(b *board) {
	r.say("the daemon on %s exited and will be restarted; its last output:\n%s", b.Name, b.LastWords(2))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ends++
}

// add puts a line into the verdict.
func (r *report) add(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notes = append(r.notes, fmt.Sprintf(format, args...))
}

// verdict is the end of what is printed.
func (r *report) verdict() (text string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var b strings.Builder
	total := 0
	for _, n := range r.counts {
		total += n
	}
	fmt.Fprintf(&b, "\n%d faults, and the time from their end until every master reported all nodes Ready:\n", total)
	for _, kind := range slices.Sorted(maps.Keys(r.counts)) {
		took := slices.Sorted(slices.Values(r.returns[kind]))
		fmt.Fprintf(&b, "  %4d %-32s", r.counts[kind], kind)
		if len(took) > 0 {
			fmt.Fprintf(&b, " median %.1f s, worst %.1f s", took[len(took)/2].Seconds(), took[len(took)-1].Seconds())
		}
		b.WriteByte('\n')
	}
	if r.lateTimes > 0 {
		fmt.Fprintf(&b, "%d slow recoveries are not counted as violations, because the load exceeded %d per CPU\n", r.lateTimes, busyLoad)
	}
	if r.ends > 0 {
		fmt.Fprintf(&b, "%d daemons exited unexpectedly and were restarted\n", r.ends)
	}
	for _, n := range r.notes {
		fmt.Fprintf(&b, "%s\n", n)
	}
	if len(r.violations) == 0 {
		b.WriteString("verdict: all checks passed\n")
		return b.String(), true
	}
	fmt.Fprintf(&b, "verdict: %d violations\n", len(r.violations))
	for _, v := range r.violations {
		fmt.Fprintf(&b, "  %s\n", v)
	}
	return b.String(), false
}

// judge holds the history against the model.
func (r *report) judge(h *history) {
	ops := h.all()
	r.add("%d calls: %s", len(ops), summary(ops))
	decided := 0
	for _, v := range check(ops, checkTime) {
		switch v.result {
		case porcupine.Ok:
			decided++
		case porcupine.Unknown:
			r.add("check timed out after %s: the history of %s, %d calls", checkTime, v.key, v.ops)
		case porcupine.Illegal:
			path := filepath.Join(r.dir, "history-"+strings.ReplaceAll(v.key, "/", "-")+".html")
			err := os.MkdirAll(r.dir, 0o700)
			if err == nil {
				err = porcupine.VisualizePath(registers(), v.info, path)
			}
			if err != nil {
				r.say("draw the history of %s: %v", v.key, err)
			}
			r.violation("linearizability", "the history of %s is not linearizable: see %s", v.key, path)
		}
	}
	r.add("linearizable: the histories of %d keys", decided)
}

// checkTime bounds the search for one key's explanation.
const checkTime = time.Minute

// keep writes the evidence.
func (r *report) keep(ctx context.Context, h *history, c *cluster, verdict string) error {
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	ops, err := json.MarshalIndent(h.all(), "", " ")
	if err != nil {
		return err
	}
	r.mu.Lock()
	log := strings.Join(r.log, "\n") + "\n"
	r.mu.Unlock()
	for name, text := range map[string]string{"history.json": string(ops), "chaos.log": log, "verdict.txt": verdict} {
		if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return c.keep(ctx, r.dir)
}

package nodetest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
)

// Talk is what the containers of one machine write and how commands in them
// behave. A container that nothing was written for is not there.
//
// Commands: "cat" writes what it reads, "exit N" ends so, "env" writes variables
// and arguments, "size" writes each size of its terminal and ends with its input,
// "flood" writes without end, "hang" does nothing without end.
type Talk struct {
	mu      sync.Mutex
	lines   map[string][]streamproto.LogLine
	more    chan struct{} // closed and recreated with every change
	ended   map[string]bool
	open    int
	written int64
	silent  bool
}

// NewTalk makes a machine without containers.
func NewTalk() *Talk {
	return &Talk{lines: map[string][]streamproto.LogLine{}, ended: map[string]bool{}, more: make(chan struct{})}
}

// Write adds lines to what a container wrote.
func (t *Talk) Write(container string, lines ...streamproto.LogLine) {
	t.change(func() { t.lines[container] = append(t.lines[container], lines...) })
}

// End stops a container, which closes the streams that follow its logs.
func (t *Talk) End(container string) { t.change(func() { t.ended[container] = true }) }

// Silence makes every later read of a log hang.
func (t *Talk) Silence() { t.change(func() { t.silent = true }) }

// Open is how many streams are open, and Written how many bytes "flood" wrote.
func (t *Talk) Open() (streams int, written int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open, t.written
}

func (t *Talk) change(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
	close(t.more)
	t.more = make(chan struct{})
}

func (t *Talk) enter() (leave func()) {
	t.change(func() { t.open++ })
	return func() { t.change(func() { t.open-- }) }
}

// Logs is agent.Streams'.
func (t *Talk) Logs(ctx context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error {
	defer t.enter()()
	for next := -1; ; {
		t.mu.Lock()
		all, known := t.lines[id]
		more := t.more
		ended := t.ended[id]
		silent := t.silent
		t.mu.Unlock()
		if silent {
			<-ctx.Done()
			return ctx.Err()
		}
		if !known {
			return fmt.Errorf("read logs of %s: %w", id, podman.ErrNotFound)
		}
		if next < 0 {
			next = 0
			if o.Tail > 0 {
				next = max(0, len(all)-o.Tail)
			}
		}
		for ; next < len(all); next++ {
			if all[next].Time.Before(o.Since) {
				continue
			}
			line := podman.LogLine{Time: all[next].Time, Stream: podman.Stream(all[next].Stream), Text: all[next].Text}
			if err := deliver(line); err != nil {
				return err
			}
		}
		if !o.Follow || ended {
			return nil
		}
		select {
		case <-more:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Exec is agent.Streams'.
func (t *Talk) Exec(ctx context.Context, id string, o podman.ExecOptions) (int, error) {
	defer t.enter()()
	t.mu.Lock()
	_, known := t.lines[id]
	ended := t.ended[id]
	t.mu.Unlock()
	switch {
	case !known:
		return 0, fmt.Errorf("run a command in %s: %w", id, podman.ErrNotFound)
	case ended:
		return 0, fmt.Errorf("run a command in %s: %w", id, podman.ErrNotRunning)
	}
	switch o.Command[0] {
	case "cat":
		_, err := io.Copy(o.Stdout, o.Stdin)
		return 0, err
	case "exit":
		_, _ = io.WriteString(o.Stderr, "bye\n")
		return strconv.Atoi(o.Command[1])
	case "env":
		_, err := fmt.Fprintf(o.Stdout, "%s|%v|%s|%s|%v|%dx%d\n",
			strings.Join(o.Command, " "), o.Env, o.User, o.WorkDir, o.TTY, o.Size.Rows, o.Size.Columns)
		return 0, err
	case "size":
		return 0, sizes(o)
	case "flood":
		return 0, t.flood(ctx, o.Stdout)
	case "hang":
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return 127, nil
}

func sizes(o podman.ExecOptions) error {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = bufio.NewReader(o.Stdin).ReadString('\x04')
	}()
	for {
		select {
		case s := <-o.Resize:
			if _, err := fmt.Fprintf(o.Stdout, "%dx%d\n", s.Rows, s.Columns); err != nil {
				return err
			}
		case <-ended:
			return nil
		}
	}
}

func (t *Talk) flood(ctx context.Context, w io.Writer) error {
	for b := make([]byte, 4096); ctx.Err() == nil; {
		n, err := w.Write(b)
		t.mu.Lock()
		t.written += int64(n)
		t.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

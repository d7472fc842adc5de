package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/machine"
)

const (
	// aliveInterval between two signs that the daemon's own loops turn. systemd's
	// watchdog must allow several of them.
	aliveInterval = 4 * time.Second
	// alivePatience is how long the parts may take to answer. A machine that is busy, or
	// a card that writes for seconds, makes them slow, and a restart only adds to that.
	alivePatience = time.Minute
)

// settleTime after the start, and after its containers changed, the daemon gives
// back what only that needed, and every settleAgain what rarer work has needed
// since, such as a change of masters: nothing else ever takes that out of a process.
const (
	settleTime  = 20 * time.Second
	settleAgain = 10 * time.Minute
)

// parts answers for the daemon's parts. While they restart, as for another role or
// after damage, the answer waits for them: a restart that takes long on a busy machine
// is no silence, and one that hangs is.
type parts struct {
	mu      sync.Mutex
	summary func() string // nil while they do not run
	changed chan struct{}
}

func newParts() *parts { return &parts{changed: make(chan struct{})} }

// set says how the parts are asked from now on, nil for not at all.
func (p *parts) set(summary func() string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.summary = summary
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *parts) ask(ctx context.Context) string {
	for {
		p.mu.Lock()
		summary, changed := p.summary, p.changed
		p.mu.Unlock()
		if summary != nil {
			return summary()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ""
		}
	}
}

// liveness tells systemd regularly that the daemon's parts answer. It asks them in a
// goroutine of its own: one that is slow holds nothing else up, and only one that hangs
// ends the signs of life.
type liveness struct {
	ask    func(context.Context) string // answers with the node's state in a few words
	alive  func()
	status func(string)
	logger *slog.Logger
}

func (l liveness) run(ctx context.Context) {
	tick := time.NewTicker(aliveInterval)
	defer tick.Stop()
	answers := make(chan string, 1)
	ask := func() time.Time {
		go func() { answers <- l.ask(ctx) }()
		return time.Now()
	}
	asked, waiting, told := ask(), true, ""
	for {
		select {
		case text := <-answers:
			waiting = false
			if text != told {
				l.status(text)
				told = text
			}
		case <-tick.C:
			if !waiting {
				asked, waiting = ask(), true
			}
			if late := time.Since(asked); late > alivePatience {
				l.logger.Error("parts of the daemon do not answer: systemd's watchdog ends it", "for", late.Round(time.Second))
				continue
			}
			l.alive()
		case <-ctx.Done():
			return
		}
	}
}

// releaseMemory gives memory back when it is not needed any more.
func (d *daemon) releaseMemory(ctx context.Context) error {
	settled := time.NewTimer(settleTime)
	defer settled.Stop()
	due := time.Now().Add(settleTime)
	settle := func(after time.Duration) {
		due = time.Now().Add(after)
		settled.Reset(after)
	}
	for {
		select {
		case <-settled.C:
			debug.FreeOSMemory()
			if _, err := machine.ReleaseCode(); err != nil {
				d.opts.Logger.Debug("memory not given back", "error", err)
			}
			settle(settleAgain)
		case <-d.containersChanged:
			if time.Until(due) > settleTime {
				settle(settleTime)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// summary is the node's state in a few words.
func (d *daemon) summary() string {
	st := d.agent.Status()
	text := fmt.Sprintf("%s %s of cluster %s: %s", d.m.Role, d.m.Name, d.m.Cluster, st.Mode)
	if d.master != nil {
		text += fmt.Sprintf(", %d nodes", len(d.master.Nodes()))
	}
	return text
}

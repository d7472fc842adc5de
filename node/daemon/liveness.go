package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime/debug"
	"sync"
	"time"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/machine"
)

const (
	// aliveInterval is the interval between watchdog notifications. systemd's watchdog timeout must be several times
	// longer.
	aliveInterval = 4 * time.Second
	// aliveTimeout is how long the components may take to respond. It is generous because a busy machine or a slow SD
	// card delays them, and a restart would only add load.
	aliveTimeout = time.Minute
)

// The daemon releases unused memory settleTime after startup or a container change. It does so again every settleAgain
// to cover rarer work, such as a failover. The process would otherwise keep that memory.
const (
	settleTime  = 20 * time.Second
	settleAgain = 10 * time.Minute
)

// parts answers liveness probes for the daemon's components. While they restart, for example after a role change or
// corruption, a probe waits for them. A slow restart therefore passes, but a hung one trips the watchdog.
type parts struct {
	mu      sync.Mutex
	summary func() string // nil while the components are not running
	changed chan struct{}
}

func newParts() *parts { return &parts{changed: make(chan struct{})} }

// set installs the probe function, or removes it if summary is nil.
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
		summary := p.summary
		changed := p.changed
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

// liveness notifies systemd's watchdog as long as the components respond. It probes them in a separate goroutine, so
// that only a hung probe, not a slow one, stops the notifications.
type liveness struct {
	ask    func(context.Context) string // returns a short status line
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
	asked := ask()
	waiting := true
	shown := ""
	for {
		select {
		case text := <-answers:
			waiting = false
			if text != shown {
				l.status(text)
				shown = text
			}
		case <-tick.C:
			if !waiting {
				asked = ask()
				waiting = true
			}
			if late := time.Since(asked); late > aliveTimeout {
				l.logger.Error("daemon components are not responding; the systemd watchdog will kill the daemon",
					"for", late.Round(time.Second))
				continue
			}
			l.alive()
		case <-ctx.Done():
			return
		}
	}
}

// releaseMemory periodically returns unused memory to the operating system.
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
				d.opts.Logger.Debug("cannot release memory", "error", err)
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

// stayResident keeps the daemon responsive while the card stalls. etcd maps its database as the kernel maps the
// program.
func (d *daemon) stayResident(ctx context.Context) error {
	machine.KeepResident(ctx, d.opts.Logger, filepath.Join(d.dir.Join(datadir.EtcdDir), "member", "snap", "db"))
	return nil
}

// summary returns a one-line status of the node.
func (d *daemon) summary() string {
	st := d.agent.Status()
	text := fmt.Sprintf("%s %s of cluster %s: %s", d.m.Role, d.m.Name, d.m.Cluster, st.Mode)
	if d.master != nil {
		text += fmt.Sprintf(", %d nodes", len(d.master.Nodes()))
	}
	return text
}

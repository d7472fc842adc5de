package appcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/feature/pulls"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// redrawInterval is the minimum interval between redraws on a terminal.
	redrawInterval = 100 * time.Millisecond
	// Download sizes are refreshed every livePullInterval on a terminal, and otherwise every pipedPullInterval.
	livePullInterval, pipedPullInterval = time.Second, 5 * time.Second
)

// rolloutProgress shows one line per service on stderr. A terminal is redrawn; a pipe gets the lines that changed.
type rolloutProgress struct {
	app  *Commands
	live bool
	// brief means that the command ends with its own line per service. A pipe then gets only the services that wait,
	// download or fail, and a terminal is cleared after a success.
	brief bool

	mu        sync.Mutex
	status    workload.AppStatus
	instances []workload.InstanceStatus
	Pulls     []pulls.Pull
	screen    display.Screen
	drawn     time.Time
	printed   map[string]string // by service
}

// NewRolloutProgress returns a display for the progress of one rollout.
func (a *Commands) NewRolloutProgress() *rolloutProgress {
	return &rolloutProgress{
		app:     a,
		live:    a.IsTerminal(a.Streams.Err),
		brief:   a.baseline != nil && a.Format() == "table",
		screen:  display.Screen{Out: a.Streams.Err},
		printed: map[string]string{},
	}
}

func (p *rolloutProgress) Update(status workload.AppStatus, instances []workload.InstanceStatus) {
	p.mu.Lock()
	defer p.mu.Unlock()
	revision := status.Revision
	if status.State == workload.AppRollingBack || status.State == workload.AppRolledBack {
		revision = status.Running
	}
	p.status = status
	p.instances = slices.DeleteFunc(instances, func(i workload.InstanceStatus) bool { return i.Revision != revision })
	lean.SortFunc(p.instances, workload.InstanceStatus.Compare)
	p.show(false)
}

// watchPulls refreshes the download sizes while an instance is pulling. stop ends that and shows the final state.
func (p *rolloutProgress) watchPulls(ctx context.Context, conn op.Doer, app string) (stop func()) {
	interval := pipedPullInterval
	if p.live {
		interval = livePullInterval
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for wake.Sleep(ctx, interval) {
			var list []pulls.Pull
			if p.pulling() {
				list, _ = pulls.List.Call(ctx, conn, app) // the sizes are optional
			}
			p.mu.Lock()
			p.Pulls = list
			p.show(false)
			p.mu.Unlock()
		}
	})
	return func() { cancel(); watching.Wait(); p.show(true) }
}

func (p *rolloutProgress) pulling() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.instances, func(i workload.InstanceStatus) bool {
		return i.State == workload.StatePulling
	})
}

func (p *rolloutProgress) show(last bool) {
	if p.status.Name == "" || p.live && !last && time.Since(p.drawn) < redrawInterval {
		return
	}
	width := 0
	for _, s := range p.status.Services {
		width = max(width, len(s.Name))
	}
	heading := fmt.Sprintf("%s: revision %d is %s", p.status.Name, p.status.Revision, p.status.State)
	page := display.Sanitize(heading) + "\n"
	tail := ""
	crowded := p.screen.Rows() > 0 && len(p.status.Services) >= p.screen.Rows()
	for _, s := range p.status.Services {
		ready, activity, delayed := p.describe(s.Name)
		line := display.Sanitize(fmt.Sprintf("%-*s  %d/%d  %s",
			width, s.Name, min(ready, s.Wanted), s.Wanted, activity))
		if crowded && ready >= s.Wanted { // truncation should hide only what is finished
			tail += line + "\n"
		} else {
			page += line + "\n"
		}
		worthALine := activity != "" && (delayed || !p.brief)
		if !p.live && worthALine && p.printed[s.Name] != line {
			p.printed[s.Name] = line
			p.app.Notef("%s", line)
		}
	}
	if last && p.brief && p.status.State == workload.AppRunning {
		page, tail = "", ""
	}
	if p.live {
		p.drawn = time.Now()
		_ = p.screen.Draw(page+tail, last) // a closed terminal must not abort the wait
	}
}

// describe returns the number of a service's ready instances, and the state of the one that most needs attention.
// delayed means that this one waits, downloads or fails.
func (p *rolloutProgress) describe(service string) (ready int, activity string, delayed bool) {
	var worst workload.InstanceStatus
	var nodes []string
	for _, i := range p.instances {
		planned := i.State == workload.StatePending && (i.Reason == "" || i.ReasonCode == workload.ReasonPlanPending)
		if i.Service != service || planned && !p.live {
			continue
		}
		if urgency(i) == 0 {
			ready++
		}
		if worst.State == "" || urgency(i) > urgency(worst) {
			worst = i
			nodes = nil
		}
		if node := p.place(i); i.State == worst.State && node != "" && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	activity = string(worst.State)
	if len(nodes) > 0 {
		activity += " on " + strings.Join(nodes, ", ")
	}
	if worst.Reason != "" {
		activity += ": " + worst.Reason
	}
	return ready, activity, urgency(worst) > 1
}

// urgency orders instances from ready (0) to failing.
func urgency(i workload.InstanceStatus) int {
	if i.Ready() || i.Completed {
		return 0
	}
	return 2 + slices.Index([]workload.InstanceState{
		workload.StatePending,
		workload.StatePulling,
		workload.StateUnhealthy,
		workload.StateBackOff,
		workload.StateFailed,
	}, i.State)
}

// place returns the name of an instance's node, with the size of its download so far.
func (p *rolloutProgress) place(i workload.InstanceStatus) string {
	for _, pull := range p.Pulls {
		if pull.Node == i.Node && pull.Bytes > 0 && i.State == workload.StatePulling {
			return i.NodeName + " (" + display.Size(pull.Bytes) + ")"
		}
	}
	return i.NodeName
}

package agent

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/sshhint"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

const (
	// checkInterval is the interval between readiness checks.
	checkInterval = 30 * time.Second
	// pressedInterval replaces checkInterval while a condition is active, to detect recovery quickly. Checks do not
	// write to disk.
	pressedInterval = 2 * time.Second
)

// maxReported is the most containers that the masters accept in one report.
const maxReported = 1000

// report builds the next report.
func (a *Agent) report() workload.Report {
	subnets := a.opts.Node.Subnets()
	lans := a.opts.Node.LANs()
	addresses := a.opts.Node.HeldAddresses()
	var features map[string]json.RawMessage
	if a.opts.Features != nil {
		features = a.opts.Features.Reports()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	slot := 0
	if a.plan.Network != nil {
		slot = a.plan.Network.Slot
	}
	instances := a.reportedInstances()
	containers := a.withStarted(a.work.Running()) // after the instances, so that it is at least as new
	a.reportSeq++
	return workload.Report{
		Sequence:      a.reportSeq,
		Key:           a.opts.Identity.Key,
		TunnelKey:     a.opts.Identity.TunnelKey,
		Features:      features,
		Shares:        a.work.Shares(),
		Node:          a.opts.Identity.ID,
		At:            a.opts.Now(),
		Conditions:    a.conditions,
		Containers:    a.withoutRuns(a.known(containers)),
		Complete:      a.complete,
		Alerts:        a.alerts(),
		Resources:     a.resources,
		Platform:      a.opts.Identity.Platform,
		Version:       a.opts.Identity.Version,
		Format:        topology.Format,
		PodmanVersion: a.podmanVer,
		Instances:     instances,
		Devices:       a.devices.known(),
		Volumes:       a.work.Volumes(),
		Networks:      a.work.Networks(),
		Subnets:       subnets,
		LANs:          lans,
		Addresses:     addresses,
		Slot:          slot,
		Upgrade:       a.upgrade,
	}
}

// awaitFirstChecks waits for the first Podman snapshot and the first readiness checks, so that the first report is
// complete. It waits at most callTimeout in case a check hangs.
func (a *Agent) awaitFirstChecks(ctx context.Context) error {
	timeout := time.After(callTimeout)
	for _, first := range []<-chan struct{}{a.watched.done, a.examined.done, a.work.Listed()} {
		select {
		case <-first:
		case <-timeout:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// first signals a one-time event by closing done.
type first struct {
	once sync.Once
	done chan struct{}
}

func (f *first) mark() { f.once.Do(func() { close(f.done) }) }

// podmanChanged handles a new snapshot of the node's containers.
func (a *Agent) podmanChanged(s podman.Snapshot) {
	a.work.Observe(s)
	if n := len(s.Containers); n > maxReported {
		a.opts.Logger.Warn("too many containers to report", "containers", n, "reported", maxReported)
		s.Containers = s.Containers[:maxReported]
	}
	containers := make([]workload.Container, 0, len(s.Containers))
	for _, c := range s.Containers {
		containers = append(containers, a.ownContainer(c))
	}
	a.mu.Lock()
	down := !s.Up
	toggled := down != a.conditions.Has(topology.ReasonPodmanDown)
	a.containers = containers
	a.processes = s.Containers
	a.complete = s.Up
	a.podmanVer = s.Version
	a.podmanErr = ""
	a.podmanHint = "run `ssh NODE sudo systemctl status podman.socket`"
	if s.Err != nil {
		a.podmanErr = s.Err.Error()
	}
	if errors.Is(s.Err, podman.ErrNoStorage) {
		a.podmanHint = podman.Hint(s.Err)
	}
	if down {
		a.conditions = a.conditions.With(topology.ReasonPodmanDown)
	} else {
		a.conditions = a.conditions.Without(topology.ReasonPodmanDown)
	}
	a.mu.Unlock()
	if toggled {
		wake.Up(a.wake.check) // update the readiness finding immediately
		severity := workload.SeverityInfo
		message := "Podman is responding again"
		if down {
			severity = workload.SeverityError
			message = "Podman is not responding"
		}
		if down && s.Err != nil {
			message += ": " + s.Err.Error()
		}
		a.event("Podman", severity, message)
	}
	a.recordAlerts()
	a.watched.mark()
	wake.Up(a.wake.report)
	a.publishContainers()
}

// publishContainers passes the container list to the Node. The lock ensures that the latest list arrives last.
func (a *Agent) publishContainers() {
	a.publishing.Lock()
	defer a.publishing.Unlock()
	a.opts.Node.SetContainers(a.Containers())
}

// checkConditions runs the readiness checks periodically and triggers a report when a condition changes.
func (a *Agent) checkConditions(ctx context.Context) error {
	for {
		report := a.opts.Checker.Run(ctx, readiness.GateRunning)
		if ctx.Err() != nil {
			return nil
		}
		select {
		case <-time.After(a.checked(report)):
		case <-a.wake.check:
		case <-ctx.Done():
			return nil
		}
	}
}

// watchVoltage triggers the checks on the first undervoltage alarm.
func (a *Agent) watchVoltage(ctx context.Context) error {
	if a.opts.Checker.AwaitVoltageAlarm(ctx) {
		wake.Up(a.wake.check)
	}
	return nil
}

// checked handles the check results and returns the delay until the next run.
func (a *Agent) checked(report readiness.Report) time.Duration {
	passed := func(r readiness.Result) bool { return r.Severity == readiness.SeverityOK }
	findings := slices.DeleteFunc(slices.Clone(report.Results), passed)
	a.mu.Lock()
	before := a.conditions
	// The PodmanDown condition comes from the Podman watch; the checks do not query Podman.
	a.conditions = readiness.Conditions(before, report).Without(topology.ReasonPodmanDown)
	if before.Has(topology.ReasonPodmanDown) {
		a.conditions = a.conditions.With(topology.ReasonPodmanDown)
	}
	changed := before.String() != a.conditions.String() || !slices.EqualFunc(a.findings, findings, sameFinding)
	if changed {
		a.findings = findings
	}
	pressed := len(a.conditions.Without(topology.ReasonPodmanDown)) > 0
	a.mu.Unlock()
	a.examined.mark()
	if changed {
		a.recordAlerts()
		wake.Up(a.wake.report)
	}
	if pressed {
		return pressedInterval
	}
	return checkInterval
}

// sameFinding ignores the measured values, which change constantly.
func sameFinding(a, b readiness.Result) bool { return a.Check == b.Check && a.Severity == b.Severity }

// alerts returns the node's active alerts. The caller must hold mu.
func (a *Agent) alerts() []workload.Alert {
	out := []workload.Alert{}
	active := map[string]moment{}
	add := func(kind string, severity workload.Severity, message, hint string) {
		at, ok := a.raised[kind]
		if !ok {
			at = a.moment()
		}
		at = a.redated(at)
		active[kind] = at
		hint = strings.ReplaceAll(hint, "ssh "+sshhint.AnyHost, "ssh "+a.host())
		out = append(out, workload.Alert{
			ID: kind + "-" + a.opts.Identity.ID, Kind: kind, Node: a.opts.Identity.ID, NodeName: a.opts.Identity.Name,
			Severity: severity, Message: message, Hint: hint, RaisedAt: at.at,
		})
	}
	if a.podmanErr != "" {
		add("PodmanDown", workload.SeverityError, a.podmanErr, a.podmanHint)
	}
	if a.opts.Outbox != nil {
		if trouble := a.opts.Outbox.Stats().Trouble; trouble != nil {
			add("OutboxFailing", workload.SeverityError, "cannot save node events to disk: "+trouble.Error(),
				"run `ssh NODE 'df -h; sudo dmesg'` to check for a full or damaged disk")
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(a.warnings)) {
		add(kind, workload.SeverityWarning, a.warnings[kind].message, a.warnings[kind].hint)
	}
	for _, f := range a.findings {
		if f.Condition == topology.ReasonPodmanDown {
			continue // already reported by the Podman watch
		}
		hint := f.Mend
		if hint != "" { // it is written for `piccolo check`, which runs on the node
			hint += " (log in with `ssh NODE`)"
		}
		add("Readiness/"+f.Check, workload.Severity(f.Severity), f.Check+": "+f.Found, hint)
	}
	a.raised = active
	return out
}

// warning is an alert raised by another component through Warn.
type warning struct{ message, hint string }

// Warn raises a node alert of the given kind, or clears it if message is empty. In the hint, "ssh NODE" gets the node's
// address.
func (a *Agent) Warn(kind, message, hint string) {
	a.mu.Lock()
	before := a.warnings[kind]
	delete(a.warnings, kind)
	if message != "" {
		a.warnings[kind] = warning{message: message, hint: hint}
	}
	changed := a.warnings[kind] != before
	a.mu.Unlock()
	if changed {
		a.recordAlerts()
		wake.Up(a.wake.report)
	}
}

// SetUpgrade reports the progress of the plan's upgrade to the masters. p is nil if there is no upgrade.
func (a *Agent) SetUpgrade(p *upgradeplan.UpgradeProgress) {
	a.mu.Lock()
	changed := !reflect.DeepEqual(a.upgrade, p)
	a.upgrade = p
	a.mu.Unlock()
	if changed {
		wake.Up(a.wake.report)
	}
}

// stats answers a master's query for container usage.
func (a *Agent) stats(ctx context.Context, query uint64) *workload.StatsAnswer {
	stats, err := a.Stats(ctx)
	if err != nil {
		return &workload.StatsAnswer{Query: query, Stats: map[string]workload.ContainerStats{}, Error: err.Error()}
	}
	return &workload.StatsAnswer{Query: query, Stats: stats}
}

// Processes returns Podman's latest list of containers. The caller must not modify it.
func (a *Agent) Processes() []podman.Container {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.processes
}

// Stats returns the usage of the node's running containers, by container ID.
func (a *Agent) Stats(ctx context.Context) (map[string]workload.ContainerStats, error) {
	a.mu.Lock()
	processes := a.processes
	complete := a.complete
	a.mu.Unlock()
	usages, ok := podman.CgroupStats(ctx, "/", processes)
	if !ok || !complete {
		var err error
		if usages, err = a.opts.Podman.Stats(ctx); err != nil {
			return nil, err
		}
	}
	out := map[string]workload.ContainerStats{}
	for _, u := range usages {
		out[u.ID] = workload.ContainerStats{
			CPUPercent:  roundTenths(u.CPUPercent),
			MemoryBytes: u.MemoryBytes,
			MemoryLimit: u.MemoryLimit,
		}
	}
	return out, nil
}

func fromPodman(c podman.Container) workload.Container {
	out := workload.Container{
		ID: c.ID, Name: c.Name, Image: c.Image, State: string(c.State), Health: string(c.Health), ExitCode: c.ExitCode,
		Restarts: c.Restarts, Ports: []workload.Port{}, CreatedAt: c.CreatedAt, StartedAt: pointer(c.StartedAt),
		FinishedAt: pointer(c.FinishedAt), Labels: c.Labels,
	}
	for _, p := range c.Ports {
		out.Ports = append(out.Ports, workload.Port{
			HostIP:        p.HostIP,
			HostPort:      int(p.HostPort),
			ContainerPort: int(p.ContainerPort),
			Protocol:      p.Protocol,
		})
	}
	return out
}

// known returns list with the details that Podman lacks: the health determined by piccolo, corrected start times, and
// the ports published by the cluster network. The caller must hold mu.
func (a *Agent) known(list []workload.Container) []workload.Container {
	health := map[string]podman.Health{}
	for _, s := range a.work.Statuses() {
		health[s.Container] = podman.HealthNone
		switch {
		case s.State == workload.StateHealthy:
			health[s.Container] = podman.HealthHealthy
		case s.State == workload.StateUnhealthy:
			health[s.Container] = podman.HealthUnhealthy
		case s.State == workload.StateRunning && s.HealthyWithin != nil && *s.HealthyWithin > 0:
			health[s.Container] = podman.HealthStarting
		}
	}
	list = a.dated(list)
	for i, c := range list {
		if h, ok := health[c.ID]; ok {
			list[i].Health = string(h)
		}
	}
	addClusterPorts(list, a.plan.Instances)
	return list
}

// withoutRuns shows the containers of Idle instances as only created, so that a short run of a job changes no report.
func (a *Agent) withoutRuns(list []workload.Container) []workload.Container {
	for _, s := range a.work.Statuses() {
		for n := 0; n < len(list) && s.State == workload.StateIdle; n++ {
			if c := &list[n]; c.ID == s.Container {
				c.State = string(podman.StateCreated)
				c.ExitCode = 0
				c.StartedAt = nil
				c.FinishedAt = nil
			}
		}
	}
	return list
}

// maxClusterPorts bounds the ports that addClusterPorts adds to one list. All replicas repeat their service's
// ports, so a range of ports could make a report too large to store.
const maxClusterPorts = 2000

// addClusterPorts adds the ports that every node forwards to a container's service. Podman does not publish those.
func addClusterPorts(list []workload.Container, plan []workload.Instance) {
	left := maxClusterPorts
	for n := range list {
		c := &list[n]
		at := slices.IndexFunc(plan, func(i workload.Instance) bool { return i.ID == c.Labels[workload.LabelInstance] })
		if at < 0 {
			continue
		}
		c.Ports = slices.Clip(c.Ports) // shared with the agent's own list
		for _, p := range plan[at].Spec.Ports {
			port := workload.Port{
				HostIP:        p.HostIP,
				HostPort:      p.HostPort,
				ContainerPort: p.ContainerPort,
				Protocol:      p.Protocol,
			}
			if left > 0 && plan[at].Spec.Everywhere(p) && !slices.Contains(c.Ports, port) {
				c.Ports = append(c.Ports, port)
				left--
			}
		}
	}
}

// dated returns list with start times converted to the node's trusted clock. Podman uses the system clock, which may
// be, or may have been, in 1970. A start time before the current boot is clamped to the boot time. Corrections are
// rounded to minutes so that the report is stable unless a clock is set.
func (a *Agent) dated(list []workload.Container) []workload.Container {
	now := a.opts.Now()
	ahead := time.Until(now).Round(time.Minute)
	boot := now.Add(-a.opts.Clock.Now()).Truncate(time.Minute)
	out := slices.Clone(list)
	for i, c := range out {
		if c.StartedAt == nil || c.State != string(podman.StateRunning) {
			continue
		}
		at := *c.StartedAt
		if right := at.Add(ahead); (ahead > 0 || at.After(now)) && !right.After(now) {
			at = right
		}
		if at.Before(boot) {
			at = boot
		}
		out[i].StartedAt = &at
	}
	return out
}

func pointer(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}

// Alerts returns the active alerts raised by this node.
func (a *Agent) Alerts() []workload.Alert {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.alerts()
}

// Instances returns the status of the plan's instances and of those still being removed, sorted by ID.
func (a *Agent) Instances() []workload.InstanceStatus {
	all := a.work.Statuses()
	out := make([]workload.InstanceStatus, len(all))
	for n, s := range all {
		s.Node = a.opts.Identity.ID
		s.NodeName = a.opts.Identity.Name
		out[n] = s
	}
	return out
}

// Listed reports whether Podman has listed its containers or been found down. Until then, Instances is incomplete.
func (a *Agent) Listed() bool {
	select {
	case <-a.work.Listed():
		return true
	default:
		return false
	}
}

// maxReportedInstances is the most instances that the masters accept in one report.
const maxReportedInstances = 500

// reportedInstances returns the instance statuses, truncated to fit in a report.
func (a *Agent) reportedInstances() []workload.InstanceStatus {
	all := a.work.Statuses()
	if len(all) > maxReportedInstances {
		a.opts.Logger.Warn("too many instances to report", "instances", len(all), "reported", maxReportedInstances)
		all = all[:maxReportedInstances]
	}
	return all
}

package agent

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

const (
	// checkInterval lies between two looks at the node's conditions.
	checkInterval = 30 * time.Second
	// pressedInterval does while one stands, so that its end is known soon. A look
	// writes nothing.
	pressedInterval = 2 * time.Second
)

// maxReported bounds the containers of one report; the masters take no more.
const maxReported = 1000

// report is the newest report.
func (a *Agent) report() workload.Report {
	subnets, lans, addresses := a.opts.Node.Subnets(), a.opts.Node.LANs(), a.opts.Node.HeldAddresses()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reportSeq++
	slot := 0
	if a.plan.Network != nil {
		slot = a.plan.Network.Slot
	}
	return workload.Report{
		Key: a.opts.Identity.Key, TunnelKey: a.opts.Identity.TunnelKey,
		Node: a.opts.Identity.ID, Sequence: a.reportSeq, At: a.opts.Now(), Conditions: a.conditions, Containers: a.known(a.containers),
		Complete: a.complete, Alerts: a.alerts(), Resources: a.resources, Platform: a.opts.Identity.Platform,
		Version: a.opts.Identity.Version, Format: topology.Format, PodmanVersion: a.podmanVer,
		Instances: a.reportedInstances(), Devices: a.devices.known(), Volumes: a.work.Volumes(), Networks: a.work.Networks(), Subnets: subnets, LANs: lans, Addresses: addresses, Slot: slot, Upgrade: a.upgrade,
	}
}

// awaitFirstLook waits until Podman and the board have been looked at for the first
// time, so that no report says less than the node can know; a check that hangs
// holds it up for at most callTimeout.
func (a *Agent) awaitFirstLook(ctx context.Context) error {
	patience := time.After(callTimeout)
	for _, first := range []<-chan struct{}{a.watched.done, a.examined.done, a.work.Looked()} {
		select {
		case <-first:
		case <-patience:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// first is closed once something has happened for the first time.
type first struct {
	once sync.Once
	done chan struct{}
}

func (f *first) mark() { f.once.Do(func() { close(f.done) }) }

// podmanChanged takes a new picture of the board's containers.
func (a *Agent) podmanChanged(s podman.Snapshot) {
	a.work.See(s)
	if n := len(s.Containers); n > maxReported {
		a.opts.Logger.Warn("too many containers to report", "containers", n, "reported", maxReported)
		s.Containers = s.Containers[:maxReported]
	}
	containers := make([]workload.Container, 0, len(s.Containers))
	for _, c := range s.Containers {
		container := fromPodman(c)
		container.Node, container.NodeName = a.opts.Identity.ID, a.opts.Identity.Name
		containers = append(containers, container)
	}
	a.mu.Lock()
	down := !s.Up
	toggled := down != a.conditions.Has(topology.ReasonPodmanDown)
	a.containers, a.processes, a.complete, a.podmanVer = containers, s.Containers, s.Up, s.Version
	a.podmanErr, a.podmanHint = "", "`systemctl status podman.socket` on the node"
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
		wake.Up(a.wake.check) // its finding should follow at once
		severity, message := workload.SeverityInfo, "answers again"
		if down {
			severity, message = workload.SeverityError, "does not answer"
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

// publishContainers tells the newest list last, whoever calls it.
func (a *Agent) publishContainers() {
	a.telling.Lock()
	defer a.telling.Unlock()
	a.opts.Node.SetContainers(a.Containers())
}

// checkConditions runs the readiness checks from time to time and reports
// when a condition came or went.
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

// watchVoltage has the checks run as soon as the voltage has been too low.
func (a *Agent) watchVoltage(ctx context.Context) error {
	if a.opts.Checker.AwaitVoltageAlarm(ctx) {
		wake.Up(a.wake.check)
	}
	return nil
}

// checked takes in what was found, and returns when to look again.
func (a *Agent) checked(report readiness.Report) time.Duration {
	var findings []readiness.Result
	for _, r := range report.Results {
		if r.Severity != readiness.SeverityOK {
			findings = append(findings, r)
		}
	}
	a.mu.Lock()
	before := a.conditions
	// Whether Podman answers is the watch's to say: the checks do not ask it.
	a.conditions = readiness.Conditions(before, report).Without(topology.ReasonPodmanDown)
	if before.Has(topology.ReasonPodmanDown) {
		a.conditions = a.conditions.With(topology.ReasonPodmanDown)
	}
	changed := before.String() != a.conditions.String() || !slices.Equal(checks(a.findings), checks(findings))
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

// checks names what the findings are about. Their figures always move, so
// they alone are no change.
func checks(findings []readiness.Result) []string {
	out := make([]string, len(findings))
	for i, f := range findings {
		out[i] = f.Check + " " + string(f.Severity)
	}
	return out
}

// alerts are the readiness findings and Podman's trouble. The caller holds mu.
func (a *Agent) alerts() []workload.Alert {
	out := []workload.Alert{}
	standing := map[string]moment{}
	add := func(kind string, severity workload.Severity, message, hint string) {
		at, ok := a.raised[kind]
		if !ok {
			at = a.moment()
		}
		at = a.redated(at)
		standing[kind] = at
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
			add("OutboxFailing", workload.SeverityError, "what happens on this node is not kept on its disk: "+trouble.Error(), "`df` and `dmesg` on the node: its disk is full or damaged")
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(a.warnings)) {
		add(kind, workload.SeverityWarning, a.warnings[kind].message, a.warnings[kind].hint)
	}
	for _, f := range a.findings {
		if f.Condition == topology.ReasonPodmanDown {
			continue // the watch has said so already, and sooner
		}
		add("Readiness/"+f.Check, workload.Severity(f.Severity), f.Check+": "+f.Found, f.Mend)
	}
	a.raised = standing
	return out
}

// warning is an alert that another part of the node has raised.
type warning struct{ message, hint string }

// Warn raises an alert of this node, or ends that of its kind where the message is empty.
func (a *Agent) Warn(kind, message, hint string) {
	a.mu.Lock()
	before := a.warnings[kind]
	if delete(a.warnings, kind); message != "" {
		a.warnings[kind] = warning{message, hint}
	}
	changed := a.warnings[kind] != before
	a.mu.Unlock()
	if changed {
		a.recordAlerts()
		wake.Up(a.wake.report)
	}
}

// SetUpgrade has the masters told how far this node is with the upgrade in its plan; nil for none.
func (a *Agent) SetUpgrade(p *workload.UpgradeProgress) {
	a.mu.Lock()
	changed := !reflect.DeepEqual(a.upgrade, p)
	a.upgrade = p
	a.mu.Unlock()
	if changed {
		wake.Up(a.wake.report)
	}
}

// stats answers a master's question for the figures of all containers.
func (a *Agent) stats(ctx context.Context, query uint64) *workload.StatsAnswer {
	answer := &workload.StatsAnswer{Query: query, Stats: map[string]workload.ContainerStats{}}
	stats, err := a.Stats(ctx)
	if err != nil {
		answer.Error = err.Error()
	} else {
		answer.Stats = stats
	}
	return answer
}

// Stats measures the running containers of this board, by container id.
func (a *Agent) Stats(ctx context.Context) (map[string]workload.ContainerStats, error) {
	a.mu.Lock()
	processes, complete := a.processes, a.complete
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
		out[u.ID] = workload.ContainerStats{CPUPercent: roundTenths(u.CPUPercent), MemoryBytes: u.MemoryBytes, MemoryLimit: u.MemoryLimit}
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
		out.Ports = append(out.Ports, workload.Port{HostIP: p.HostIP, HostPort: int(p.HostPort), ContainerPort: int(p.ContainerPort), Protocol: p.Protocol})
	}
	return out
}

// known are containers with what Podman does not know of them: the health that piccolo has found, when they began,
// and the ports that the cluster's network publishes for them. The caller holds mu.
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

// maxClusterPorts bounds the ports that addClusterPorts adds to one list. All replicas repeat their service's
// ports, so a range of ports could make a report too large to store.
const maxClusterPorts = 2000

// addClusterPorts adds the ports that every board forwards to a container's service; Podman does not publish those.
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
			port := workload.Port{HostIP: p.HostIP, HostPort: p.HostPort, ContainerPort: p.ContainerPort, Protocol: p.Protocol}
			if left > 0 && plan[at].Spec.Everywhere(p) && !slices.Contains(c.Ports, port) {
				c.Ports, left = append(c.Ports, port), left-1
			}
		}
	}
}

// dated are containers whose runs began when the node's clock says so. Podman goes by
// the machine's, which may be in 1970, or was then and has been set since: a run that
// seems older than this boot of the machine counts as begun with it. Whole minutes
// keep a report the same while no clock is set.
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

// Alerts returns what this node itself warns of.
func (a *Agent) Alerts() []workload.Alert {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.alerts()
}

// Instances is how the instances of the node's plan are, and those that are still
// being removed, by their ids.
func (a *Agent) Instances() []workload.InstanceStatus {
	all := a.work.Statuses()
	out := make([]workload.InstanceStatus, len(all))
	for n, s := range all {
		s.Node, s.NodeName = a.opts.Identity.ID, a.opts.Identity.Name
		out[n] = s
	}
	return out
}

// Looked reports whether Podman has told of this node's containers, or that it does not answer:
// until then Instances say less than the node can know.
func (a *Agent) Looked() bool {
	select {
	case <-a.work.Looked():
		return true
	default:
		return false
	}
}

// maxReportedInstances bounds those of one report; the masters take no more.
const maxReportedInstances = 500

// reportedInstances are as many as a report may have.
func (a *Agent) reportedInstances() []workload.InstanceStatus {
	all := a.work.Statuses()
	if len(all) > maxReportedInstances {
		a.opts.Logger.Warn("too many instances to report", "instances", len(all), "reported", maxReportedInstances)
		all = all[:maxReportedInstances]
	}
	return all
}

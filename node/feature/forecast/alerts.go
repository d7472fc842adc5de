package forecast

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

const (
	failoverLost      = "FailoverLost"
	volumeUnprotected = "VolumeUnprotected"
	// pause is the least time between two forecasts that no user has asked for. It coalesces bursts of changes.
	pause = 10 * time.Second
)

// watcher maintains the alerts on the leader.
type watcher struct {
	*server
	// checked is the time of the last forecast, and memory is what the earlier ones of this term have shown. Only step
	// accesses them.
	checked time.Time
	memory  memory

	alertsMu sync.Mutex
	// alerts were computed in term.
	alerts []workload.Alert
	term   context.Context
}

func serveAlerts(s *server) {
	w := &watcher{server: s}
	const facts = master.NodesChanged | master.ReportsChanged | master.AppsChanged | master.PlansChanged | master.RecordsChanged
	s.h.Reconcile(w.step, facts)
	s.h.AlertsAfter(workload.TroublePatience, w.list)
}

// list returns the alerts. Until its first forecast, a new leader keeps those of its predecessor.
func (w *watcher) list() []workload.Alert {
	w.alertsMu.Lock()
	defer w.alertsMu.Unlock()
	if w.term != nil && w.term.Err() == nil {
		return w.alerts
	}
	var c loss.Cluster
	w.h.DescribeData(&c)
	var inherited []workload.Alert
	for _, a := range w.h.Cluster.Alerts() {
		if a.Kind == failoverLost {
			a.ID = a.App
			inherited = append(inherited, a)
		}
		for _, disk := range c.Disks {
			if a.Kind == volumeUnprotected && strings.HasSuffix(a.ID, disk.ID) && len(disk.Successors) > 0 {
				a.ID = disk.ID
				inherited = append(inherited, a)
			}
		}
	}
	return inherited
}

func (w *watcher) step(term context.Context, _ records.Writer) (again time.Duration) {
	if w.term != term {
		w.memory = memory{}
	} else if age := w.h.Now().Sub(w.checked); age >= 0 && age < pause {
		return pause - age
	}
	if w.images.incomplete() && len(w.images.missing()) == 0 { // or a service would seem to have been safe once
		w.images.refresh(term)
	}
	c, err := w.facts()
	if err != nil {
		return pause
	}
	w.checked = w.h.Now()
	alerts := w.memory.alerts(c, w.forecastFor(c), w.h.Cluster.Alerts(), w.h.Upgrading())
	changed := !slices.Equal(alerts, w.list())
	w.alertsMu.Lock()
	w.alerts = alerts
	w.term = term
	w.alertsMu.Unlock()
	if changed {
		w.h.Changed()
	}
	return 0
}

// memory holds, by APP/SERVICE, the last revision of its app in which a service could survive the loss of any node, or 0.
// A new revision starts over, because its deploy has warned the user.
type memory map[string]int

// alerts updates m from a forecast, and returns the alerts that are due. active lists those that the cluster has raised.
func (m memory) alerts(c loss.Cluster, f loss.Forecast, active []workload.Alert, upgrading bool) []workload.Alert {
	isActive := func(kind, app string) bool {
		return slices.ContainsFunc(active, func(a workload.Alert) bool { return a.Kind == kind && a.App == app })
	}
	alerts := volumeAlerts(c, f)
	risks := f.ServiceRisks()
	before := maps.Clone(m)
	clear(m)
	for _, t := range c.Targets {
		app := t.Standing()
		for _, service := range app.Services {
			ref := app.Name + "/" + service.Name
			risk := risks[ref]
			revision, known := before[ref]
			inherited := !known && isActive(failoverLost, app.Name)
			if inherited || risk.Survives() && !rollingOut(t) {
				revision = app.Revision
			}
			m[ref] = revision
			// The other causes are the user's choice, or have alerts of their own.
			accidental := slices.Contains([]loss.Cause{loss.NoRoom, loss.NoNode, loss.NoImage}, risk.Cause)
			reported := slices.ContainsFunc(alerts, func(a workload.Alert) bool { return a.App == app.Name })
			keepsQuorum := slices.ContainsFunc(f.Nodes, func(l loss.Loss) bool { return l.Name == risk.Without && l.Quorum })
			if accidental && keepsQuorum && revision == app.Revision && !reported {
				message := workload.Say(ref, " would no longer survive the loss of ", risk.Without, ": ", risk.Why())
				alerts = append(alerts, newAlert(failoverLost, app.Name, app.Name, message, risk.Remedy))
			}
		}
	}
	if upgrading || plannedWork(c) {
		return slices.DeleteFunc(alerts, func(a workload.Alert) bool { return !isActive(a.Kind, a.App) })
	}
	return alerts
}

// volumeAlerts returns an alert for each disk whose services cannot follow it to its current copy. Too few masters are
// the user's choice, or have an alert of their own.
func volumeAlerts(c loss.Cluster, f loss.Forecast) (alerts []workload.Alert) {
	risks := f.DataRisks()
	for _, disk := range c.Disks {
		for _, name := range slices.Sorted(maps.Values(disk.Volumes)) {
			if risk := risks[disk.App+"/"+name]; risk.Fate == loss.Safe && risk.Cause != loss.NoQuorum {
				message := workload.Say("volume ", risk.Ref(), " is unprotected: ", risk.Why())
				alerts = append(alerts, newAlert(volumeUnprotected, disk.ID, disk.App, message, risk.Remedy))
				break
			}
		}
	}
	return alerts
}

func newAlert(kind, id, app string, message workload.Text, remedy loss.Remedy) workload.Alert {
	return workload.Alert{
		ID:           id,
		Kind:         kind,
		App:          app,
		Severity:     workload.SeverityWarning,
		Message:      message.Plain,
		MessageMarks: message.Marks,
		Hint:         remedy.Text,
	}
}

// plannedWork reports whether a node is being drained, or an app is being updated, which may need twice its room.
func plannedWork(c loss.Cluster) bool {
	drained := func(b placement.Board) bool { return b.Node.Status == topology.StatusMaintenance }
	updated := func(t placement.Target) bool { return t.Good != nil && !t.Record.Stopped && rollingOut(t) }
	return slices.ContainsFunc(c.Boards, drained) || slices.ContainsFunc(c.Targets, updated)
}

func rollingOut(t placement.Target) bool {
	state := t.Rollout.State
	return t.Rollout.Revision != t.Record.Revision || state == workload.RolloutUpdating || state == workload.RolloutRollingBack
}

package master

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// outageDelay leaves time to reconnect a cable before a service without a replacement is reported.
	outageDelay = 5 * time.Second
	// A restart loop is loopRestarts restarts, each within loopGap of the previous one.
	loopRestarts = 5
	loopGap      = 10 * time.Minute
)

// outageID returns the alert ID for one service, so that another alert for its app cannot hide it.
func outageID(app, service string) string { return alertID(appDown, app+"."+service) }

// withoutPlannedLosses returns the instances except those that were lost with a node in maintenance, as during a
// reboot. Their alert would be silenced only until the node is resumed, and would then be sent while they start.
// An outage that was reported before the maintenance is not planned.
func withoutPlannedLosses(
	instances []workload.InstanceStatus,
	nodes []topology.Node,
	activeAlerts map[string]workload.Alert,
) []workload.InstanceStatus {
	inMaintenance := map[string]bool{}
	for _, n := range nodes {
		inMaintenance[n.ID] = n.Status == topology.StatusMaintenance
	}
	return slices.DeleteFunc(slices.Clone(instances), func(i workload.InstanceStatus) bool {
		_, reported := activeAlerts[outageID(i.App, i.Service)]
		return i.State == workload.StateLost && inMaintenance[i.Node] && !reported
	})
}

// outages returns a condition for each service that went down with a node. The condition holds until the service is
// ready again.
func outages(
	apps []workload.AppStatus,
	instances []workload.InstanceStatus,
	activeAlerts map[string]workload.Alert,
) (out []condition) {
	for _, app := range apps {
		for _, s := range app.Services {
			before, active := activeAlerts[outageID(app.Name, s.Name)]
			if s.Down == "" {
				if active && lacksReadyInstance(app, s) { // for example, a deploy is starting it again
					out = append(out, condition{Alert: before})
				}
				continue
			}
			c := condition{Alert: workload.Alert{
				ID:           outageID(app.Name, s.Name),
				Kind:         appDown,
				App:          app.Name,
				Severity:     workload.SeverityError,
				Message:      s.Down,
				MessageMarks: s.DownMarks,
				Hint:         showHint(app.Name),
			}, delay: outageDelay}
			failing := false
			pending := false
			for _, i := range instances {
				switch {
				case i.App != app.Name || i.Service != s.Name:
				case i.State == workload.StateLost:
					c.Node = i.Node
					c.Hint = "check the power, cable and Wi-Fi of " + i.NodeName + "; " + showHint(app.Name)
				case i.Node != "":
					c.delay = workload.TroublePatience // a replacement is starting
					failing = failing || i.Failures > 0
					pending = pending || i.State == workload.StatePending
				default: // no node can run it
					pending = true
				}
			}
			if active && c.Node == "" && !failing && !pending { // keep the original cause for the resolved notification
				c.Alert = before
			}
			if active || c.Node != "" && !failing { // a crashing replacement is covered by the app's alert
				out = append(out, c)
			}
		}
	}
	return out
}

// lacksReadyInstance reports whether a service should run, but has no ready instance. That raises no alert by itself,
// because every start passes through this state, but it keeps an active one from being resolved.
func lacksReadyInstance(app workload.AppStatus, s workload.ServiceStatus) bool {
	return app.State != workload.AppStopped && s.Wanted > 0 && s.Good == 0
}

func showHint(app string) string { return "run `piccolo app show " + app + "` for details" }

// restartHistory finds instances that keep restarting although each run is long enough to reset
// their Failures. It is keyed by node and instance.
type restartHistory map[[2]string]restartStreak

type restartStreak struct {
	// restarts is the instance's counter when it was last seen.
	restarts, count int
	last            time.Time
}

// observe returns the updated history, one alert for each app in a restart loop, and the time until a loop can end (0
// for none).
func (h restartHistory) observe(
	instances []workload.InstanceStatus,
	activeAlerts map[string]workload.Alert,
	now time.Time,
) (_ restartHistory, loops map[string]workload.Alert, next time.Duration) {
	after := restartHistory{}
	loops = map[string]workload.Alert{}
	for _, i := range instances {
		if i.State == workload.StateLost || i.State == workload.StateStopped || i.Node == "" {
			continue
		}
		alert := workload.Alert{
			ID:       alertID(appDown, i.App),
			Kind:     appDown,
			App:      i.App,
			Severity: workload.SeverityError,
			Message:  i.App + "/" + i.Service + " keeps restarting on " + i.NodeName,
			Hint:     "run `piccolo logs " + i.App + "/" + i.Service + "` to see its output",
		}
		if i.ReasonCode == workload.ReasonOutOfMemory { // the kernel leaves nothing in its output
			alert.Message += ": it runs out of memory"
			alert.Hint = i.MemoryHint()
		}
		key := [2]string{i.Node, i.ID}
		s, known := h[key]
		if now.Sub(s.last) >= loopGap {
			s.count = 0
		}
		switch {
		case h == nil && i.Restarts >= loopRestarts && activeAlerts[alert.ID].Message == alert.Message:
			// The previous leader counted them.
			s.count = loopRestarts
			s.last = now
		// Consecutive failures have their own alert, which clears when they stop.
		case known && i.Restarts > s.restarts && i.Failures <= 1:
			s.count++
			s.last = now
		}
		s.restarts = i.Restarts
		after[key] = s
		if s.count >= loopRestarts {
			loops[i.App] = alert
			next = loop.Earlier(next, s.last.Add(loopGap).Sub(now))
		}
	}
	return after, loops, next
}

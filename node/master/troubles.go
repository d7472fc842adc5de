package master

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/upgrades"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	nodeLost      = workload.AlertNodeLost
	appDown       = workload.AlertAppDown
	updateFailed  = "UpdateFailed"
	masterMissing = "MasterMissing"
	backupOld     = "BackupOld"
	// certificateEnding: one that somebody has put into a secret, and that nobody renews.
	certificateEnding = "CertificateEnding"
	// noCertificate: the ACME directory does not sign one for a host.
	noCertificate = "CertificateRefused"
	// troublePause lies between two looks, so that a burst of reports is one.
	troublePause = time.Second
	// troubleEvery is when to look at the latest: certificates and backups grow old without an event.
	troubleEvery      = time.Hour
	certificateNotice = 14 * 24 * time.Hour
	// backupAge is when a backup is old, and backupPatience how long subs have to fetch a newer one then.
	backupAge, backupPatience = 48 * time.Hour, 3 * time.Hour
)

// troubleKinds are the alerts that updateTroubleAlerts clears once they are no longer due.
var troubleKinds = []string{nodeLost, appDown, updateFailed, masterMissing, backupOld, certificateEnding, noCertificate, upgrades.AlertKind}

// watchTrouble keeps one alert for each thing that is wrong with the cluster, as long as that is so.
func (o *leaderTerm) watchTrouble(ctx context.Context) error {
	for loop.Wait(ctx, o.m.trouble, o.updateTroubleAlerts(ctx)) && wake.Sleep(ctx, troublePause) {
	}
	return nil
}

// updateTroubleAlerts raises and clears, and returns when to look again though nothing changes.
func (o *leaderTerm) updateTroubleAlerts(ctx context.Context) time.Duration {
	m, standing := o.m, map[string]workload.Alert{}
	for _, r := range m.alerts.All() {
		if slices.Contains(troubleKinds, r.Value.Kind) {
			standing[r.Key] = r.Value
		}
	}
	apps, instances := m.apps.Overview()
	restarts, loops, quiet := o.restarts.observe(instances, standing, time.Now())
	o.restarts = restarts
	due, next := troubles(m.nodes.Values(), apps, instances, loops, standing, m.opts.Now())
	lasting, soon := o.lasting(append(m.conditions(m.opts.Now()), outages(apps, instances, standing)...), standing, time.Now())
	due = slices.Concat(due, lasting, failedUpdates(apps), m.upgrades.Alerts())
	next = loop.Earlier(loop.Earlier(troubleEvery, quiet), loop.Earlier(next, soon))
	for host, why := range m.apps.Uncertified() {
		due = append(due, workload.Alert{
			ID: alertID(noCertificate, host), Kind: noCertificate, Severity: workload.SeverityWarning, Message: "browsers do not trust " + host + ": " + why,
			Hint: "have the name lead to the cluster, and your router pass port 80 on to a board: it is tried again each hour",
		})
	}
	done := true
	for _, a := range due {
		delete(standing, a.ID)
		done = m.raise(ctx, a) && done
	}
	for id := range standing {
		done = m.clear(ctx, id) && done
	}
	if !done {
		next = loop.Earlier(next, alertAgain)
	}
	return next
}

// alertAgain is the pause before another attempt at an alert that could not be written.
const alertAgain = 10 * time.Second

// troubles are the alerts that are due, and how long it takes until another one can be,
// 0 for none. loops are the alerts of restart loops by app. standing are those that there are: they keep their words.
func troubles(nodes []topology.Node, apps []workload.AppStatus, instances []workload.InstanceStatus, loops, standing map[string]workload.Alert, now time.Time) (due []workload.Alert, next time.Duration) {
	soon := func(since time.Time) {
		next = loop.Earlier(next, since.Add(workload.TroublePatience).Sub(now))
	}
	lost := false
	for _, n := range nodes {
		if !n.Lost() || n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		lost = true
		if now.Sub(n.LostAt()) <= workload.TroublePatience {
			soon(n.LostAt())
			continue
		}
		due = append(due, workload.Alert{
			ID: alertID(nodeLost, n.ID), Kind: nodeLost, Node: n.ID, Severity: workload.SeverityError, Message: n.Name + " is lost: no master reaches it",
			Hint: "check its power, cable and Wi-Fi; `systemctl status piccolo` on it",
		})
	}
	outage := map[string]string{}
	for _, a := range apps {
		for _, s := range a.Services {
			outage[outageID(a.Name, s.Name)] = s.Down
		}
	}
	down := map[string]workload.Alert{}
	maps.Copy(down, loops)
	for _, i := range workload.Unwell(instances, now) {
		// What fits nowhere while a node is lost waits for that, and is told with it.
		_, stands := standing[alertID(appDown, i.App)]
		_, reported := standing[outageID(i.App, i.Service)]
		if _, known := down[i.App]; known || reported || lost && i.Node == "" && !stands {
			continue
		}
		down[i.App] = workload.Alert{
			ID: alertID(appDown, i.App), Kind: appDown, App: i.App, Severity: workload.SeverityError,
			Message: cmp.Or(outage[outageID(i.App, i.Service)], "app "+i.App+" does not run as it should: "+strings.TrimPrefix(i.SlotName(), i.App+"/")+" is "+string(i.State)),
			Hint:    showHint(i.App),
		}
	}
	for _, i := range instances {
		id := alertID(appDown, i.App)
		a, stands := standing[id]
		switch {
		case stands && (i.Failures > 0 && i.State != workload.StateStopped || down[i.App].ID != ""): // one that starts again and again is not well in between
			down[i.App] = a
		case slices.Contains([]workload.InstanceState{workload.StateBackOff, workload.StateFailed, workload.StateUnhealthy}, i.State):
			soon(i.Since)
		}
	}
	for _, a := range down {
		due = append(due, a)
	}
	return due, next
}

// failedUpdates are the alerts of apps that do not run the revision that is wanted.
func failedUpdates(apps []workload.AppStatus) (due []workload.Alert) {
	for _, a := range apps {
		if what := map[workload.AppState]string{workload.AppRolledBack: "was rolled back", workload.AppPaused: "is paused"}[a.State]; what != "" {
			due = append(due, workload.Alert{
				ID: alertID(updateFailed, a.Name), Kind: updateFailed, App: a.Name, Severity: workload.SeverityWarning,
				Message: fmt.Sprintf("the update of app %s to revision %d %s", a.Name, a.Revision, what), Hint: showHint(a.Name),
			})
		}
	}
	return due
}

// condition is an alert that is due once its cause has lasted for a time.
type condition struct {
	workload.Alert
	patience time.Duration
}

// conditions are those that hold now.
func (m *Master) conditions(now time.Time) []condition {
	config, _ := m.config()
	out := missingMasters(m.nodes.Masters(), config)
	if newest := m.snapshot.Load(); len(m.backupHolders()) > 0 && m.recovery.Has(recoveryKey) {
		out = append(out, oldBackups(m.Held(), newest, now)...)
	}
	for host, until := range m.apps.Expiries() {
		if until.Sub(now) < certificateNotice {
			out = append(out, condition{Alert: workload.Alert{
				ID: alertID(certificateEnding, host), Kind: certificateEnding, Severity: workload.SeverityWarning,
				Message: "the certificate of " + host + " ends on " + until.UTC().Format(time.DateOnly), Hint: "put a new one into its secret: `piccolo secret create`",
			}})
		}
	}
	return out
}

// missingMasters holds while fewer masters are there than the cluster has, or is to keep.
func missingMasters(masters []topology.Node, config topology.Config) []condition {
	masters = slices.DeleteFunc(masters, func(n topology.Node) bool {
		return n.Status == topology.StatusPending || n.Status == topology.StatusTerminating
	})
	wanted := max(len(masters), config.Masters)
	there := len(slices.DeleteFunc(masters, topology.Node.Lost))
	if there >= wanted {
		return nil
	}
	return []condition{{workload.Alert{
		ID: masterMissing, Kind: masterMissing, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("the cluster has %d of its %d masters", there, wanted), Hint: "`piccolo status` says what a further loss would cost, and what to do",
	}, workload.TroublePatience}}
}

// oldBackups holds while no sub has a backup of the newest snapshot, nor one of the last two days. A cluster in which
// nothing changes needs no new one.
func oldBackups(held []workload.HeldBackup, newest *Snapshot, now time.Time) []condition {
	if slices.ContainsFunc(held, func(h workload.HeldBackup) bool {
		return now.Sub(h.Time) < backupAge || newest != nil && h.Revision >= newest.Revision
	}) {
		return nil
	}
	return []condition{{workload.Alert{
		ID: backupOld, Kind: backupOld, Severity: workload.SeverityWarning,
		Message: "no sub holds a backup of the last two days", Hint: "`piccolo backup ls` shows what there is; `piccolo backup save` makes one now",
	}, backupPatience}}
}

// lasting are the alerts of the conditions that have lasted for long enough, or stand already, and how long it takes
// until another one has; 0 for none.
func (o *leaderTerm) lasting(conditions []condition, standing map[string]workload.Alert, now time.Time) (due []workload.Alert, next time.Duration) {
	seen := map[string]time.Time{}
	for _, c := range conditions {
		seen[c.ID] = cmp.Or(o.seen[c.ID], now)
		if left := c.patience - now.Sub(seen[c.ID]); left > 0 && standing[c.ID].ID == "" {
			next = loop.Earlier(next, left)
		} else {
			due = append(due, c.Alert)
		}
	}
	o.seen = seen
	return due, next
}

package master

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/topology"
)

const (
	nodeLost      = workload.AlertNodeLost
	appDown       = workload.AlertAppDown
	updateFailed  = workload.AlertUpdateFailed
	masterMissing = workload.AlertMasterMissing
	backupOld     = "BackupOld"
	outdatedFile  = "OutdatedFile"
	addressDown   = "AddressDown"
	// restrictionLost is raised when an automatic rollback has removed an access restriction.
	restrictionLost = "RestrictionLost"
	// loginMissing is raised when a website is closed because its login service has been removed or stopped.
	loginMissing = "LoginMissing"
	// certificateEnding is raised when a certificate supplied in a secret is about to expire. Such certificates are not
	// renewed automatically.
	certificateEnding = "CertificateEnding"
	// noCertificate is raised when the ACME server does not issue a certificate for a host.
	noCertificate = "CertificateRefused"
	// troublePause is the minimum time between checks. It coalesces bursts of reports.
	troublePause = time.Second
	// troubleEvery is the maximum time between checks. Certificates and backups age without an event.
	troubleEvery      = time.Hour
	certificateNotice = 14 * 24 * time.Hour
	// backupAge is the age at which a backup is old. backupTimeout is the time that subs then get to fetch a newer
	// one.
	backupAge, backupTimeout = 48 * time.Hour, 3 * time.Hour
)

// troubleKinds lists the alert kinds that updateTroubleAlerts clears when their cause is gone.
var troubleKinds = []string{
	nodeLost, appDown, updateFailed, masterMissing, backupOld, outdatedFile, certificateEnding, noCertificate,
	addressDown, restrictionLost, loginMissing,
}

// watchTrouble maintains one alert for each current problem in the cluster.
func (o *leaderTerm) watchTrouble(ctx context.Context) error {
	for loop.Wait(ctx, o.m.trouble, o.updateTroubleAlerts(ctx)) && wake.Sleep(ctx, troublePause) {
	}
	return nil
}

// updateTroubleAlerts raises and clears alerts, and returns the delay until the next check.
func (o *leaderTerm) updateTroubleAlerts(ctx context.Context) time.Duration {
	m := o.m
	if m.suspended() {
		o.seen = nil // the delays begin when the suspension ends, which wakes this loop
		return 0
	}
	activeAlerts := map[string]workload.Alert{}
	for _, r := range m.alerts.All() {
		if slices.Contains(troubleKinds, r.Value.Kind) || m.isFeatureAlert(r.Value) {
			activeAlerts[r.Key] = r.Value
		}
	}
	apps, instances := m.apps.Overview()
	restarts, loops, quiet := o.restarts.observe(instances, activeAlerts, time.Now())
	o.restarts = restarts
	nodes := m.nodes.Values()
	instances = withoutPlannedLosses(instances, nodes, activeAlerts)
	conditions, next := troubles(nodes, apps, instances, loops, activeAlerts, m.opts.Now())
	conditions = slices.Concat(conditions, m.conditions(m.opts.Now()), outages(apps, instances, activeAlerts))
	due, soon := o.dueAlerts(conditions, activeAlerts, time.Now())
	due = append(due, failedUpdates(apps)...)
	next = loop.Earlier(loop.Earlier(troubleEvery, quiet), loop.Earlier(next, soon))
	for host, why := range m.apps.Certs.Uncertified() {
		hint := "point the hostname at the cluster and forward port 80 on your router to a node, or set acme_dns"
		if config, _ := m.config(); config.ACMEDNS.ZoneOf(host) != "" {
			hint = "check acme_dns in `piccolo topology show`, and secret " + config.ACMEDNS.Secret
		}
		due = append(due, workload.Alert{
			ID:       alertID(noCertificate, host),
			Kind:     noCertificate,
			Severity: workload.SeverityWarning,
			Message:  "browsers do not trust " + host + ": " + why,
			Hint:     hint + "; the request is retried automatically, and when you deploy the app again",
		})
	}
	done := o.forgetOldKeys(ctx)
	for _, a := range due {
		if a.Kind == nodeLost && m.oldKeys.Has(a.Node) {
			a = m.oldKeysAlert(a)
		}
		delete(activeAlerts, a.ID)
		done = m.raise(ctx, a) && done
	}
	for id := range activeAlerts {
		done = m.clear(ctx, id) && done
	}
	if !done {
		next = loop.Earlier(next, alertAgain)
	}
	return next
}

// alertAgain is the delay before a failed alert write is retried.
const alertAgain = 10 * time.Second

// troubles returns the conditions of lost nodes and failing apps, and the time until another may hold (0 for none).
// loops holds the restart loop alerts by app. The messages of activeAlerts are preserved.
func troubles(
	nodes []topology.Node,
	apps []workload.AppStatus,
	instances []workload.InstanceStatus,
	loops, activeAlerts map[string]workload.Alert,
	now time.Time,
) (out []condition, next time.Duration) {
	soon := func(since time.Time) {
		next = loop.Earlier(next, since.Add(workload.TroublePatience).Sub(now))
	}
	lost := false
	for _, n := range nodes {
		if !n.Lost() || n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		lost = true
		// The time of the loss is in the future if the masters have since booted with clocks that are behind.
		if now.Sub(n.LostAt()).Abs() <= workload.TroublePatience {
			soon(n.LostAt())
			continue
		}
		out = append(out, condition{Alert: workload.LostNodeAlert(n)})
	}
	outage := map[string]workload.ServiceStatus{}
	for _, a := range apps {
		for _, s := range a.Services {
			outage[outageID(a.Name, s.Name)] = s
		}
	}
	down := map[string]condition{}
	for app, alert := range loops {
		down[app] = condition{Alert: alert}
	}
	for _, i := range workload.Unwell(instances, now) {
		// Unwell cannot know how long an instance has had no node, and every move of a volume passes through that state.
		var delay time.Duration
		if i.Node == "" {
			delay = workload.TroublePatience
		}
		other, found := down[i.App]
		alreadyDown := found && other.delay <= delay
		_, appAlertActive := activeAlerts[alertID(appDown, i.App)]
		_, outageReported := activeAlerts[outageID(i.App, i.Service)]
		// An instance that cannot be placed while a node is lost is covered by that node's alert.
		coveredByNodeAlert := lost && i.Node == "" && !appAlertActive
		if alreadyDown || outageReported || coveredByNodeAlert {
			continue
		}
		s := outage[outageID(i.App, i.Service)]
		slot := strings.TrimPrefix(i.SlotName(), i.App+"/")
		alert := workload.Alert{
			ID:           alertID(appDown, i.App),
			Kind:         appDown,
			App:          i.App,
			Severity:     workload.SeverityError,
			Message:      cmp.Or(s.Down, "app "+i.App+" is not healthy: "+slot+" is "+string(i.State)),
			MessageMarks: s.DownMarks,
			Hint:         showHint(i.App),
		}
		if i.ReasonCode == workload.ReasonOutOfMemory {
			alert.Hint = i.MemoryHint()
			if s.Down == "" {
				alert.Message += ": it runs out of memory"
			}
		}
		down[i.App] = condition{Alert: alert, delay: delay}
	}
	for _, i := range instances {
		id := alertID(appDown, i.App)
		a, active := activeAlerts[id]
		// An instance that keeps crashing does not count as healthy between crashes.
		crashing := i.Failures > 0 && i.State != workload.StateStopped
		switch {
		case active && (crashing || down[i.App].ID != ""):
			down[i.App] = condition{Alert: a}
		case i.State == workload.StateBackOff, i.State == workload.StateFailed, i.State == workload.StateUnhealthy:
			soon(i.Since)
		}
	}
	for _, app := range apps {
		alert, active := activeAlerts[alertID(appDown, app.Name)]
		unready := func(s workload.ServiceStatus) bool { return lacksReadyInstance(app, s) }
		if active && slices.ContainsFunc(app.Services, unready) {
			down[app.Name] = condition{Alert: alert}
		}
	}
	for _, c := range down {
		out = append(out, c)
	}
	return out, next
}

// failedUpdates returns an alert for each app whose update was rolled back or paused, and another if the rollback
// removed a restriction.
func failedUpdates(apps []workload.AppStatus) (due []workload.Alert) {
	for _, a := range apps {
		if len(a.LostRestrictions) > 0 && a.State != workload.AppStopped {
			due = append(due, workload.Alert{
				ID:       alertID(restrictionLost, a.Name),
				Kind:     restrictionLost,
				App:      a.Name,
				Severity: workload.SeverityError,
				Message:  fmt.Sprintf("app %s was rolled back, so %s", a.Name, strings.Join(a.LostRestrictions, "; ")),
				Hint:     "deploy a working revision with the restriction, or run `piccolo app stop " + a.Name + "`",
			})
		}
		failures := map[workload.AppState]string{
			workload.AppRolledBack: "was rolled back",
			workload.AppPaused:     "is paused",
		}
		if what := failures[a.State]; what != "" {
			message := fmt.Sprintf("the update of app %s to revision %d %s", a.Name, a.Revision, what)
			if a.RestartFailed() {
				message = "the restart of app " + a.Name + " failed"
			}
			due = append(due, workload.Alert{
				ID: alertID(updateFailed, a.Name), Kind: updateFailed, App: a.Name, Severity: workload.SeverityWarning,
				Message: message, Hint: showHint(a.Name),
			})
		}
	}
	return due
}

// condition is an alert that is raised once its cause has lasted for a minimum time.
type condition struct {
	workload.Alert
	delay time.Duration
}

// conditions returns the conditions that currently hold.
func (m *Master) conditions(now time.Time) []condition {
	config, _ := m.config()
	out := slices.Concat(
		missingMasters(m.nodes.Masters(), config),
		unheldAddresses(m.apps.Addresses.Addresses()),
		m.featureConditions(),
	)
	newest := m.snapshot.Load()
	if len(m.backupHolders()) > 0 && m.recovery.Has(recoveryKey) {
		out = append(out, oldBackups(m.Held(), newest, now)...)
	}
	for app, files := range m.apps.OutdatedFiles() {
		out = append(out, condition{Alert: workload.Alert{
			ID: alertID(outdatedFile, app), Kind: outdatedFile, App: app, Severity: workload.SeverityWarning,
			Message: "app " + app + " uses the replaced content of " + strings.Join(files, ", "),
			Hint: "its next deploy uses the current content; " +
				"store the right one with `piccolo secret create` or `piccolo config create`",
		}, delay: workload.TroublePatience})
	}
	for _, w := range m.apps.ClosedWebsites() {
		out = append(out, condition{Alert: workload.Alert{
			ID: alertID(loginMissing, w.App+"-"+w.Service), Kind: loginMissing, App: w.App,
			Severity: workload.SeverityError,
			Message:  "website " + w.Address + " is closed, because its login service is removed or stopped",
			Hint:     "deploy or start the service in its forward_auth, or run `piccolo app stop " + w.App + "`",
		}, delay: workload.TroublePatience})
	}
	for host, until := range m.apps.Expiries() {
		if until.Sub(now) < certificateNotice {
			out = append(out, condition{Alert: workload.Alert{
				ID:       alertID(certificateEnding, host),
				Kind:     certificateEnding,
				Severity: workload.SeverityWarning,
				Message:  "the certificate for " + host + " expires on " + until.UTC().Format(time.DateOnly),
				Hint:     "store a new certificate in its secret with `piccolo secret create`",
			}})
		}
	}
	return out
}

// missingMasters returns a condition if fewer masters are reachable than the cluster has or is configured to keep.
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
		ID:       masterMissing,
		Kind:     masterMissing,
		Severity: workload.SeverityWarning,
		Message:  fmt.Sprintf("the cluster has %d of its %d masters", there, wanted),
		Hint:     "run `piccolo status` to see the effect of another failure and what to do",
	}, workload.TroublePatience}}
}

// unheldAddresses returns a condition for each floating address that no node holds.
func unheldAddresses(addresses []workload.ClusterAddress) (out []condition) {
	for _, a := range addresses {
		if a.Holder != "" {
			continue
		}
		address := a.Address.String()
		why := ""
		hint := "check that no other machine uses it, and that its nodes are connected: " + strings.Join(a.Nodes, ", ")
		if len(a.Nodes) == 0 {
			why = ": no node is in its subnet"
			hint = "if the subnet has changed, " +
				"run `piccolo address rm " + address + "` and add an address of the new one"
		}
		out = append(out, condition{Alert: workload.Alert{
			ID:       alertID(addressDown, address),
			Kind:     addressDown,
			Severity: workload.SeverityError,
			Message:  "no node holds the floating address " + address + why,
			Hint:     hint,
		}, delay: workload.TroublePatience})
	}
	return out
}

// oldBackups returns a condition if no sub holds a backup of the newest snapshot or from the last two days. An
// unchanged cluster needs no new backup.
func oldBackups(held []backuprecord.HeldBackup, newest *Snapshot, now time.Time) []condition {
	if slices.ContainsFunc(held, func(h backuprecord.HeldBackup) bool {
		return now.Sub(h.Time) < backupAge || newest != nil && h.Revision >= newest.Revision
	}) {
		return nil
	}
	return []condition{{workload.Alert{
		ID:       backupOld,
		Kind:     backupOld,
		Severity: workload.SeverityWarning,
		Message:  "no sub holds a backup from the last two days",
		Hint:     "run `piccolo backup ls` to list the backups, or `piccolo backup save` to create one",
	}, backupTimeout}}
}

// dueAlerts returns the alerts of the conditions that have lasted long enough or are already active, and the time until
// the next one is due (0 for none).
func (o *leaderTerm) dueAlerts(
	conditions []condition,
	activeAlerts map[string]workload.Alert,
	now time.Time,
) (due []workload.Alert, next time.Duration) {
	seen := map[string]time.Time{}
	for _, c := range conditions {
		seen[c.ID] = cmp.Or(o.seen[c.ID], now)
		if left := c.delay - now.Sub(seen[c.ID]); left > 0 && activeAlerts[c.ID].ID == "" {
			next = loop.Earlier(next, left)
		} else {
			due = append(due, c.Alert)
		}
	}
	o.seen = seen
	return due, next
}

package life

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/topology"
)

// read returns a master's answer for a path of the API. It waits while there is none.
func read[T any](w *world, path string) (answer T) {
	require(greenIsTrue, poll(w.ctx, settleLimit, "the API answers "+path, func() error { return w.site.Read("/api/v1/"+path, &answer) }))
	return answer
}

func (w *world) readTerm() uint64 {
	w.term.Store(read[api.Status](w, "status").Self.Term)
	return w.term.Load()
}

// volume is an entry of `piccolo volume ls`.
type volume struct {
	Name, App, Volume, Path string
	Target                  string
	NodeName                string `json:"node_name"`
	Old, Unsaved            bool
	Replaced                []string
	Disk                    *struct{ State, Problem, Cause string }
}

// ref returns the entry's name on the command line.
func (v volume) ref() string {
	if v.App != "" {
		return v.App + "/" + v.Volume
	}
	return cmp.Or(v.Name, v.Path)
}

func (a *app) detail() api.AppDetail { return read[api.AppDetail](a.world, "apps/"+a.name) }

func (a *app) volumes() []volume { return read[[]volume](a.world, "volumes/copies?app="+a.name) }

func (a *app) ask(port int, query any) (string, error) {
	return a.site.Ask(a.name, port, fmt.Sprint(query))
}

// serviceLimit is how long a service may take to answer.
func (a *app) serviceLimit() time.Duration {
	if a.calm != nil {
		return settleLimit
	}
	return answerLimit
}

// answer is like ask for a service that Piccolo reports as running.
func (a *app) answer(port int, query string) (answer string) {
	require(greenIsTrue, poll(a.ctx, a.serviceLimit(), "the running service answers", func() (err error) {
		answer, err = a.ask(port, query)
		return err
	}))
	return answer
}

func (a *app) addRow() (int, error) {
	return a.commit(func(row int) error { _, err := a.ask(a.Port, row); return err })
}

// mustAddRow returns the number of a new, acknowledged row.
func (a *app) mustAddRow(promise string) (row int) {
	require(promise, poll(a.ctx, a.serviceLimit(), "the database commits", func() (err error) { row, err = a.addRow(); return err }))
	return row
}

// isRunning checks a command's claim that the database runs now.
func (a *app) isRunning() {
	d := a.detail()
	noneRuns := func(s workload.ServiceStatus) bool { return s.Name == "db" && s.Runs == 0 }
	if !hasData(a) || a.disturbed.Load() || !slices.ContainsFunc(d.Services, noneRuns) {
		return
	}
	// A daemon restarts to change its role, and does not report meanwhile. So the database itself must answer, at once.
	unreported := func(in workload.InstanceStatus) bool {
		return in.Service == "db" && in.Why().Code == workload.ReasonDaemonStopped
	}
	if !a.rolesChange.Load() || !slices.ContainsFunc(d.Instances, unreported) {
		fail(greenIsTrue, "the command succeeded, but the database does not run: %s %s", d.State, d.Reason)
	}
	if _, err := a.ask(a.Port, "version"); err != nil {
		fail(greenIsTrue, "the database does not answer while its node changes its role: %v", err)
	}
}

// atRest waits until a revision after the given one has succeeded or was rolled back, and all instances are ready.
func (a *app) atRest(after int) api.AppDetail { return a.appAtRest(a.name, after) }

// appAtRest is atRest for the app of that name.
func (w *world) appAtRest(name string, after int) (d api.AppDetail) {
	require(operationEnd, poll(w.ctx, settleLimit, "the app is at rest", func() error {
		d = read[api.AppDetail](w, "apps/"+name)
		if d.Revision <= after || d.State != workload.AppRunning && d.State != workload.AppRolledBack {
			return fmt.Errorf("revision %d is %s: %s", d.Revision, d.State, d.Reason)
		}
		seen := map[string]bool{}
		for _, in := range d.Instances {
			if in.State != workload.StateHealthy && in.Service != "job" {
				return fmt.Errorf("%s is %s: %s", in.ID, in.State, in.Reason)
			}
			if seen[in.ID] { // a returned node's instance and its replacement overlap for a few seconds
				return fmt.Errorf("%s runs on two nodes", in.ID)
			}
			seen[in.ID] = true
		}
		return nil
	}))
	return d
}

// check compares the app with the user's expectations.
func (a *app) check() {
	d := a.atRest(0)
	a.mustAddRow(greenIsTrue)
	rows := a.acknowledged()
	if lost := missing(rows, a.answer(a.Port, "rows")); len(lost) > 0 {
		fail(dataStays, "%d of %d acknowledged rows are lost, from row %d to %d", len(lost), len(rows), lost[0], lost[len(lost)-1])
	}
	require(asExpected, poll(a.ctx, a.serviceLimit(), "the app runs what the user expects", func() error {
		if d = a.atRest(0); d.Running == 0 { // the leader records it after the instances' reports
			return errors.New("no revision is recorded as running")
		}
		web, replicas := a.answer(80, "version"), a.want.replicas
		if a.want.web == "" {
			a.want.web, _, _ = strings.Cut(web, " ")
		}
		for _, s := range d.Services {
			if s.Name == "web" && !a.Autoscale {
				replicas = s.Good
			}
		}
		got := fmt.Sprintf("%s and %d of %s", a.answer(a.Port, "version"), replicas, web)
		want := fmt.Sprintf("%s %s %s and %d of %s web %[3]s", a.want.Tag, a.want.Config, a.want.secret, a.want.replicas, a.want.web)
		if got != want {
			return fmt.Errorf("it runs %s, want %s", got, want)
		}
		return nil
	}))
	require(operationEnd, poll(a.ctx, settleLimit, "the volume has the protection that the file asks for", func() error {
		state := "plain"
		for _, v := range a.volumes() {
			if v.Disk != nil && v.Volume == "data" {
				state = strings.TrimSpace(v.Disk.State + " " + v.Disk.Problem)
				if a.masterCount < masters && v.Disk.Cause == string(loss.NoQuorum) { // all that a copy can do here
					state = "protected"
				}
			}
		}
		if a.want.Copies && state != "protected" || !a.want.Copies && state != "plain" {
			return errors.New("it is " + state)
		}
		return nil
	}))
	if n := len(a.history); n == 0 || a.history[n-1].number != d.Running {
		a.history = append(a.history, revision{d.Running, a.want})
	}
}

// rolledBack waits for the rollback of a revision after the given one, which must raise an alert.
func (a *app) rolledBack(after int) {
	if d := a.atRest(after); d.State != workload.AppRolledBack {
		fail(greenIsTrue, "revision %d cannot work, but is %s", d.Revision, d.State)
	}
	require(greenIsTrue, poll(a.ctx, answerLimit, "the failed update has an alert", func() error {
		if !slices.ContainsFunc(read[[]workload.Alert](a.world, "alerts"), func(al workload.Alert) bool { return al.App == a.name }) {
			return errors.New("it has none")
		}
		return nil
	}))
	a.check()
}

// keepsRunning checks that do does not restart the database.
func (a *app) keepsRunning(do func()) {
	a.check()
	before := a.answer(a.Port, "start")
	do()
	a.check()
	if a.answer(a.Port, "start") != before && a.calm == nil {
		fail(prepareFirst, "the database was restarted for an update that could not begin")
	}
}

// falseAlerts returns the alerts that nothing the users did explains.
func (w *world) falseAlerts() []workload.Alert {
	return w.withoutExcused(read[[]workload.Alert](w, "alerts"))
}

// withoutExcused removes the alerts that the users' own operations or this machine explain.
func (w *world) withoutExcused(alerts []workload.Alert) []workload.Alert {
	return slices.DeleteFunc(alerts, func(al workload.Alert) bool {
		if found, ok := w.byName.Load(al.App); ok {
			a := found.(*app)
			ofUpdate := slices.Contains([]string{"UpdateFailed", "UpdateAvailable", "OutdatedFile"}, al.Kind) ||
				al.Kind == "RuleFailed" && !strings.Contains(al.ID, a.name+":job")
			ofLeftRows := a.leftRows.Load() && isAboutUnsavedWrites(al)
			return a.retired.Load() || a.mayAlert.Load() && ofUpdate || ofLeftRows
		}
		// The boards share this machine's load and kernel.
		return al.Severity == workload.SeverityInfo || al.Kind == "DegradedLink" || strings.HasPrefix(al.Kind, "Readiness/") && !strings.Contains(al.Kind, "disk")
	})
}

// nodesReady waits until every node is Ready and the masters vote.
func (w *world) nodesReady() {
	require(operationEnd, poll(w.ctx, settleLimit, "all nodes are Ready", func() error {
		voters := 0
		for _, n := range read[[]topology.Node](w, "nodes") {
			if n.Seat == topology.SeatVoter && n.Role == topology.RoleMaster { // a demoted master still votes for a moment
				voters++
			}
			if n.Status != topology.StatusReady {
				return fmt.Errorf("%s is %s", n.Name, n.Status)
			}
		}
		standbys := 1 - w.masterCount%2
		if voters != w.masterCount-standbys {
			return fmt.Errorf("%d masters vote", voters)
		}
		return nil
	}))
}

// endExcuses stops excusing an app's alerts once it has none. A running app must not keep the alert of a failed update.
func (a *app) endExcuses() {
	require(greenIsTrue, poll(a.ctx, answerLimit, "the app's resolved alerts end", func() error {
		outdated, failed := a.want.secret != a.secret, a.detail().State != workload.AppRunning
		excused := outdated || failed
		for _, al := range read[[]workload.Alert](a.world, "alerts") {
			updateResolved := al.Kind == "UpdateFailed" && !failed
			fileResolved := al.Kind == "OutdatedFile" && !outdated
			if al.App == a.name && (updateResolved || fileResolved) {
				return errors.New(al.Message)
			}
			excused = excused || al.App == a.name
		}
		a.mayAlert.CompareAndSwap(true, excused)
		return nil
	}))
}

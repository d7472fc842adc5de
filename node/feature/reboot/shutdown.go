package reboot

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// shutdownName identifies the record, and the feature's part of plans and reports.
	shutdownName   = "shutdown"
	shutdownFormat = 6

	defaultDeadline = 5 * time.Minute
	minDeadline     = 30 * time.Second
	maxDeadline     = time.Hour
)

// ShutdownRequest asks to power off the cluster.
type ShutdownRequest struct {
	// All must be true.
	All bool `json:"all"`
	// Deadline is the time after which every node powers off, whatever it still runs: 30s to 1h. The default is 5m.
	Deadline topology.Duration `json:"deadline,omitempty"`
}

// StartShutdown stops all services and powers off all nodes. It leaves out the nodes that do not respond. If the
// cluster is already shutting down, it can only shorten the deadline.
var StartShutdown = op.Op[ShutdownRequest, Shutdown]{
	ID: "startShutdown", Route: "POST /api/v1/shutdowns", Summary: "power off all nodes", Needs: auth.NodesWrite,
	Audit: func(ShutdownRequest) (string, string) { return "shut down", "all nodes" },
	Check: func(q ShutdownRequest) error {
		if !q.All {
			return api.Invalidf("only the whole cluster can be shut down").
				WithHint("run `piccolo node shutdown --all`")
		}
		if d := time.Duration(q.Deadline); d != 0 && (d < minDeadline || d > maxDeadline) {
			return api.Invalidf("invalid deadline %s: it must be between 30s and 1h", d)
		}
		return nil
	},
}

// GetShutdown returns the latest shutdown, which may have ended.
var GetShutdown = op.Op[op.None, Shutdown]{
	ID: "getShutdown", Route: "GET /api/v1/shutdowns", Summary: "show the latest shutdown of the cluster",
	Needs: auth.NodesRead,
}

// CancelShutdown ends the shutdown in progress. Stopped services start again, and nodes that have not returned count as
// lost. It is refused while the nodes power off.
var CancelShutdown = op.Op[op.None, op.None]{
	ID: "cancelShutdown", Route: "DELETE /api/v1/shutdowns", Summary: "cancel the shutdown of the cluster",
	Needs: auth.NodesWrite,
	Audit: func(op.None) (string, string) { return "cancel shutdown", "" },
}

type shutdownServer struct {
	*server
	shutdowns *records.Set[Shutdown]
	boot      func() string
	// timer measures shutdownFacts.waited. Only the leader's loop uses it.
	timer stageTimer
}

func serveShutdown(reboots *server, boot func() string) {
	h := reboots.Host
	s := &shutdownServer{server: reboots, boot: boot, shutdowns: feature.Open[Shutdown](h, records.Kind{
		Prefix: "shutdowns", Tag: "shutdown", Noun: "shutdown", List: "piccolo node shutdown",
		Format: shutdownFormat, Limit: 1,
	})}
	op.Handle(h.Router, StartShutdown, s.start)
	op.Handle(h.Router, GetShutdown, s.get)
	op.HandleAction(h.Router, CancelShutdown, s.cancel)
	h.Reconcile(s.lead, master.NodesChanged|master.ReportsChanged|master.AppsChanged, s.shutdowns)
	h.Plan(shutdownName, func(node string) any { return s.current().orderFor(node) })
	h.Suspend(func() apps.Suspension { return s.current().suspension() })
	s.shutdowns.Watch(h.Changed)
	h.Admit(s.admit)
	h.APIHooks.Notice = s.notice
	h.APIHooks.SwitchedOff = func() []string { return s.current().switchedOff() }
}

// current returns the latest shutdown of this epoch, or the zero value.
func (s *shutdownServer) current() Shutdown {
	row, ok := s.shutdowns.Get(shutdownName)
	if !ok || row.Value.Epoch != s.Epoch().Number {
		return Shutdown{}
	}
	return row.Value
}

func (s *shutdownServer) admit(workload.App) error {
	if s.Suspension().GoingDown() {
		return api.Conflictf("the cluster is shutting down").
			WithHint("try again when it is back, or run `piccolo node shutdown --cancel`")
	}
	return nil
}

func (s *shutdownServer) notice(p auth.Principal) string { return s.current().seenBy(p).notice() }

// notice describes a shutdown in progress in full sentences, or returns "".
func (s Shutdown) notice() string {
	switch s.stage() {
	case apps.NotSuspended:
		return ""
	case apps.Returning:
		limit := returnTimeout
		if s.State == stateStarting {
			limit = startTimeout
		}
		return fmt.Sprintf("The cluster is back from a shutdown (%s). Failover and alerts are suspended for at most %s: "+
			"run `piccolo node shutdown --cancel` to resume them now.", s.text(), topology.Roughly(limit))
	}
	return "The cluster is shutting down (" + s.text() + ")."
}

func (s *shutdownServer) get(_ context.Context, p auth.Principal, _ op.None) (Shutdown, error) {
	row, ok := s.shutdowns.Get(shutdownName)
	if !ok {
		return Shutdown{}, api.NotFoundf("the cluster has not been shut down").WithHint("add --all to power it off")
	}
	return row.Value.seenBy(p), nil
}

func (s *shutdownServer) start(ctx context.Context, _ auth.Principal, q ShutdownRequest) (Shutdown, error) {
	deadline := cmp.Or(q.Deadline, topology.Duration(defaultDeadline))
	if s.Suspension().GoingDown() {
		return s.shorten(ctx, deadline)
	}
	s.awaitVerdicts(ctx)
	row, _ := s.shutdowns.Get(shutdownName)
	last := s.current()
	next, err := s.prepare(ctx, last)
	if err != nil {
		return Shutdown{}, err
	}
	next.Deadline = deadline

	// The leader may have advanced the last shutdown meanwhile, and another caller may have begun a new one.
	latest, _ := s.shutdowns.Get(shutdownName)
	if latest.Value.ID == row.Value.ID {
		row = latest
	}
	err = records.Commit(ctx, s.shutdowns.Put(shutdownName, row.Revision, next, store.ForRemoval()))
	if err != nil && s.Fresh(ctx) == nil && s.Suspension().GoingDown() {
		return s.shorten(ctx, deadline)
	}
	return next, err
}

// shorten lowers the deadline of the shutdown in progress.
func (s *shutdownServer) shorten(ctx context.Context, deadline topology.Duration) (Shutdown, error) {
	lower := func(r *Shutdown) error {
		r.Deadline = min(r.Deadline, deadline)
		return nil
	}
	_, err := s.shutdowns.Update(ctx, records.Writer{}, shutdownName, lower, store.ForRemoval())
	return s.current(), err
}

// prepare asks the nodes for their boots, and returns a new shutdown. It keeps waiting for the nodes that have not
// returned from the last one, because a battery may run low again before they have.
func (s *shutdownServer) prepare(ctx context.Context, last Shutdown) (Shutdown, error) {
	if s.Upgrading() {
		return Shutdown{}, api.Conflictf("cannot shut down now: an upgrade is in progress").
			WithHint("run `piccolo upgrade status` to follow it")
	}
	nodes := slices.DeleteFunc(s.Cluster.Nodes(), func(n topology.Node) bool { return !isMember(n) })
	reachable := slices.DeleteFunc(slices.Clone(nodes), topology.Node.Lost)
	if err := topology.Understood(reachable, shutdownFormat, "a shutdown of the cluster"); err != nil {
		return Shutdown{}, err
	}

	next := Shutdown{ID: strings.ToLower(rand.Text()[:8]), State: stateStopping, Epoch: s.Epoch().Number}
	next.Unready = facts{apps: s.Status().Apps()}.unready(nil)
	if last.suspension().Active() {
		next.Unready = last.Unready
	}
	boots, failures := s.askBoots(ctx, nodes)
	for i, n := range nodes {
		earlier := slices.IndexFunc(last.Nodes, func(o ShutdownNode) bool { return o.Node == n.ID })
		part := ShutdownNode{Node: n.ID, Name: n.Name, Master: n.Role == topology.RoleMaster, Boot: boots[i]}
		switch {
		case failures[i] != nil && api.Classify(failures[i]).Kind == api.KindConflict: // it has no systemd
			return Shutdown{}, failures[i]
		case boots[i] != "":
			part.Failed = failedInstances(s.ReportOf(n.ID))
			next.Nodes = append(next.Nodes, part)
		case earlier >= 0 && last.suspension().Active():
			part.Boot = last.Nodes[earlier].Boot
			next.Nodes = append(next.Nodes, part)
		default:
			next.Warnings = append(next.Warnings, n.Name+" does not respond, and is not powered off")
		}
	}
	if len(next.Nodes) == 0 {
		return Shutdown{}, api.Unavailablef("cannot shut down now: no node responds")
	}
	return next, nil
}

func failedInstances(r workload.Report) (ids []string) {
	for _, i := range r.Instances {
		if i.State == workload.StateFailed {
			ids = append(ids, i.ID)
		}
	}
	return ids
}

func isMember(n topology.Node) bool {
	return n.Status != topology.StatusPending && n.Status != topology.StatusTerminating
}

// askBoots asks all nodes that are not lost at once.
func (s *shutdownServer) askBoots(ctx context.Context, nodes []topology.Node) (boots []string, failures []error) {
	boots = make([]string, len(nodes))
	failures = make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		if !n.Lost() {
			asking.Go(func() { boots[i], failures[i] = s.ask(ctx, n.ID, "") })
		}
	}
	asking.Wait()
	return boots, failures
}

func (s *shutdownServer) cancel(ctx context.Context, _ auth.Principal, _ op.None) error {
	if !s.Suspension().Active() {
		return api.NotFoundf("no shutdown is in progress")
	}
	s.awaitVerdicts(ctx)
	end := func(r *Shutdown) error {
		if r.stage() == apps.PoweringOff {
			return api.Conflictf("cannot cancel the shutdown: the nodes are already powering off").
				WithHint("switch them on again when they are off")
		}
		for _, n := range r.Nodes {
			if r.State == stateStopping && s.isLost(n.Node) {
				r.Warnings = append(r.Warnings, n.Name+" is lost, and may still power off at the deadline")
			}
		}
		r.enter(stateDone, "canceled")
		return nil
	}
	_, err := s.shutdowns.Update(ctx, records.Writer{}, shutdownName, end, store.ForRemoval())
	return err
}

// awaitVerdicts gives masters that have just returned the time to notice which nodes are missing. Until then, the
// records show these nodes as ready, and their old reports would count: see DESIGN.md.
func (s *shutdownServer) awaitVerdicts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	undecided := func(node string) bool { return !s.isLost(node) }
	for slices.ContainsFunc(s.Suspension().Away, undecided) && wake.Sleep(ctx, followInterval) {
	}
}

func (s *shutdownServer) isLost(node string) bool {
	n, err := s.Cluster.Node(node)
	return err != nil || n.Lost()
}

// lead makes one pass over the shutdown in progress, if there is one.
func (s *shutdownServer) lead(ctx context.Context, w records.Writer) time.Duration {
	row, _ := s.shutdowns.Get(shutdownName)
	if row.Value.stage() == apps.NotSuspended {
		return 0
	}
	if err := s.pass(ctx, w, row); err != nil && ctx.Err() == nil {
		s.Logger.Info("cannot continue the shutdown; retrying", "error", err)
	}
	return time.Second
}

func (s *shutdownServer) pass(ctx context.Context, w records.Writer, row store.Record[Shutdown]) error {
	r := row.Value
	r.Nodes = slices.Clone(r.Nodes)
	r.Stopping = slices.Clone(r.Stopping)
	r.Warnings = slices.Clone(r.Warnings)
	s.observe(ctx, w, r).advance(&r)
	if reflect.DeepEqual(r, row.Value) {
		return nil
	}
	if err := w.Commit(ctx, s.shutdowns.Put(shutdownName, row.Revision, r, store.ForRemoval())); err != nil {
		return err
	}
	for _, warning := range r.Warnings[len(row.Value.Warnings):] {
		s.Event(workload.Event{Kind: "Shutdown", Severity: workload.SeverityWarning, Message: "shutdown: " + warning})
	}
	if r.State != row.Value.State {
		s.Event(workload.Event{Kind: "Shutdown", Message: "shutdown: " + r.text()})
	}
	return nil
}

func (s *shutdownServer) observe(ctx context.Context, w records.Writer, r Shutdown) shutdownFacts {
	f := shutdownFacts{nodes: map[string]nodeFacts{}, leader: s.Self(), boot: s.boot(), epoch: s.Epoch().Number}
	stage := r.State
	if r.suspension().GoingDown() { // these states share the deadline, and a shorter one counts from its request
		stage = fmt.Sprint(r.Deadline)
	}
	f.waited = s.timer.elapsed(fmt.Sprint(w.Term, r.ID, stage))
	for _, n := range s.Cluster.Nodes() {
		if !isMember(n) {
			continue
		}
		// The confirmation is read first, so that the other facts are at least as new.
		node := nodeFacts{lost: n.Lost()}
		node.confirmed, _ = feature.Reported[confirmation](s.Host, n.ID, shutdownName)
		if r.State == stateStopping {
			node.planned = s.PlanOf(n.ID).Instances
			node.statuses = s.ReportOf(n.ID).Instances
			node.unsynced = s.UnsyncedVolumes(n.ID)
		}
		f.nodes[n.ID] = node
	}
	if r.State == stateStarting {
		cluster, err := s.facts(ctx)
		f.unsettled = cluster.unsettled(r.Unready)
		if err != nil {
			f.unsettled = "the state of the cluster is unknown"
		}
	}
	return f
}

package reboot

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/rules/board"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// name identifies the record, the nodes' handler and their part of the report.
	name = "reboot"
	// askTime limits a call to a node. pollInterval is the interval between the leader's passes during a reboot,
	// because no event signals that a store member has reconnected.
	askTime      = 10 * time.Second
	pollInterval = 2 * time.Second
)

// RebootRequest selects the nodes to reboot.
type RebootRequest struct {
	// Nodes lists node names or IDs. It must be empty if All is set.
	Nodes []string `json:"nodes,omitempty"`
	All   bool     `json:"all,omitempty"`
}

// Start begins to reboot nodes, one at a time. It changes nothing unless every node responds and can reboot.
var Start = op.Op[RebootRequest, Reboot]{
	ID: "startReboot", Route: "POST /api/v1/reboots", Summary: "reboot nodes one at a time", Needs: auth.NodesWrite,
	Audit: func(r RebootRequest) (string, string) {
		return "reboot", cmp.Or(strings.Join(r.Nodes, " "), "all nodes")
	},
	Check: func(r RebootRequest) error {
		if r.All == (len(r.Nodes) > 0) {
			return api.Invalidf("specify either a node or all nodes").
				WithHint("run `piccolo node reboot NODE` or `piccolo node reboot --all`")
		}
		return nil
	},
}

// Get returns the latest reboot, which may have ended.
var Get = op.Op[op.None, Reboot]{
	ID: "getReboot", Route: "GET /api/v1/reboots", Summary: "show the latest reboot of nodes", Needs: auth.NodesRead,
}

// Cancel ends the reboot in progress. A node that has already been told to reboot finishes.
var Cancel = op.Op[op.None, op.None]{
	ID:      "cancelReboot",
	Route:   "DELETE /api/v1/reboots",
	Summary: "cancel the reboot of the remaining nodes",
	Needs:   auth.NodesWrite,
	Audit:   func(op.None) (string, string) { return "cancel reboot", "" },
}

type server struct {
	*feature.Host
	reboots *records.Set[Reboot]
	// timer measures the current state of the current step. Only the leader's loop uses it.
	timer stageTimer
	// obstacle is the last reported reason why a scheduled reboot cannot start. Only schedule uses it.
	obstacle string
}

// stageTimer measures how long this leader has seen a stage. A stored time would be useless after the reboot of a board
// without a real-time clock.
type stageTimer struct {
	stage string
	since time.Time
}

// elapsed returns the time since the first of the consecutive calls with this stage.
func (t *stageTimer) elapsed(stage string) time.Duration {
	if stage != t.stage {
		t.stage = stage
		t.since = time.Now()
	}
	return time.Since(t.since)
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) { serve(h, machine.StartID) }

// serve implements Serve. currentBoot identifies the machine's boot.
func serve(h *feature.Host, currentBoot func() string) {
	s := &server{Host: h, reboots: feature.Open[Reboot](h, records.Kind{
		Prefix: "reboots", Tag: "reboot", Noun: "reboot", List: "piccolo node reboot", Limit: 1,
	})}
	op.Handle(h.Router, Start, s.start)
	op.Handle(h.Router, Get, s.get)
	op.HandleAction(h.Router, Cancel, s.cancel)
	h.Reconcile(s.lead, master.NodesChanged, s.reboots)
	h.Reconcile(s.schedule, master.ConfigChanged|master.NodesChanged|master.ReportsChanged, s.reboots)
	h.Alerts(s.alerts)
	serveShutdown(s, currentBoot)
}

// required returns the Ready nodes that need a reboot.
func (s *server) required() []topology.Node {
	return slices.DeleteFunc(s.Cluster.Nodes(), func(n topology.Node) bool {
		required, _ := feature.Reported[bool](s.Host, n.ID, name)
		return !required || n.Status != topology.StatusReady
	})
}

func (s *server) alerts() (out []workload.Alert) {
	for _, n := range s.required() {
		out = append(out, workload.Alert{
			Kind: "RebootRequired", Node: n.ID, Severity: workload.SeverityInfo,
			Message: "the system needs a reboot to finish an update", Hint: "run `piccolo node reboot " + n.Name + "`",
		})
	}
	for _, n := range s.Cluster.Nodes() {
		kernel, unbooted := feature.Reported[string](s.Host, n.ID, name)
		if unbooted && n.Status == topology.StatusReady {
			out = append(out, workload.Alert{
				Kind: "KernelNotBooted", Node: n.ID, Severity: workload.SeverityWarning,
				Message: "a reboot did not start kernel " + topology.Shorten(kernel) +
					", so the node is not rebooted for it again",
				Hint: "make the boot loader use that kernel and run `piccolo node reboot " + n.Name +
					"`, or uninstall that kernel",
			})
		}
	}
	last, _ := s.reboots.Get(name)
	if step := last.Value.failure(s.Cluster.Nodes()); step != nil && s.Topology().Config.Reboot.At != "" {
		out = append(out, workload.Alert{
			Kind: "RebootFailed", Severity: workload.SeverityWarning,
			Message: "scheduled reboots are suspended because the reboot of " + step.Name + " failed: " + step.Message,
			Hint: "fix the cause, " +
				"then run `piccolo node reboot " + step.Name + "`; or remove the node if it does not return",
		})
	}
	return out
}

func (s *server) get(context.Context, auth.Principal, op.None) (Reboot, error) {
	r, ok := s.reboots.Get(name)
	if !ok {
		return r.Value, api.NotFoundf("no reboot has been started").WithHint("specify a node, or --all")
	}
	return r.Value, nil
}

func (s *server) start(ctx context.Context, _ auth.Principal, q RebootRequest) (Reboot, error) {
	last, _ := s.reboots.Get(name)
	return s.begin(ctx, records.Writer{}, last, q)
}

// begin replaces the last reboot with a new one.
func (s *server) begin(
	ctx context.Context, w records.Writer, last store.Record[Reboot], q RebootRequest,
) (Reboot, error) {
	if last.Value.current() != nil {
		return Reboot{}, api.Conflictf("a reboot is already in progress").
			WithHint("run `piccolo node reboot` to follow it, or `piccolo node reboot --cancel`")
	}
	if s.Suspension().Active() {
		return Reboot{}, api.Conflictf("cannot reboot now: a shutdown of the cluster is in progress").
			WithHint("run `piccolo node shutdown` to see its state")
	}
	f, err := s.facts(ctx)
	if err != nil {
		return Reboot{}, err
	}
	excluded := func(n topology.Node) bool { return !q.All || n.Status == topology.StatusPending }
	nodes := slices.DeleteFunc(slices.Clone(f.nodes), excluded)
	for _, ref := range q.Nodes {
		n, err := s.Cluster.Node(ref)
		if err != nil {
			return Reboot{}, err
		}
		if !slices.ContainsFunc(nodes, func(o topology.Node) bool { return o.ID == n.ID }) {
			nodes = append(nodes, n)
		}
	}
	r := f.plan(nodes, s.Store.Leader().Name)
	r.ID = strings.ToLower(rand.Text()[:8])
	r.StartedAt, _ = s.Date()
	if why := f.missing(); why != "" {
		return Reboot{}, api.Conflictf("cannot reboot now: %s", why).WithHint("run `piccolo status` for advice")
	}
	for i, step := range r.Steps {
		if r.Steps[i].Boot, err = s.ask(ctx, step.Node, ""); err != nil {
			return Reboot{}, fmt.Errorf("cannot reboot %s: %w", step.Name, err)
		}
	}
	return r, w.Commit(ctx, s.reboots.Put(name, last.Revision, r))
}

func (s *server) cancel(ctx context.Context, _ auth.Principal, _ op.None) error {
	if row, _ := s.reboots.Get(name); row.Value.current() == nil {
		return api.NotFoundf("no reboot is in progress")
	}
	markCanceled := func(r *Reboot) error {
		r.Canceled = true
		return nil
	}
	_, err := s.reboots.Update(ctx, records.Writer{}, name, markCanceled, store.ForRemoval())
	return err
}

// ask returns the ID of a node's current boot. If that ID equals boot, the node reboots.
func (s *server) ask(ctx context.Context, node, boot string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	stream, err := s.Open(ctx, node, name, boot)
	if err != nil {
		return "", err
	}
	defer stream.Close()
	answer, err := io.ReadAll(io.LimitReader(stream, 200))
	if err != nil {
		return "", err
	}
	return string(answer), nil
}

func (s *server) facts(ctx context.Context) (facts, error) {
	f := facts{nodes: s.Cluster.Nodes(), epoch: s.Epoch().Number, upgrading: s.Upgrading()}
	peers, err := s.Store.Unreached(ctx)
	for _, p := range peers {
		f.unreached = append(f.unreached, p.Name)
	}
	volumes, unlisted := volume.List.Run(ctx, s.Router, auth.Admin(name), volume.VolumeQuery{})
	f.volumes = slices.DeleteFunc(volumes, func(v volume.VolumeCopy) bool { return v.Disk == nil || !s.mounted(v) })
	apps, unknown := api.ListApps.Run(ctx, s.Router, auth.Admin(name), op.None{})
	f.apps = apps
	return f, errors.Join(err, unlisted, unknown)
}

// mounted reports whether a service uses the volume. An unused disk does not move in a drain.
func (s *server) mounted(v volume.VolumeCopy) bool {
	return slices.ContainsFunc(s.Apps(), func(app workload.App) bool {
		return app.Name == v.App && slices.ContainsFunc(app.Data(), func(d workload.Data) bool {
			return d.Name == v.Volume
		})
	})
}

// findJobs sets the facts about the jobs of the apps on a node. It asks their nodes, because reports omit the first
// seconds of a run.
func (s *server) findJobs(ctx context.Context, f *facts, node string) {
	for _, app := range s.Apps() {
		here := func(i workload.InstanceStatus) bool { return i.Node == node }
		hasJobs := slices.ContainsFunc(app.Services, workload.Service.IsJob)
		if !hasJobs || !slices.ContainsFunc(s.Cluster.Instances(app.Name), here) {
			continue
		}
		for _, service := range app.Services {
			for _, r := range service.Rules {
				if r.Do == workload.DoRun {
					f.jobTimeout = max(f.jobTimeout, cmp.Or(time.Duration(r.Timeout), rule.DefaultTimeout))
				}
			}
		}
		for _, r := range board.Status(ctx, s.Host, app) {
			if r.Do == workload.DoRun && r.State == "running" {
				f.job = "job " + r.App + "/" + r.Service + " is running"
			}
		}
	}
}

// lead makes one pass over the reboot in progress, if there is one.
func (s *server) lead(ctx context.Context, w records.Writer) time.Duration {
	row, _ := s.reboots.Get(name)
	if row.Value.current() == nil || s.Suspension().Active() {
		s.timer = stageTimer{}
		return 0
	}
	if err := s.pass(ctx, w, row); err != nil && ctx.Err() == nil {
		s.Logger.Info("cannot continue the reboot; retrying", "error", err)
	}
	return pollInterval
}

func (s *server) pass(ctx context.Context, w records.Writer, row store.Record[Reboot]) error {
	r := row.Value
	r.Steps = slices.Clone(r.Steps)
	step := r.current()
	before := *step
	waited := s.timer.elapsed(fmt.Sprint(w.Term, r.ID, step.Node, step.State))
	f, err := s.facts(ctx)
	if err != nil {
		return err
	}
	f.waited = waited
	switch {
	case step.State == stateWaiting:
		s.findJobs(ctx, &f, step.Node)
	case step.State == stateDraining &&
		slices.ContainsFunc(f.nodes, func(n topology.Node) bool { return n.ID == step.Node }):
		f.drain, err = api.GetDrainStatus.Run(ctx, s.Router, auth.Admin(name), api.DrainQuery{Node: step.Node})
	case step.State != stateRebooting:
	case r.Epoch == f.epoch && f.missing() == "":
		f.boot, f.refusal = s.ask(ctx, step.Node, step.Boot)
	default:
		f.boot, f.refusal = s.ask(ctx, step.Node, "")
	}
	if err != nil {
		return err
	}
	signal := f.advance(&r)
	if *step == before {
		return nil
	}
	put := s.reboots.Put(name, row.Revision, r)
	if signal == "" {
		err = w.Commit(ctx, put)
	} else {
		err = s.Signal(ctx, w, step.Node, signal, put)
	}
	if err == nil && step.State != before.State {
		event := workload.Event{Kind: "Reboot", Node: step.Name, Message: "reboot: " + step.text()}
		if step.State == stateFailed {
			event.Severity = workload.SeverityWarning
		}
		s.Event(event)
	}
	return err
}

package api

import (
	"cmp"
	"context"
	"runtime"
	"strings"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// GetStatus returns the status of the cluster and of the responding node.
var GetStatus = op.Op[op.None, Status]{
	ID: "getStatus", Route: "GET /api/v1/status", Summary: "show the status",
	Needs: auth.NodesRead, ServedBy: op.AnyNode,
}

func (s *Service) getStatus(ctx context.Context, p auth.Principal, _ op.None) (Status, error) {
	instances := visible(p, s.Knowledge.Instances(""), seeInstance)
	st := Status{
		Cluster: s.Knowledge.Topology(),
		Self:    seeSelf(p, s.Self.Status(), instances),
		Nodes:   map[topology.NodeStatus]int{},
		Alerts:  s.sortedAlerts(p),
		AsOf:    s.AsOf(ctx),
	}
	nodes := s.Knowledge.Nodes()
	for _, n := range nodes {
		st.Nodes[n.Status]++
		if len(n.Degraded) > 0 {
			st.Degraded++
		}
		if n.ID == st.Self.Leader {
			st.Self.Leader = n.Name
		}
	}
	for _, c := range visible(p, s.Knowledge.Containers(""), seeContainer) {
		st.Containers++
		if c.State == "running" && c.AsOf == nil { // AsOf is set if the node is lost
			st.Running++
		}
	}
	if s.Hooks.OldCopies != nil {
		for _, ref := range s.Hooks.OldCopies() {
			if app, _, _ := strings.Cut(ref, "/"); p.Sees(app) {
				st.OldCopies = append(st.OldCopies, ref)
			}
		}
	}
	facts := statusFacts{instances: instances, alerts: st.Alerts, now: s.Now()}
	if s.Hooks.SwitchedOff != nil {
		facts.switchedOff = s.Hooks.SwitchedOff()
	}
	facts.findings = examine(st.Self, st.Cluster.Config, nodes, facts.switchedOff, facts.now)
	if s.AppStatus != nil {
		facts.apps = visible(p, s.AppStatus.Apps(), seeApp)
		st.Down = workload.Outages(facts.apps...)
		st.Unsaved = s.unsaved(facts.apps, instances)
		facts.general = append(facts.general, s.exposure(nodes, facts)...)
		if s.Hooks.ClosedPorts != nil && st.AsOf == nil {
			facts.ports = s.Hooks.ClosedPorts(ctx, p)
		}
	}
	if s.Hooks.Notice != nil {
		if notice := s.Hooks.Notice(p); notice != "" {
			facts.notices = append(facts.notices, notice)
		}
	}
	if s.Hooks.BackupAdvice != nil {
		facts.general = append(facts.general, s.Hooks.BackupAdvice(st.Alerts)...)
	}
	st.Advice = facts.advice()
	st.Overview = overview(facts)
	if s.Hooks.Forecast != nil {
		s.Hooks.Forecast(p, &st)
	}
	return st, nil
}

// GetVersion returns the version of the responding node.
var GetVersion = op.Op[op.None, Version]{
	ID: "getVersion", Route: "GET /api/v1/version", Summary: "show the version",
	Needs: auth.HealthRead, ServedBy: op.AnyNode, Flags: op.NoWait,
}

func (s *Service) getVersion(_ context.Context, _ auth.Principal, _ op.None) (Version, error) {
	return Version{
		Version: s.Self.Status().Version,
		API:     []string{"v1"},
		Go:      runtime.Version(),
		OS:      runtime.GOOS,
		Arch:    runtime.GOARCH,
		Now:     s.Now(),
	}, nil
}

// Leave removes the responding node from its cluster and stops the daemon.
var Leave = op.Op[op.None, op.None]{
	ID: "leave", Route: "POST /api/v1/self/leave", Summary: "make this node leave the cluster",
	Needs: auth.SelfWrite, ServedBy: op.LocalRoot, Flags: op.NoWait,
	Audit: func(op.None) (string, string) { return "leave", "" },
}

func (s *Service) leave(ctx context.Context, _ auth.Principal, _ op.None) error {
	return s.Self.Leave(ctx)
}

// GetRecovery returns what a recovery would do. It returns a conflict if a majority of the masters is reachable.
var GetRecovery = op.Op[op.None, RecoveryOutlook]{
	ID: "getRecovery", Route: "GET /api/v1/self/recovery", Summary: "preview a recovery on this node",
	Needs: auth.SelfWrite, ServedBy: op.LocalRoot, Flags: op.NoWait,
}

func (s *Service) getRecovery(ctx context.Context, _ auth.Principal, _ op.None) (RecoveryOutlook, error) {
	if s.Recovery == nil {
		return RecoveryOutlook{}, s.notAMaster()
	}
	return s.Recovery.Outlook(ctx)
}

// Recover makes the responding node the master of a new epoch. The node's components restart after the response.
var Recover = op.Op[op.None, RecoveryOutlook]{
	ID: "recover", Route: "POST /api/v1/self/recovery", Summary: "recover the cluster on this node",
	Needs: auth.SelfWrite, ServedBy: op.LocalRoot, Flags: op.NoWait | op.HandlerAudits,
	Audit: func(op.None) (string, string) { return "recover", "" },
}

func (s *Service) recover(ctx context.Context, p auth.Principal, _ op.None) (_ RecoveryOutlook, err error) {
	asked := s.entry(ctx, p, auth.SelfWrite, "recover", s.Self.Status().ID)
	defer func() {
		if err != nil { // a success is recorded in the new epoch
			s.record(p, asked, err)
		}
	}()
	if s.Recovery == nil {
		return RecoveryOutlook{}, s.notAMaster()
	}
	return s.Recovery.Recover(ctx, asked)
}

// LocalWork controls this node's instances without a master. It is available only on subs.
type LocalWork interface {
	Act(app string, services []string, do workload.LocalAction) (workload.LocalChange, error)
}

// Recorder stores a sub's audit entries for delivery to the masters.
type Recorder interface {
	// Record returns once the entry is on disk or the wait has timed out. It does not wait for a master.
	Record(e auth.AuditEntry)
}

// actsLocally reports whether p is root on a sub, whose app commands affect only this node's instances.
func (s *Service) actsLocally(p auth.Principal) bool {
	return p.Kind == auth.KindLocal && s.LocalWork != nil && !s.IsMaster()
}

// actLocally applies an action to an app's instances on this node.
func (s *Service) actLocally(
	ctx context.Context,
	p auth.Principal,
	app string,
	services []string,
	do workload.LocalAction,
) (d Deployment, err error) {
	self := s.Self.Status()
	what := strings.TrimSuffix(app+"/"+strings.Join(services, ","), "/")
	e := s.entry(ctx, p, auth.AppsWrite, string(do), string(do)+" "+what+" on "+self.Name)
	e.App = topology.Shorten(app)
	defer func() { s.record(p, e, err) }()
	if err := auth.Authorize(p, auth.SelfWrite, auth.OwnedBy(self.ID)); err != nil {
		return d, Classify(err)
	}
	done, err := s.LocalWork.Act(app, services, do)
	if err != nil {
		return d, Classify(err).
			WithHint("run `piccolo app ls` here to list this node's instances; " +
				"use a master to change instances on all nodes")
	}
	return Deployment{
		App:       app,
		Changed:   len(done.Instances) > 0,
		Node:      self.Name,
		Instances: done.Instances,
		Unkept:    done.Unkept,
	}, nil
}

// refusals describes the master-only actions for error messages.
func refusals() map[auth.Action]string {
	return map[auth.Action]string{
		auth.NodesWrite:    "change the cluster's nodes",
		auth.AppsWrite:     "change apps, secrets or configs",
		auth.AppsRead:      "show the cluster's apps, secrets and configs",
		auth.TokensRead:    "list tokens",
		auth.TokensWrite:   "create or revoke tokens",
		auth.AdminsRead:    "list administrators",
		auth.AdminsWrite:   "create or revoke admin tokens",
		auth.UsersRead:     "list users and keys",
		auth.UsersWrite:    "change users and keys",
		auth.AuditRead:     "show the audit log",
		auth.ConfigsRead:   "show the cluster's configs",
		auth.AlertsWrite:   "acknowledge or silence alerts",
		auth.AlertingRead:  "show alert channels and rules",
		auth.AlertingWrite: "change or test alert channels and rules",
		auth.TopologyWrite: "change the cluster's topology or addresses",
		auth.ImagesPush:    "change the cluster's images",
		auth.ImagesWrite:   "change the cluster's images",
		auth.BackupsWrite:  "create a backup",
		auth.UpgradesRead:  "show upgrades",
		auth.UpgradesWrite: "upgrade the cluster",
		auth.UpgradesTrust: "change the trusted release keys",
	}
}

// refusal returns the error for a master-only action. It explains why this node cannot perform the action and what to
// do instead.
func (s *Service) refusal(action auth.Action) *Error {
	what := cmp.Or(refusals()[action], "perform this operation")
	self := s.Self.Status()
	if self.Attached || self.Mode == "" {
		is := "this node is a sub"
		if self.Role == topology.RoleMaster {
			is = "this master is not using its store"
		}
		e := Unavailablef("%s and cannot %s", is, what)
		if action == auth.UpgradesTrust {
			return e.WithHint("run the command as root on a master")
		}
		if self.Master != "" {
			return e.WithHint("send the command to the master, for example with --server https://%s", self.Master)
		}
		return e.WithHint("run the command on a master, or specify one with --server")
	}
	if self.Mode == "Removed" {
		return Unavailablef("this node cannot %s: it was removed from the cluster", what).
			WithHint("run `piccolo leave` here, then join it again")
	}
	if self.Role == topology.RoleMaster {
		return Unavailablef("cannot %s: this master is not using its store and cannot reach another master", what).
			WithHint("run `piccolo status` to see the cause and how to recover")
	}
	return Unavailablef("this node is a sub and cannot reach a master; only masters can %s", what).
		WithHint("run the command on a master, or retry here once one is reachable (see `piccolo status`); " +
			"until then `piccolo app stop|start|restart` control this node's instances, " +
			"and `piccolo ps`, `logs` and `exec` inspect them")
}

// notAMaster returns the generic error for a master-only operation.
func (s *Service) notAMaster() *Error { return s.refusal("") }

func (s *Service) serveSelf() {
	op.Handle(s.Router, GetStatus, s.getStatus)
	op.Handle(s.Router, GetVersion, s.getVersion)
	op.HandleAction(s.Router, Leave, s.leave)
	op.Handle(s.Router, GetRecovery, s.getRecovery)
	op.Handle(s.Router, Recover, s.recover)
}

package api

import (
	"context"
	"fmt"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Status returns the status of the cluster and of this node.
func (s *Service) Status(ctx context.Context, p auth.Principal) (Status, error) {
	if err := s.mayRead(ctx, p, auth.NodesRead); err != nil {
		return Status{}, err
	}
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
	}
	for _, c := range visible(p, s.Knowledge.Containers(""), seeContainer) {
		st.Containers++
		if c.State == "running" && c.AsOf == nil { // AsOf is set if the node is lost
			st.Running++
		}
	}
	for _, n := range nodes {
		if n.ID == st.Self.Leader {
			st.Self.Leader = n.Name
		}
	}
	st.Advice = advice(st.Self, st.Cluster.Config, nodes, instances, s.Now())
	if s.AppStatus != nil {
		apps := visible(p, s.AppStatus.Apps(), seeApp)
		st.Down = workload.Outages(apps...)
		st.Advice = append(st.Advice, unreachable(apps)...)
	}
	return st, nil
}

// Leave removes this node from its cluster. Only local root may call it.
func (s *Service) Leave(ctx context.Context, p auth.Principal) (err error) {
	ctx, record := s.audit(ctx, p, auth.SelfWrite, "leave", s.Self.Status().ID)
	defer record(&err)
	if err := s.authorizeRoot(p, "make this node leave the cluster"); err != nil {
		return err
	}
	return classified(s.Self.Leave(ctx))
}

// authorizeRoot allows only root on this machine.
func (s *Service) authorizeRoot(p auth.Principal, what string) error {
	if err := auth.Authorize(p, auth.SelfWrite, auth.OwnedBy(s.Self.Status().ID)); err != nil {
		return Classify(err)
	}
	if p.Kind != auth.KindLocal {
		return Classify(fmt.Errorf("%w: only root on this machine can %s", auth.ErrDenied, what))
	}
	return nil
}

// RecoveryOutlook returns what Recover would do on this node.
func (s *Service) RecoveryOutlook(ctx context.Context, p auth.Principal) (out RecoveryOutlook, err error) {
	if err := s.authorizeRecovery(p); err != nil {
		return out, err
	}
	out, err = s.Recovery.Outlook(ctx)
	return out, classified(err)
}

// Recover makes this node the master of a new epoch. Only local root may call it.
func (s *Service) Recover(ctx context.Context, p auth.Principal) (out RecoveryOutlook, err error) {
	asked := s.entry(ctx, p, auth.SelfWrite, "recover", s.Self.Status().ID)
	defer func() {
		if err != nil {
			s.record(p, asked, err)
		}
	}()
	if err := s.authorizeRecovery(p); err != nil {
		return out, err
	}
	out, err = s.Recovery.Recover(ctx, asked)
	return out, classified(err)
}

func (s *Service) authorizeRecovery(p auth.Principal) error {
	if err := s.authorizeRoot(p, "recover the cluster on this node"); err != nil {
		return err
	}
	if s.Recovery == nil {
		return s.notAMaster()
	}
	return nil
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
func (s *Service) actLocally(ctx context.Context, p auth.Principal, app string, services []string, do workload.LocalAction) (d Deployment, err error) {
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
		return d, Classify(err).WithHint("run `piccolo app ls` here to list this node's instances; use a master to change instances on all nodes")
	}
	return Deployment{App: app, Changed: len(done.Instances) > 0, Node: self.Name, Instances: done.Instances, Unkept: done.Unkept}, nil
}

// refusals describes the master-only actions for error messages.
func refusals() map[auth.Action]string {
	return map[auth.Action]string{
		auth.NodesWrite: "change the cluster's nodes", auth.AppsWrite: "change apps, secrets or configs", auth.AppsRead: "show the cluster's apps, secrets and configs",
		auth.TokensRead: "list tokens", auth.TokensWrite: "create or revoke tokens", auth.AdminsRead: "list administrators", auth.AdminsWrite: "create or revoke admin tokens",
		auth.UsersRead: "list users and keys", auth.UsersWrite: "change users and keys", auth.AuditRead: "show the audit log", auth.ConfigsRead: "show the cluster's configs",
		auth.AlertsWrite: "acknowledge or silence alerts", auth.AlertingRead: "show alert channels and rules", auth.AlertingWrite: "change or test alert channels and rules",
		auth.TopologyWrite: "change the cluster's topology or addresses", auth.ImagesPush: "change the cluster's images", auth.ImagesWrite: "change the cluster's images", auth.BackupsWrite: "create a backup",
		auth.UpgradesRead: "show upgrades", auth.UpgradesWrite: "upgrade the cluster", auth.UpgradesTrust: "change the trusted release keys",
	}
}

// refusal returns the error for a master-only action. It explains why this node cannot perform the action and what to
// do instead.
func (s *Service) refusal(action auth.Action) *Error {
	what := refusals()[action]
	if what == "" {
		what = "perform this operation"
	}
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
		return Unavailablef("this node cannot %s: it was removed from the cluster", what).WithHint("run `piccolo leave` here, then join it again")
	}
	if self.Role == topology.RoleMaster {
		return Unavailablef("cannot %s: this master is not using its store and cannot reach another master", what).
			WithHint("run `piccolo status` to see the cause and how to recover")
	}
	return Unavailablef("this node is a sub and cannot reach a master; only masters can %s", what).
		WithHint("run the command on a master, or retry here once one is reachable (see `piccolo status`); until then `piccolo app stop|start|restart` control this node's instances, and `piccolo ps`, `logs` and `exec` inspect them")
}

// notAMaster returns the generic error for a master-only operation.
func (s *Service) notAMaster() *Error { return s.refusal("") }

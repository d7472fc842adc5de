package api

import (
	"context"
	"fmt"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Status tells how the cluster and this node stand.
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
		if c.State == "running" && c.AsOf == nil { // else its board is lost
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

// Leave takes this node out of its cluster. Only root on the machine may ask
// for it.
func (s *Service) Leave(ctx context.Context, p auth.Principal) (err error) {
	ctx, record := s.audit(ctx, p, auth.SelfWrite, "leave", s.Self.Status().ID)
	defer record(&err)
	if err := s.authorizeRoot(p, "make its node leave"); err != nil {
		return err
	}
	return classified(s.Self.Leave(ctx))
}

// authorizeRoot lets only root on this machine do something to its node.
func (s *Service) authorizeRoot(p auth.Principal, what string) error {
	if err := auth.Authorize(p, auth.SelfWrite, auth.OwnedBy(s.Self.Status().ID)); err != nil {
		return Classify(err)
	}
	if p.Kind != auth.KindLocal {
		return Classify(fmt.Errorf("%w: only root on the machine itself can %s", auth.ErrDenied, what))
	}
	return nil
}

// RecoveryOutlook says what Recover would do on this node.
func (s *Service) RecoveryOutlook(ctx context.Context, p auth.Principal) (out RecoveryOutlook, err error) {
	if err := s.authorizeRecovery(p); err != nil {
		return out, err
	}
	out, err = s.Recovery.Outlook(ctx)
	return out, classified(err)
}

// Recover makes this node the master of a new epoch of the cluster's history.
// Only root on the machine may ask for it.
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
	if err := s.authorizeRoot(p, "make it the master"); err != nil {
		return err
	}
	if s.Recovery == nil {
		return s.notAMaster()
	}
	return nil
}

// LocalWork changes how this node's own instances run, with no master. Only subs
// have it.
type LocalWork interface {
	Act(app string, services []string, do workload.LocalAction) (workload.LocalChange, error)
}

// Recorder keeps what was done on a node that is no master, for the masters.
type Recorder interface {
	// Record returns when it is on the disk, or has waited for that in vain; it
	// waits for no master.
	Record(e auth.AuditEntry)
}

// actsLocally reports whether p means this node's own instances: it is root on the
// machine of a sub.
func (s *Service) actsLocally(p auth.Principal) bool {
	return p.Kind == auth.KindLocal && s.LocalWork != nil && !s.IsMaster()
}

// actLocally does something to the instances of an app on this node.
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
		return d, Classify(err).WithHint("`piccolo app ls` here lists this node's own instances; a master changes those of all nodes")
	}
	return Deployment{App: app, Changed: len(done.Instances) > 0, Node: self.Name, Instances: done.Instances, Unkept: done.Unkept}, nil
}

// refusals are what only masters do, in words.
func refusals() map[auth.Action]string {
	return map[auth.Action]string{
		auth.NodesWrite: "change the cluster's nodes", auth.AppsWrite: "change apps, secrets or configs", auth.AppsRead: "tell the cluster's apps, secrets and configs",
		auth.TokensRead: "list tokens", auth.TokensWrite: "make or take back tokens", auth.AdminsRead: "list administrators", auth.AdminsWrite: "make or take back administrators' tokens",
		auth.UsersRead: "list users and keys", auth.UsersWrite: "change users and keys", auth.AuditRead: "tell the audit", auth.ConfigsRead: "tell the cluster's configs",
		auth.AlertsWrite: "acknowledge or silence alerts", auth.AlertingRead: "tell the channels and rules of alerts", auth.AlertingWrite: "change or test the channels and rules of alerts",
		auth.TopologyWrite: "change the cluster's topology or addresses", auth.ImagesPush: "change the cluster's images", auth.ImagesWrite: "change the cluster's images", auth.BackupsWrite: "make a backup",
		auth.UpgradesRead: "tell of upgrades", auth.UpgradesWrite: "upgrade the cluster", auth.UpgradesTrust: "say whose releases are installed",
	}
}

// refusal says what of it only a master can do, why it cannot be done now, and what
// can be.
func (s *Service) refusal(action auth.Action) *Error {
	what := refusals()[action]
	if what == "" {
		what = "do that"
	}
	self := s.Self.Status()
	if self.Attached || self.Mode == "" {
		is := "this node is a sub"
		if self.Role == topology.RoleMaster {
			is = "this master does not use its store now"
		}
		e := Unavailablef("%s and cannot %s", is, what)
		if action == auth.UpgradesTrust {
			return e.WithHint("run the command as root on a master")
		}
		if self.Master != "" {
			return e.WithHint("ask the master, for example with --server https://%s", self.Master)
		}
		return e.WithHint("run the command on a master, or name one with --server")
	}
	if self.Mode == "Removed" {
		return Unavailablef("this node cannot %s: its cluster has removed it", what).WithHint("`piccolo leave` here, then join it again")
	}
	if self.Role == topology.RoleMaster {
		return Unavailablef("this master does not use its store and reaches no other master, and only masters that do %s", what).
			WithHint("`piccolo status` says why, and how it comes back")
	}
	return Unavailablef("this node is a sub and reaches no master, and only masters %s", what).
		WithHint("do it on a master, or here when one is reached (`piccolo status`); until then `piccolo app stop|start|restart` change this node's own instances, and `piccolo ps`, `logs` and `exec` show them")
}

// notAMaster refuses what only a master can do, with the way to one.
func (s *Service) notAMaster() *Error { return s.refusal("") }

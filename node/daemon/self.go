package daemon

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// self is what the API tells of this node.
type self struct {
	d    *daemon
	view *cachedView
}

func (s self) Status() api.SelfStatus {
	st := s.d.agent.Status()
	var leader store.Leader
	if s.d.member != nil {
		leader = s.d.member.Leader()
	}
	name := nameIn(s.d.agent.View(), s.d.m)
	host, err := machine.HostName()
	if err != nil || host == name { // a host name that is no node's name is none to tell
		host = ""
	}
	return api.SelfStatus{
		ID: s.d.m.ID, Name: name, Hostname: host, ClockDoubt: s.d.clock.Doubt(), Role: s.d.m.Role, Version: s.d.opts.Version, Mode: string(st.Mode), Attached: st.Mode.Attached(), ModeReason: st.Reason, Since: st.Since,
		Master: st.Master, PlanRevision: st.PlanRevision, PlanAsOf: st.PlanAsOf, PlanTrouble: st.PlanTrouble, StoppedLocally: s.d.agent.StoppedLocally(), Waiting: st.Waiting, FlashMBPerDay: s.d.agent.FlashMBPerDay(context.Background()), MemoryOverhead: s.d.agent.MemoryOverhead(),
		Volumes: s.d.agent.Volumes(),
		Leader:  leader.Name, Term: leader.Term, StartedAt: s.d.started, Now: s.d.clock.Now(), Up: math.Round(time.Since(s.d.started).Seconds()*1000) / 1000,
		CertificateExpires: s.d.source.Current().NotAfter, Epoch: s.d.agent.Epoch().Known().Number, Store: s.d.failover.Status(), ReachableNodes: s.view.reachableNodes(),
	}
}

// Leave takes the node out of its cluster. When it returns, this machine
// belongs to nothing and says nothing to the cluster any more; the daemon ends
// and removes the rest. A node that the cluster has removed already has nobody
// to ask.
func (s self) Leave(ctx context.Context) error {
	if !s.d.leaving.CompareAndSwap(false, true) {
		return api.Conflictf("leave the cluster: this node is leaving already; its daemon ends in a moment")
	}
	if err := s.leave(ctx); err != nil {
		s.d.leaving.Store(false)
		return err
	}
	s.d.supervisor.fail(errLeft)
	return nil
}

func (s self) leave(ctx context.Context) error {
	st := s.d.agent.Status()
	if strings.Contains(st.Reason, topology.ErrIdentityInUse.Error()) {
		e := api.Conflictf("leave the cluster: another machine uses this node's identity, and would be taken out")
		if s.d.m.Role == topology.RoleMaster { // its store may be the only one
			return e.WithHint("switch off the one that is not to go on")
		}
		return e.WithHint("if this machine is the copy: `systemctl stop piccolo && piccolo reset` here, and the other one goes on")
	}
	if st.Mode != agent.ModeRemoved {
		if err := s.d.links.Leave(ctx); err != nil && !errors.Is(err, topology.ErrRemoved) {
			return err
		}
		s.awaitUnseated(ctx)
	}
	s.d.asMember.leave(ctx)
	s.d.agent.Halt()
	s.d.stopContainers(ctx)
	return s.d.dir.Forget()
}

// awaitUnseated keeps a master in the store until the others have removed it
// there: they may need its vote for that.
func (s self) awaitUnseated(ctx context.Context) {
	if s.d.master == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, masterconn.CallTimeout)
	defer cancel()
	select {
	case <-s.d.failover.Unseated():
	case <-ctx.Done():
	}
}

const (
	// haltLimit bounds the end of all containers, whatever grace they have.
	haltLimit = 2 * time.Minute
	// haltsAtOnce is how many are stopped at a time.
	haltsAtOnce = 8
)

// stopContainers ends the cluster's containers on a board that leaves it: nobody would look
// after them, and others may take their place. They are kept, with all that is in them.
func (d *daemon) stopContainers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, haltLimit)
	defer cancel()
	for d.stopRunning(ctx) { // again, for one that was just being started
	}
}

// stopRunning stops what runs, and reports whether there was something and it could be stopped.
func (d *daemon) stopRunning(ctx context.Context) (stopped bool) {
	engine := d.images.Engine()
	list, err := engine.List(ctx)
	if err != nil {
		d.opts.Logger.Warn("the containers of this node run on: stop them with podman", "error", err)
		return false
	}
	var g errgroup.Group
	g.SetLimit(haltsAtOnce)
	for _, c := range list {
		if c.Labels[workload.LabelCluster] != d.m.ClusterID || c.State != podman.StateRunning {
			continue
		}
		stopped = true
		g.Go(func() error {
			if err := engine.Stop(ctx, c.ID, cmp.Or(c.StopTimeout, 10*time.Second)); err != nil {
				d.opts.Logger.Warn("a container runs on: stop it with podman", "container", c.Name, "error", err)
				return err
			}
			return nil
		})
	}
	return g.Wait() == nil && stopped
}

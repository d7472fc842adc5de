package daemon

import (
	"cmp"
	"context"
	"errors"
	"math"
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

// self exposes this node to the API.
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
	if err != nil || host == name { // omit a host name that is invalid as a node name or equal to it
		host = ""
	}
	return api.SelfStatus{
		ID:                 s.d.m.ID,
		Name:               name,
		Hostname:           host,
		ClockDoubt:         s.d.clock.Doubt(),
		Role:               s.d.m.Role,
		Version:            s.d.opts.Version,
		Mode:               string(st.Mode),
		Attached:           st.Mode.Attached(),
		ModeReason:         st.Reason,
		ModeCode:           st.Code,
		Since:              st.Since,
		Master:             st.Master,
		PlanRevision:       st.PlanRevision,
		PlanAsOf:           st.PlanAsOf,
		PlanTrouble:        st.PlanTrouble,
		StoppedLocally:     s.d.agent.StoppedLocally(),
		Waiting:            st.Waiting,
		FlashMBPerDay:      s.d.agent.FlashMBPerDay(context.Background()),
		MemoryOverhead:     s.d.agent.MemoryOverhead(),
		Volumes:            s.d.agent.Volumes(),
		Leader:             leader.Name,
		Term:               leader.Term,
		StartedAt:          s.d.started,
		Now:                s.d.clock.Now(),
		Up:                 math.Round(time.Since(s.d.started).Seconds()*1000) / 1000,
		CertificateExpires: s.d.source.Current().NotAfter,
		Epoch:              s.d.agent.Epoch().Known().Number,
		Store:              s.d.failover.Status(),
		ReachableNodes:     s.view.reachableNodes(),
	}
}

// Leave removes the node from its cluster. After it succeeds, the node is no longer a member and sends nothing to the
// cluster; the daemon then exits and deletes the remaining data. If the node was already removed, Leave does not
// contact a master.
func (s self) Leave(ctx context.Context) error {
	if !s.d.leaving.CompareAndSwap(false, true) {
		return api.Conflictf("leave the cluster: this node is already leaving; its daemon will exit shortly")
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
	if st.Code == workload.ReasonIdentityInUse {
		e := api.Conflictf("leave the cluster: another machine is using this node's identity and would be removed too")
		if s.d.m.Role == topology.RoleMaster { // its store may be the only copy
			return e.WithHint("power off the machine that you do not want to keep")
		}
		return e.WithHint("if this machine is the copy, run `systemctl stop piccolo && piccolo reset` here; " +
			"the other machine stays in the cluster")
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

// awaitUnseated waits until the other masters have removed this one from the store, because they may need its vote to
// do so.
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
	// haltLimit is the timeout for stopping all containers, regardless of their grace periods.
	haltLimit = 2 * time.Minute
	// haltsAtOnce limits the number of concurrent container stops.
	haltsAtOnce = 8
)

// stopContainers stops the cluster's containers when the node leaves, because they would be unmanaged and may be
// replaced elsewhere. It does not remove them or their data.
func (d *daemon) stopContainers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, haltLimit)
	defer cancel()
	for d.stopRunning(ctx) { // repeat in case a container was just starting
	}
}

// stopRunning stops the cluster's running containers. It reports whether there were any and all of them stopped.
func (d *daemon) stopRunning(ctx context.Context) (stopped bool) {
	engine := d.images.Engine()
	list, err := engine.List(ctx)
	if err != nil {
		d.opts.Logger.Warn("cannot list containers; stop them manually with podman", "error", err)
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
				d.opts.Logger.Warn("cannot stop container; stop it manually with podman",
					"container", c.Name, "error", err)
				return err
			}
			return nil
		})
	}
	return g.Wait() == nil && stopped
}

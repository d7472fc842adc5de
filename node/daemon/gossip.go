package daemon

import (
	"context"
	"errors"
	"net/netip"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology"
)

// onGossipEvent dispatches a gossip event to the components.
func (d *daemon) onGossipEvent(e gossip.Event) {
	if d.master != nil {
		switch e.Kind {
		case gossip.Silent, gossip.Died:
			d.master.Lost(e.Member.ID)
		case gossip.Departed:
			d.master.Departed(e.Member.ID)
		case gossip.Rewired:
			d.master.Rewired()
		}
	}
	d.onNeighbour(e)
	isMaster := e.Member.Meta.Role == string(topology.RoleMaster)
	if isMaster {
		d.failover.HeardEpoch(e.Member.Meta.Epoch)
	}
	switch e.Kind {
	case gossip.Asked: // connectivity is back
		d.reconnect()
		d.agent.Retry()
	case gossip.Joined, gossip.Updated: // the node is reachable or has moved
		d.planRelay.Wake()
		if isMaster {
			d.agent.Retry()
		}
		if isMaster && d.seeker != nil {
			d.seeker.Moved()
		}
	case gossip.Silent, gossip.Died, gossip.Departed:
		wake.Up(d.nodeLost)
		if isMaster {
			d.suspectMaster(e.Member)
		}
	}
}

// wakePodman starts Podman's service when another node seems lost, so that a replacement on this node does not wait for
// it after move_after. The service exits by itself after 5 s.
func (d *daemon) wakePodman(ctx context.Context) error {
	for {
		select {
		case <-d.nodeLost:
			_, _ = d.features.Podman.Version(ctx) // the agent reports a Podman that is down
		case <-ctx.Done():
			return nil
		}
	}
}

// suspectMaster triggers a probe if o is the attached master.
func (d *daemon) suspectMaster(o gossip.Member) {
	at := d.agent.Status().Master
	if attached, err := netip.ParseAddrPort(at); err != nil || attached != o.Meta.API {
		return // another master, or one addressed by name, which is left to the connection's keepalives
	}
	select {
	case d.suspectedMaster <- o:
	default: // a probe is already pending
	}
}

// probeMaster probes the attached master whenever gossip suspects it, and abandons the session if it is unreachable.
func (d *daemon) probeMaster(ctx context.Context) error {
	for {
		var o gossip.Member
		select {
		case o = <-d.suspectedMaster:
		case <-ctx.Done():
			return nil
		}
		at := d.agent.Status().Master
		err := d.mesh.Reach(ctx, o.ID, o.Addr)
		if err == nil || errors.Is(err, gossip.ErrNoPath) || errors.Is(err, gossip.ErrNotRunning) || ctx.Err() != nil {
			continue
		}
		d.opts.Logger.Info("master is unreachable", "master", at, "error", err)
		d.agent.Abandon(at)
	}
}

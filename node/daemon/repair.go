package daemon

import (
	"context"
	"syscall"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/feature/repair"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/network"
)

// ownsPodman reports whether the node uses the machine's Podman, the only one that the podman command manages.
func (d *daemon) ownsPodman() bool { return d.opts.PodmanSocket == config.DefaultPodmanSocket }

// exited reports whether a container's process is known to be gone.
func (d *daemon) exited(pid int) bool { return d.ownsPodman() && syscall.Kill(pid, 0) == syscall.ESRCH }

func (d *daemon) buildRepairs(context.Context) error {
	d.board = &repair.Board{Agent: d.agent, Network: d.network, Address: d.address.Get, Start: d.opts.Start}
	if d.ownsPodman() {
		d.board.Podman = d.features.Podman
	}
	d.repairs = repair.New(repair.Options{
		Table:  d.board.Table(),
		Event:  d.agent.Repaired,
		Warn:   d.agent.Warn,
		Impair: d.agent.Runner().Impair,
		Logger: d.opts.Logger,
	})
	return nil
}

// startRepairs starts the repairs and the watchers that trigger them.
func (d *daemon) startRepairs() {
	if d.network == nil && !d.ownsPodman() {
		return
	}
	s := d.supervisor
	s.start("repairs", d.repairs.Run)
	s.start("network changes", func(ctx context.Context) error {
		return netmon.Altered(ctx, d.opts.Logger, func() { d.repairs.Notify(repair.Links) })
	})
	if d.network != nil {
		s.start("firewall changes", d.watchFirewall)
	}
	if d.ownsPodman() {
		s.start("mount changes", d.watchMounts)
		s.start("Podman's rules", func(ctx context.Context) error {
			return netmon.FirewallLost(ctx, d.opts.Logger, func(ctx context.Context) error {
				return d.board.RulesLost(ctx, d.repairs.Notify)
			})
		})
	}
}

func (d *daemon) watchFirewall(ctx context.Context) error {
	return netmon.FirewallChanged(ctx, d.opts.Logger, func(ctx context.Context) error {
		d.repairs.Notify(repair.Firewall)
		if !d.network.Range().IsValid() {
			return nil
		}
		return network.Trust(ctx)
	})
}

func (d *daemon) watchMounts(ctx context.Context) error {
	// An error is ignored here, because the agent logs the same one.
	if stop, err := hostpath.WatchMounts(func() { d.repairs.Notify(repair.Mounts) }); err == nil {
		defer stop()
	}
	<-ctx.Done()
	return nil
}

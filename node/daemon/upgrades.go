package daemon

import (
	"context"

	"piccolo.io/piccolo/node/feature/upgrade"
)

// buildInstaller creates the component that installs upgrades on this node.
func (d *daemon) buildInstaller(context.Context) error {
	o := upgrade.Options{
		Root: "/", Version: d.opts.Version, Built: d.opts.BuildTime, Socket: d.opts.Socket(), Blobs: d.images,
		Current: d.planIsCurrent, Report: d.agent.SetUpgrade, Logger: d.opts.Logger,
	}
	if d.opts.BeginUpgrade != nil {
		o.Begin = func(ctx context.Context, t upgrade.Trial) error { return d.opts.BeginUpgrade(ctx, t.Encode()) }
	}
	if d.member != nil {
		o.Snapshot = func(ctx context.Context) error {
			_, err := d.snapshots.Save(ctx, d.member)
			return err
		}
	}
	d.installer = upgrade.New(o)
	return nil
}

// planIsCurrent reports whether the node is attached to a master of the given epoch and has applied its latest plan.
func (d *daemon) planIsCurrent(epoch uint64) bool {
	s := d.agent.Status()
	hasNewestPlan := s.PlanConfirmed && s.PlanRevision == s.NewestRevision
	if !s.Mode.Attached() || !hasNewestPlan || s.Contested != 0 {
		return false
	}
	return d.agent.Epoch().Known().Number == epoch
}

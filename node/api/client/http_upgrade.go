package client

import (
	"context"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload/upgradeplan"
)

// Upgrade returns the cluster's most recent upgrade.
func (c *HTTP) Upgrade(ctx context.Context) (upgradeplan.Upgrade, error) {
	return api.GetUpgrade.Call(ctx, c, op.None{})
}

// StartUpgrade starts an upgrade. With dryRun it only returns the planned steps.
func (c *HTTP) StartUpgrade(
	ctx context.Context, r upgradeplan.UpgradeRequest, dryRun bool,
) (upgradeplan.Upgrade, error) {
	return api.StartUpgrade.Call(ctx, c, api.UpgradeStart{Request: r, DryRun: dryRun})
}

// PauseUpgrade prevents further nodes from starting to upgrade.
func (c *HTTP) PauseUpgrade(ctx context.Context) (upgradeplan.Upgrade, error) {
	return api.PauseUpgrade.Call(ctx, c, op.None{})
}

// ResumeUpgrade resumes a paused or stopped upgrade.
func (c *HTTP) ResumeUpgrade(ctx context.Context) (upgradeplan.Upgrade, error) {
	return api.ResumeUpgrade.Call(ctx, c, op.None{})
}

// UndoUpgrade starts rolling back the most recent upgrade.
func (c *HTTP) UndoUpgrade(ctx context.Context) (upgradeplan.Upgrade, error) {
	return api.UndoUpgrade.Call(ctx, c, api.UpgradeOptions{})
}

// PlanUndoUpgrade is a dry run of UndoUpgrade.
func (c *HTTP) PlanUndoUpgrade(ctx context.Context) (upgradeplan.Upgrade, error) {
	return api.UndoUpgrade.Call(ctx, c, api.UpgradeOptions{DryRun: true})
}

// ReleaseKeys lists the release signing keys that the cluster trusts.
func (c *HTTP) ReleaseKeys(ctx context.Context) ([]upgradeplan.ReleaseKey, error) {
	return api.ListReleaseKeys.Call(ctx, c, op.None{})
}

// TrustKey adds a release signing key.
func (c *HTTP) TrustKey(ctx context.Context, key string) (upgradeplan.ReleaseKey, error) {
	return api.TrustKey.Call(ctx, c, api.TrustRequest{Key: key})
}

// DistrustKey removes a release signing key.
func (c *HTTP) DistrustKey(ctx context.Context, id string) error {
	return errOf(api.DistrustKey.Call(ctx, c, id))
}

package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

const upgradePath = "/api/v1/upgrade"

// Upgrade is the cluster's newest.
func (c *HTTP) Upgrade(ctx context.Context) (workload.Upgrade, error) {
	return valueOf(get[workload.Upgrade](ctx, c, upgradePath))
}

// StartUpgrade begins one; with dryRun it only tells what that would do.
func (c *HTTP) StartUpgrade(ctx context.Context, r workload.UpgradeRequest, dryRun bool) (workload.Upgrade, error) {
	return do[workload.Upgrade](ctx, c, http.MethodPut, upgradePath+"?dry_run="+strconv.FormatBool(dryRun), r)
}

// PauseUpgrade lets no further board begin.
func (c *HTTP) PauseUpgrade(ctx context.Context) (workload.Upgrade, error) {
	return do[workload.Upgrade](ctx, c, http.MethodPost, upgradePath+"/pause", nil)
}

// ResumeUpgrade goes on with one that is paused or has stopped.
func (c *HTTP) ResumeUpgrade(ctx context.Context) (workload.Upgrade, error) {
	return do[workload.Upgrade](ctx, c, http.MethodPost, upgradePath+"/resume", nil)
}

// UndoUpgrade begins the way back from the newest.
func (c *HTTP) UndoUpgrade(ctx context.Context) (workload.Upgrade, error) {
	return do[workload.Upgrade](ctx, c, http.MethodPost, upgradePath+"/back", nil)
}

// PlanUndoUpgrade tells what UndoUpgrade would do. A master that does not know the parameter refuses the request.
func (c *HTTP) PlanUndoUpgrade(ctx context.Context) (workload.Upgrade, error) {
	return do[workload.Upgrade](ctx, c, http.MethodPost, upgradePath+"/back?dry_run=true", nil)
}

// ReleaseKeys lists the keys whose releases the cluster installs.
func (c *HTTP) ReleaseKeys(ctx context.Context) ([]workload.ReleaseKey, error) {
	return valueOf(get[[]workload.ReleaseKey](ctx, c, upgradePath+"/keys"))
}

// TrustKey adds one.
func (c *HTTP) TrustKey(ctx context.Context, key string) (workload.ReleaseKey, error) {
	return do[workload.ReleaseKey](ctx, c, http.MethodPost, upgradePath+"/keys", api.TrustRequest{Key: key})
}

// DistrustKey removes one.
func (c *HTTP) DistrustKey(ctx context.Context, id string) error {
	return c.remove(ctx, upgradePath+"/keys/"+url.PathEscape(id))
}

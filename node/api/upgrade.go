package api

import (
	"context"
	"errors"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Upgrades moves the nodes to another release. It is available only on masters.
type Upgrades interface {
	// Upgrade returns the latest upgrade, or store.ErrNotFound if there is none.
	Upgrade() (workload.Upgrade, error)
	Plan(ctx context.Context, r workload.UpgradeRequest) (workload.Upgrade, error)
	Start(ctx context.Context, planned workload.Upgrade, by string) (workload.Upgrade, error)
	Pause(ctx context.Context) (workload.Upgrade, error)
	Resume(ctx context.Context) (workload.Upgrade, error)
	PlanBack(ctx context.Context) (workload.Upgrade, error)
	Back(ctx context.Context, by string) (workload.Upgrade, error)
	Keys(ctx context.Context) ([]workload.ReleaseKey, error)
	Trust(ctx context.Context, key string) (workload.ReleaseKey, error)
	Distrust(ctx context.Context, id string) error
}

// TrustRequest holds a minisign public key: either the whole key file or its last line.
type TrustRequest struct {
	Key string `json:"key"`
}

// GetUpgrade returns the cluster's latest upgrade.
var GetUpgrade = op.Op[op.None, workload.Upgrade]{
	ID: "getUpgrade", Route: "GET /api/v1/upgrade", Summary: "show the latest upgrade", Needs: auth.UpgradesRead,
}

func (s *Service) getUpgrade(_ context.Context, _ auth.Principal, _ op.None) (workload.Upgrade, error) {
	return upgradeAnswer(s.Upgrades.Upgrade())
}

func upgradeAnswer(u workload.Upgrade, err error) (workload.Upgrade, error) {
	if errors.Is(err, store.ErrNotFound) {
		return u, NotFoundf("no upgrade has been started in this cluster").WithHint("run `piccolo upgrade RELEASE` to start one")
	}
	return u, classified(err)
}

// UpgradeOptions holds the parameters for undoing an upgrade.
type UpgradeOptions struct {
	// DryRun only returns the planned steps.
	DryRun bool `query:"dry_run"`
}

// UpgradeStart is a request to start an upgrade.
type UpgradeStart struct {
	// DryRun only returns the planned steps.
	DryRun  bool                    `query:"dry_run"`
	Request workload.UpgradeRequest `body:"json"`
}

// StartUpgrade starts an upgrade to a signed release. The tarballs that a dry run lists must have been uploaded to this
// master as blobs.
var StartUpgrade = op.Op[UpgradeStart, workload.Upgrade]{
	ID: "startUpgrade", Route: "PUT /api/v1/upgrade", Summary: "start an upgrade",
	Needs: auth.UpgradesWrite, Audit: func(UpgradeStart) (string, string) { return "start upgrade", "upgrade" },
}

func (s *Service) startUpgrade(ctx context.Context, p auth.Principal, r UpgradeStart) (workload.Upgrade, error) {
	u, err := s.Upgrades.Plan(ctx, r.Request)
	if err != nil || r.DryRun {
		return upgradeAnswer(u, err)
	}
	for arch, t := range u.Tarballs {
		if blob := s.Blobs.Upload(t.Digest); !blob.Complete {
			return u, Conflictf("the %s tarball of %s is not on this master", arch, u.Version).WithHint("run the command again to resume the upload")
		}
	}
	return upgradeAnswer(s.Upgrades.Start(ctx, u, p.String()))
}

// PauseUpgrade prevents further nodes from starting their upgrade.
var PauseUpgrade = op.Op[op.None, workload.Upgrade]{
	ID: "pauseUpgrade", Route: "POST /api/v1/upgrade/pause", Summary: "pause the upgrade",
	Needs: auth.UpgradesWrite, Audit: func(op.None) (string, string) { return "pause upgrade", "upgrade" },
}

func (s *Service) pauseUpgrade(ctx context.Context, _ auth.Principal, _ op.None) (workload.Upgrade, error) {
	return upgradeAnswer(s.Upgrades.Pause(ctx))
}

// ResumeUpgrade resumes a paused or stopped upgrade.
var ResumeUpgrade = op.Op[op.None, workload.Upgrade]{
	ID: "resumeUpgrade", Route: "POST /api/v1/upgrade/resume", Summary: "resume the upgrade",
	Needs: auth.UpgradesWrite, Audit: func(op.None) (string, string) { return "resume upgrade", "upgrade" },
}

func (s *Service) resumeUpgrade(ctx context.Context, _ auth.Principal, _ op.None) (workload.Upgrade, error) {
	return upgradeAnswer(s.Upgrades.Resume(ctx))
}

// UndoUpgrade restores the binaries that the nodes ran before the latest upgrade.
var UndoUpgrade = op.Op[UpgradeOptions, workload.Upgrade]{
	ID: "undoUpgrade", Route: "POST /api/v1/upgrade/back", Summary: "undo the upgrade",
	Needs: auth.UpgradesWrite, Audit: func(UpgradeOptions) (string, string) { return "undo upgrade", "upgrade" },
}

func (s *Service) undoUpgrade(ctx context.Context, p auth.Principal, r UpgradeOptions) (workload.Upgrade, error) {
	if r.DryRun {
		return upgradeAnswer(s.Upgrades.PlanBack(ctx))
	}
	return upgradeAnswer(s.Upgrades.Back(ctx, p.String()))
}

// ListReleaseKeys lists the keys whose releases may be installed.
var ListReleaseKeys = op.Op[op.None, []workload.ReleaseKey]{
	ID: "listReleaseKeys", Route: "GET /api/v1/upgrade/keys", Summary: "list the trusted release keys",
	Needs: auth.UpgradesRead, Flags: op.NoWait,
}

func (s *Service) listReleaseKeys(ctx context.Context, _ auth.Principal, _ op.None) ([]workload.ReleaseKey, error) {
	return s.Upgrades.Keys(ctx)
}

// TrustKey adds a trusted release key. Only root on a master may call it.
var TrustKey = op.Op[TrustRequest, workload.ReleaseKey]{
	ID: "trustKey", Route: "POST /api/v1/upgrade/keys", Summary: "trust a release key", Needs: auth.UpgradesTrust,
	Audit:   func(TrustRequest) (string, string) { return "trust key", "releases" }, // the text may be a private key
	Created: func(k workload.ReleaseKey) string { return k.ID },
}

func (s *Service) trustKey(ctx context.Context, _ auth.Principal, r TrustRequest) (workload.ReleaseKey, error) {
	return s.Upgrades.Trust(ctx, r.Key)
}

// DistrustKey removes a key that was added to the trusted release keys. Only root on a master may call it.
var DistrustKey = op.Op[string, op.None]{
	ID: "distrustKey", Route: "DELETE /api/v1/upgrade/keys/{id}", Summary: "stop trusting a release key",
	Needs: auth.UpgradesTrust, Audit: func(id string) (string, string) { return "distrust key", id },
}

func (s *Service) distrustKey(ctx context.Context, _ auth.Principal, id string) error {
	err := s.Upgrades.Distrust(ctx, id)
	if errors.Is(err, store.ErrNotFound) {
		return NotFoundf("key %q not found", topology.Shorten(id)).WithHint("run `piccolo upgrade trust` to list the keys")
	}
	return err
}

func (s *Service) serveUpgrades() {
	op.Handle(s.Router, GetUpgrade, s.getUpgrade)
	op.Handle(s.Router, StartUpgrade, s.startUpgrade)
	op.Handle(s.Router, PauseUpgrade, s.pauseUpgrade)
	op.Handle(s.Router, ResumeUpgrade, s.resumeUpgrade)
	op.Handle(s.Router, UndoUpgrade, s.undoUpgrade)
	op.Handle(s.Router, ListReleaseKeys, s.listReleaseKeys)
	op.Handle(s.Router, TrustKey, s.trustKey)
	op.HandleAction(s.Router, DistrustKey, s.distrustKey)
}

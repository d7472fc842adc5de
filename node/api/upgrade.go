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

func (s *Service) serveUpgrades() {
	op.Handle(s.Router, ListReleaseKeys, s.listReleaseKeys)
	op.Handle(s.Router, TrustKey, s.trustKey)
	op.HandleAction(s.Router, DistrustKey, s.distrustKey)
}

// Upgrade returns the cluster's latest upgrade.
func (s *Service) Upgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	if err := s.mayChange(ctx, p, auth.UpgradesRead); err != nil {
		return workload.Upgrade{}, err
	}
	return upgradeAnswer(s.Upgrades.Upgrade())
}

func upgradeAnswer(u workload.Upgrade, err error) (workload.Upgrade, error) {
	if errors.Is(err, store.ErrNotFound) {
		return u, NotFoundf("no upgrade has been started in this cluster").WithHint("run `piccolo upgrade RELEASE` to start one")
	}
	return u, classified(err)
}

// PlanUpgrade returns what StartUpgrade would do. It needs no tarballs.
func (s *Service) PlanUpgrade(ctx context.Context, p auth.Principal, r workload.UpgradeRequest) (workload.Upgrade, error) {
	if err := s.mayChange(ctx, p, auth.UpgradesWrite); err != nil {
		return workload.Upgrade{}, err
	}
	return upgradeAnswer(s.Upgrades.Plan(ctx, r))
}

// StartUpgrade starts an upgrade. The required tarballs must be on this master.
func (s *Service) StartUpgrade(ctx context.Context, p auth.Principal, r workload.UpgradeRequest) (workload.Upgrade, error) {
	return s.changeUpgrade(ctx, p, "start upgrade", func(ctx context.Context) (workload.Upgrade, error) {
		u, err := s.Upgrades.Plan(ctx, r)
		if err != nil {
			return u, err
		}
		for arch, t := range u.Tarballs {
			if blob := s.Blobs.Upload(t.Digest); !blob.Complete {
				return u, Conflictf("the %s tarball of %s is not on this master", arch, u.Version).WithHint("run the command again to resume the upload")
			}
		}
		return s.Upgrades.Start(ctx, u, p.String())
	})
}

// PauseUpgrade prevents further nodes from starting their upgrade.
func (s *Service) PauseUpgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	return s.changeUpgrade(ctx, p, "pause upgrade", func(ctx context.Context) (workload.Upgrade, error) { return s.Upgrades.Pause(ctx) })
}

// ResumeUpgrade resumes a paused or stopped upgrade.
func (s *Service) ResumeUpgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	return s.changeUpgrade(ctx, p, "resume upgrade", func(ctx context.Context) (workload.Upgrade, error) { return s.Upgrades.Resume(ctx) })
}

// PlanUndoUpgrade returns what UndoUpgrade would do.
func (s *Service) PlanUndoUpgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	if err := s.mayChange(ctx, p, auth.UpgradesWrite); err != nil {
		return workload.Upgrade{}, err
	}
	return upgradeAnswer(s.Upgrades.PlanBack(ctx))
}

// UndoUpgrade restores the binaries that the nodes ran before the latest upgrade.
func (s *Service) UndoUpgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	return s.changeUpgrade(ctx, p, "undo upgrade", func(ctx context.Context) (workload.Upgrade, error) { return s.Upgrades.Back(ctx, p.String()) })
}

func (s *Service) changeUpgrade(ctx context.Context, p auth.Principal, operation string, do func(context.Context) (workload.Upgrade, error)) (u workload.Upgrade, err error) {
	ctx, record := s.audit(ctx, p, auth.UpgradesWrite, operation, "upgrade")
	defer record(&err)
	if err := s.mayChange(ctx, p, auth.UpgradesWrite); err != nil {
		return u, err
	}
	return upgradeAnswer(do(ctx))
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

package api

import (
	"context"
	"errors"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Upgrades takes the boards to other releases. Only masters have it.
type Upgrades interface {
	// Upgrade is the newest; store.ErrNotFound for none.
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

// TrustRequest has a public key of minisign: its file, or the last line of that.
type TrustRequest struct {
	Key string `json:"key"`
}

// Upgrade returns the cluster's newest.
func (s *Service) Upgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	if err := s.mayChange(ctx, p, auth.UpgradesRead); err != nil {
		return workload.Upgrade{}, err
	}
	return upgradeAnswer(s.Upgrades.Upgrade())
}

func upgradeAnswer(u workload.Upgrade, err error) (workload.Upgrade, error) {
	if errors.Is(err, store.ErrNotFound) {
		return u, NotFoundf("this cluster has had no upgrade").WithHint("`piccolo upgrade RELEASE` starts one")
	}
	return u, classified(err)
}

// PlanUpgrade tells what StartUpgrade would do, and needs no tarball.
func (s *Service) PlanUpgrade(ctx context.Context, p auth.Principal, r workload.UpgradeRequest) (workload.Upgrade, error) {
	if err := s.mayChange(ctx, p, auth.UpgradesWrite); err != nil {
		return workload.Upgrade{}, err
	}
	return upgradeAnswer(s.Upgrades.Plan(ctx, r))
}

// StartUpgrade begins one. The tarballs that it needs must be on this master.
func (s *Service) StartUpgrade(ctx context.Context, p auth.Principal, r workload.UpgradeRequest) (workload.Upgrade, error) {
	return s.changeUpgrade(ctx, p, "start upgrade", func(ctx context.Context) (workload.Upgrade, error) {
		u, err := s.Upgrades.Plan(ctx, r)
		if err != nil {
			return u, err
		}
		for arch, t := range u.Tarballs {
			if blob := s.Blobs.Upload(t.Digest); !blob.Complete {
				return u, Conflictf("the %s tarball of %s is not on this master", arch, u.Version).WithHint("run the command again: what has come is kept")
			}
		}
		return s.Upgrades.Start(ctx, u, p.String())
	})
}

// PauseUpgrade lets no further board begin.
func (s *Service) PauseUpgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	return s.changeUpgrade(ctx, p, "pause upgrade", func(ctx context.Context) (workload.Upgrade, error) { return s.Upgrades.Pause(ctx) })
}

// ResumeUpgrade goes on with one that is paused or has stopped.
func (s *Service) ResumeUpgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	return s.changeUpgrade(ctx, p, "resume upgrade", func(ctx context.Context) (workload.Upgrade, error) { return s.Upgrades.Resume(ctx) })
}

// PlanUndoUpgrade tells what UndoUpgrade would do.
func (s *Service) PlanUndoUpgrade(ctx context.Context, p auth.Principal) (workload.Upgrade, error) {
	if err := s.mayChange(ctx, p, auth.UpgradesWrite); err != nil {
		return workload.Upgrade{}, err
	}
	return upgradeAnswer(s.Upgrades.PlanBack(ctx))
}

// UndoUpgrade returns the boards to the programs that they had before the newest upgrade.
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

// ReleaseKeys lists the keys whose releases the cluster installs.
func (s *Service) ReleaseKeys(ctx context.Context, p auth.Principal) ([]workload.ReleaseKey, error) {
	if err := s.authorizeChange(p, auth.UpgradesRead); err != nil {
		return nil, err
	}
	keys, err := s.Upgrades.Keys(ctx)
	return keys, classified(err)
}

// TrustKey adds one.
func (s *Service) TrustKey(ctx context.Context, p auth.Principal, r TrustRequest) (key workload.ReleaseKey, err error) {
	ctx, record := s.audit(ctx, p, auth.UpgradesTrust, "trust key", "releases") // not the text: it may be a private key
	defer record(&err)
	if err := s.mayChange(ctx, p, auth.UpgradesTrust); err != nil {
		return key, err
	}
	key, err = s.Upgrades.Trust(ctx, r.Key)
	return key, classified(err)
}

// DistrustKey removes one that was added.
func (s *Service) DistrustKey(ctx context.Context, p auth.Principal, id string) (err error) {
	ctx, record := s.audit(ctx, p, auth.UpgradesTrust, "distrust key", id)
	defer record(&err)
	if err := s.mayChange(ctx, p, auth.UpgradesTrust); err != nil {
		return err
	}
	if err = s.Upgrades.Distrust(ctx, id); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("there is no key %q", topology.Shorten(id)).WithHint("`piccolo upgrade trust` lists them")
	}
	return classified(err)
}

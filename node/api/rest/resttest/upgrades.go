package resttest

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// upgrades has one that has stopped, and a key.
type upgrades struct{}

func (upgrades) Upgrade() (workload.Upgrade, error) {
	at := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	return workload.Upgrade{
		ID: "u1", Version: "v2", Built: at, State: workload.UpgradeStopped, Message: "board: the new program ended", Voters: 1, By: "admin", StartedAt: at,
		Gate: workload.UpgradeGate{Watch: topology.Duration(time.Minute), Timeout: topology.Duration(2 * time.Minute)},
		Steps: []workload.UpgradeStep{{
			Node: "n-1", Name: "board", Role: topology.RoleSub, Arch: "arm64", From: "v1", To: "v2", Restarts: []string{"shop/db-1"},
			State: workload.StepFailed, Message: "the new program ended", StartedAt: at, EndedAt: at,
		}},
	}, nil
}

func (u upgrades) Plan(context.Context, workload.UpgradeRequest) (workload.Upgrade, error) {
	return u.Upgrade()
}

func (upgrades) Start(_ context.Context, planned workload.Upgrade, _ string) (workload.Upgrade, error) {
	return planned, nil
}

func (u upgrades) Pause(context.Context) (workload.Upgrade, error)        { return u.Upgrade() }
func (u upgrades) Resume(context.Context) (workload.Upgrade, error)       { return u.Upgrade() }
func (u upgrades) PlanBack(context.Context) (workload.Upgrade, error)     { return u.Upgrade() }
func (u upgrades) Back(context.Context, string) (workload.Upgrade, error) { return u.Upgrade() }

func (upgrades) Keys(context.Context) ([]workload.ReleaseKey, error) {
	return []workload.ReleaseKey{{ID: "6A1F0C3E9B27D485", Key: "RW", BuiltIn: true}}, nil
}

func (upgrades) Trust(_ context.Context, key string) (workload.ReleaseKey, error) {
	return workload.ReleaseKey{ID: "6A1F0C3E9B27D485", Key: key}, nil
}

func (upgrades) Distrust(context.Context, string) error { return store.ErrNotFound }

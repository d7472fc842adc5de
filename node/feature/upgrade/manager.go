package upgrade

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// manager coordinates upgrades. It is safe for concurrent use.
type manager struct {
	h          *feature.Host
	operations *operation.Service
	upgrade    *records.Set[upgradeplan.Upgrade]
	keys       *records.Direct[upgradeplan.ReleaseKey]
}

const (
	// recordKey is the key of the only upgrade record.
	recordKey = "newest"
	// recheck is the polling interval for a running upgrade. Polling is needed because a lost sub is skipped after a
	// timeout.
	recheck = 10 * time.Second
	// alertKind is the kind of alert raised when an upgrade stops.
	alertKind = "UpgradeStopped"
)

// Serve adds the masters' part of the feature to a node.
func Serve(h *feature.Host) {
	m := &manager{h: h, operations: operation.Of(h)}
	m.upgrade = feature.Open[upgradeplan.Upgrade](h, records.Kind{
		Prefix: "upgrade", Tag: "upgrade", Noun: "upgrade", List: "piccolo upgrade status", Limit: 1,
	})
	m.keys = feature.OpenDirect[upgradeplan.ReleaseKey](h, records.Kind{
		Prefix: "release-keys",
		Tag:    "release-key",
		Noun:   "release key",
		List:   "piccolo upgrade trust",
		Limit:  maxKeys,
		Full:   "run `piccolo upgrade distrust ID` to remove one",
	})
	op.Handle(h.Router, api.GetUpgrade, m.getUpgrade)
	op.Handle(h.Router, api.StartUpgrade, m.startUpgrade)
	op.Handle(h.Router, api.PauseUpgrade, m.pauseUpgrade)
	op.Handle(h.Router, api.ResumeUpgrade, m.resumeUpgrade)
	op.Handle(h.Router, api.UndoUpgrade, m.undoUpgrade)
	op.Handle(h.Router, api.ListReleaseKeys, m.listReleaseKeys)
	op.Handle(h.Router, api.TrustKey, m.trustKey)
	op.HandleAction(h.Router, api.DistrustKey, m.distrustKey)
	h.Reconcile(m.advance, master.NodesChanged|master.ReportsChanged, m.upgrade)
	h.ReleasedAlerts(alertKind, 0, m.alerts)
	h.Hooks.UpgradeOrder = m.order
	h.Upgrading = m.busy
}

func (m *manager) busy() bool {
	r, _ := m.upgrade.Get(recordKey)
	_, installing := r.Value.Installing()
	return installing || r.Value.State == upgradeplan.UpgradeRunning
}

func (m *manager) cluster() cluster {
	c := cluster{leader: m.h.Store.Leader().Name, epoch: m.h.Epoch().Number, now: m.h.Now().Round(0).UTC()}
	for _, n := range m.h.Cluster.Nodes() {
		if n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		b := board{Node: n}
		if progress := m.h.ReportOf(n.ID).Upgrade; progress != nil {
			b.progress = *progress
		}
		for _, i := range m.h.PlanOf(n.ID).Instances {
			if i.Exclusive && !i.Stopped {
				b.exclusive = append(b.exclusive, i.App+"/"+i.Service+"-"+i.Slot)
			}
		}
		c.boards = append(c.boards, b)
	}
	return c
}

// order returns the upgrade order for a node's plan, or nil.
func (m *manager) order(n topology.Node) *upgradeplan.UpgradeOrder {
	if r, ok := m.upgrade.Get(recordKey); ok {
		return order(r.Value, n)
	}
	return nil
}

// alerts returns an alert if the upgrade has stopped.
func (m *manager) alerts() []workload.Alert {
	r, _ := m.upgrade.Get(recordKey)
	if r.Value.State != upgradeplan.UpgradeStopped {
		return nil
	}
	return []workload.Alert{{
		Kind:     alertKind,
		Severity: workload.SeverityError,
		Message:  r.Value.Title() + " has stopped at " + r.Value.Message,
		Hint:     stoppedHint,
	}}
}

func noUpgrade() error {
	return api.NotFoundf("no upgrade has been started in this cluster").
		WithHint("run `piccolo upgrade RELEASE` to start one")
}

// getUpgrade returns the latest upgrade, including the progress of the waiting nodes.
func (m *manager) getUpgrade(context.Context, auth.Principal, op.None) (upgradeplan.Upgrade, error) {
	r, ok := m.upgrade.Get(recordKey)
	if !ok {
		return r.Value, noUpgrade()
	}
	u := r.Value
	c := m.cluster()
	u.Steps = slices.Clone(u.Steps)
	for i, s := range u.Steps {
		p := c.progress(u, s)
		preparing := p.State == upgradeplan.StepFetching || p.State == upgradeplan.StepPrepared
		if s.State == upgradeplan.StepWaiting && preparing {
			u.Steps[i].State = p.State
			u.Steps[i].Message = p.Message
		}
	}
	return u, nil
}

// plan verifies a release and returns the upgrade that startUpgrade would begin.
func (m *manager) plan(ctx context.Context, r upgradeplan.UpgradeRequest) (upgradeplan.Upgrade, error) {
	gate := upgradeplan.UpgradeGate{
		Watch:   cmp.Or(r.Gate.Watch, topology.Duration(upgradeplan.DefaultUpgradeWatch)),
		Timeout: cmp.Or(r.Gate.Timeout, topology.Duration(upgradeplan.DefaultUpgradeTimeout)),
	}
	if err := gate.Validate(); err != nil {
		return upgradeplan.Upgrade{}, err
	}
	manifest, key, err := m.verify(ctx, r)
	if err != nil {
		return upgradeplan.Upgrade{}, err
	}
	if manifest.Time.Before(m.h.Built) {
		return upgradeplan.Upgrade{}, refusal{
			message: "release " + manifest.Version + " is older than this master's binary",
			hint:    "run `piccolo upgrade back` to roll back the last upgrade",
		}
	}
	c := m.cluster()
	u, err := c.plan(manifest, r.Except)
	if err != nil {
		return u, err
	}
	u.Gate = gate
	u.Key = key
	u.NewStore = manifest.Store != store.EtcdVersion()
	u.Message = c.missingMaster()
	return u, nil
}

// startUpgrade replaces the previous upgrade, which must not be running.
func (m *manager) startUpgrade(ctx context.Context, p auth.Principal, r api.UpgradeStart) (upgradeplan.Upgrade, error) {
	u, err := m.plan(ctx, r.Request)
	if err != nil || r.DryRun {
		return u, err
	}
	if err := m.refuseDuringShutdown(); err != nil {
		return u, err
	}
	for arch, t := range u.Tarballs {
		if !m.h.Cluster.HasBlob(t.Digest) {
			return u, api.Conflictf("the %s tarball of %s is not on this master", arch, u.Version).
				WithHint("run the command again to resume the upload")
		}
	}
	return m.change(ctx, func(have upgradeplan.Upgrade) (upgradeplan.Upgrade, error) {
		if have.State == upgradeplan.UpgradeRunning {
			return have, refusal{
				message: have.Title() + " is running",
				hint: "run `piccolo upgrade status` to follow it, " +
					"or `piccolo upgrade pause` before starting another upgrade",
			}
		}
		u.ID = newID()
		u.By = p.String()
		return continuing(u, have), notInstalling(have)
	})
}

func newID() string { return strings.ToLower(rand.Text()[:10]) }

func notInstalling(u upgradeplan.Upgrade) error {
	if s, busy := u.Installing(); busy {
		return refusal{
			message: s.Name + " is in the middle of " + u.Title(),
			hint: "run `piccolo upgrade pause`, " +
				"and try again when `piccolo upgrade status` shows that the node has finished",
		}
	}
	return nil
}

// pauseUpgrade prevents further nodes from starting their upgrade.
func (m *manager) pauseUpgrade(ctx context.Context, _ auth.Principal, _ op.None) (upgradeplan.Upgrade, error) {
	return m.change(ctx, func(u upgradeplan.Upgrade) (upgradeplan.Upgrade, error) {
		if u.State == upgradeplan.UpgradeRunning {
			u.State = upgradeplan.UpgradePaused
			u.Message = ""
		}
		return u, notOver(u)
	}, store.ForRemoval()) // part of removing a key
}

func (m *manager) refuseDuringShutdown() error {
	if m.h.Suspension().Active() {
		return api.Conflictf("cannot upgrade now: a shutdown of the cluster is in progress").
			WithHint("run `piccolo node shutdown` to see its state")
	}
	return nil
}

// resumeUpgrade continues a paused or stopped upgrade.
func (m *manager) resumeUpgrade(ctx context.Context, _ auth.Principal, _ op.None) (upgradeplan.Upgrade, error) {
	if err := m.refuseDuringShutdown(); err != nil {
		return upgradeplan.Upgrade{}, err
	}
	keys, err := m.trusted(ctx)
	if err != nil {
		return upgradeplan.Upgrade{}, err
	}
	return m.change(ctx, func(u upgradeplan.Upgrade) (upgradeplan.Upgrade, error) {
		var distrusted error
		if u.Key != "" && !slices.ContainsFunc(keys, func(k upgradeplan.ReleaseKey) bool { return k.ID == u.Key }) {
			distrusted = refusal{
				message: "key " + u.Key + ", which signed " + u.Version + ", is not trusted",
				hint:    "run `piccolo upgrade trust` to trust it, or `piccolo upgrade back` to roll back",
			}
		}
		return m.cluster().resume(u), cmp.Or(notOver(u), distrusted)
	})
}

func notOver(u upgradeplan.Upgrade) error {
	switch u.State {
	case "":
		return noUpgrade()
	case upgradeplan.UpgradeDone:
		return refusal{
			message: u.Title() + " has finished",
			hint:    "run `piccolo upgrade RELEASE` to start a new upgrade",
		}
	}
	return nil
}

// undoUpgrade rolls the nodes changed by the latest upgrade back to their previous binaries.
func (m *manager) undoUpgrade(
	ctx context.Context, p auth.Principal, o api.UpgradeOptions,
) (upgradeplan.Upgrade, error) {
	if o.DryRun {
		r, _ := m.upgrade.Get(recordKey)
		return m.rollbackOf(r.Value)
	}
	return m.change(ctx, func(u upgradeplan.Upgrade) (upgradeplan.Upgrade, error) {
		back, err := m.rollbackOf(u)
		back.ID = newID()
		back.By = p.String()
		return back, err
	})
}

func (m *manager) rollbackOf(u upgradeplan.Upgrade) (upgradeplan.Upgrade, error) {
	if u.State == "" {
		return u, noUpgrade()
	}
	c := m.cluster()
	for _, r := range m.operations.Records() {
		if r.State == operation.Running {
			c.operation = r.ID
		}
	}
	back, err := c.planBack(u)
	back.Message = c.missingMaster()
	return back, cmp.Or(notInstalling(u), err)
}

// change replaces the upgrade record with the result of next. If there is no record, next receives an empty State.
func (m *manager) change(
	ctx context.Context, next func(upgradeplan.Upgrade) (upgradeplan.Upgrade, error), opts ...store.WriteOption,
) (u upgradeplan.Upgrade, err error) {
	var have store.Record[upgradeplan.Upgrade]
	err = loop.Retry(func() error {
		switch have, err = m.upgrade.Read(ctx, recordKey); {
		case errors.Is(err, store.ErrUnreadable):
			have.Revision = store.AnyRevision
		case err != nil && !errors.Is(err, store.ErrNotFound):
			return err
		}
		if u, err = next(have.Value); err != nil {
			return err
		}
		return records.Commit(ctx, m.upgrade.Put(recordKey, have.Revision, u, opts...))
	}, store.ErrConflict, store.ErrExists)
	if err == nil {
		m.logChanges(have.Value, u)
	}
	return u, err
}

// advance stores the next state and returns the delay until the next check, or 0 to wait for an event.
func (m *manager) advance(ctx context.Context, w records.Writer) time.Duration {
	r, ok := m.upgrade.Get(recordKey)
	if !ok || r.Value.State == upgradeplan.UpgradeDone {
		return 0
	}
	u, next := m.cluster().advance(r.Value)
	if u.State == upgradeplan.UpgradeRunning {
		next = loop.Earlier(next, recheck)
	}
	if reflect.DeepEqual(u, r.Value) {
		return next
	}
	if err := w.Commit(ctx, m.upgrade.Put(recordKey, r.Revision, u)); err != nil {
		m.h.Logger.Debug("cannot advance upgrade", "error", err)
		return time.Second
	}
	m.logChanges(r.Value, u)
	return next
}

func (m *manager) logChanges(before, u upgradeplan.Upgrade) {
	for i, s := range u.Steps {
		if before.ID == u.ID && before.Steps[i].State != s.State {
			severity := workload.SeverityInfo
			if s.State == upgradeplan.StepFailed {
				severity = workload.SeverityError
			}
			m.h.Event(workload.Event{
				Kind: "Upgrade", Node: s.Name, Severity: severity,
				Message: strings.TrimSuffix(fmt.Sprintf("%s → %s: %s: %s", s.From, s.To, s.State, s.Message), ": "),
			})
		}
	}
	if before.ID != u.ID || before.State != u.State {
		m.h.Event(workload.Event{Kind: "Upgrade", Message: u.Title() + " is " + strings.ToLower(string(u.State))})
	}
}

package upgrades

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Options configures a Manager. All fields are required.
type Options struct {
	Store   *store.Member
	Nodes   mirror.Nodes
	Plans   *mirror.Table[workload.Plan]
	Reports *mirror.Table[workload.Report]
	// Keys are the release keys built into this binary, and Built is its commit time.
	Keys  []string
	Built time.Time
	// Epoch is the store's epoch number.
	Epoch uint64
	// Changed is called when the upgrade orders or the alert may have changed. It must not block.
	Changed func()
	// LogEvent records an event in the cluster's log and history.
	LogEvent func(workload.Event)
	Now      func() time.Time
	Logger   *slog.Logger
}

// Manager coordinates upgrades. It is safe for concurrent use.
type Manager struct {
	opts    Options
	upgrade *mirror.Table[workload.Upgrade]
	keys    *store.Collection[workload.ReleaseKey]
	changed chan struct{}
}

const (
	// recordKey is the key of the only upgrade record.
	recordKey = "newest"
	// recheck is the polling interval for a running upgrade. Polling is needed because a lost sub is skipped after a
	// timeout.
	recheck = 10 * time.Second
	// AlertKind is the kind of alert raised when an upgrade stops.
	AlertKind = "UpgradeStopped"
)

// New returns a Manager. It starts no goroutines.
func New(o Options) *Manager {
	m := &Manager{opts: o, keys: store.NewCollection[workload.ReleaseKey](o.Store, "release-keys", "release-key"), changed: make(chan struct{}, 1)}
	m.upgrade = mirror.New(o.Store, o.Logger, "upgrade", "upgrade", func(string, *workload.Upgrade, *workload.Upgrade) {
		m.Wake()
		o.Changed()
	})
	return m
}

// Mirror returns the mirror that the caller must keep in sync.
func (m *Manager) Mirror() mirror.Any { return m.upgrade }

// Wake signals that nodes or their reports have changed. It never blocks.
func (m *Manager) Wake() { wake.Up(m.changed) }

func (m *Manager) cluster() cluster {
	c := cluster{leader: m.opts.Store.Leader().Name, epoch: m.opts.Epoch, now: m.opts.Now().Round(0).UTC()}
	for _, n := range m.opts.Nodes.Values() {
		if n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		b := board{Node: n}
		if r, _ := m.opts.Reports.Get(n.ID); r.Value.Upgrade != nil {
			b.progress = *r.Value.Upgrade
		}
		plan, _ := m.opts.Plans.Get(n.ID)
		for _, i := range plan.Value.Instances {
			if i.Exclusive && !i.Stopped {
				b.exclusive = append(b.exclusive, i.App+"/"+i.Service+"-"+i.Slot)
			}
		}
		c.boards = append(c.boards, b)
	}
	return c
}

// Order returns the upgrade order for a node's plan, or nil.
func (m *Manager) Order(n topology.Node) *workload.UpgradeOrder {
	if r, ok := m.upgrade.Get(recordKey); ok {
		return order(r.Value, n)
	}
	return nil
}

// Alerts returns an alert if the upgrade has stopped.
func (m *Manager) Alerts() []workload.Alert {
	r, _ := m.upgrade.Get(recordKey)
	if r.Value.State != workload.UpgradeStopped {
		return nil
	}
	return []workload.Alert{{
		ID: AlertKind, Kind: AlertKind, Severity: workload.SeverityError, Message: r.Value.Title() + " has stopped at " + r.Value.Message,
		Hint: "run `piccolo upgrade resume` to retry, or `piccolo upgrade back` to roll back",
	}}
}

var errNone = fmt.Errorf("%w: this cluster has never been upgraded", store.ErrNotFound)

// Upgrade returns the latest upgrade, including the progress of the waiting nodes, or store.ErrNotFound.
func (m *Manager) Upgrade() (workload.Upgrade, error) {
	r, ok := m.upgrade.Get(recordKey)
	if !ok {
		return r.Value, errNone
	}
	u, c := r.Value, m.cluster()
	u.Steps = slices.Clone(u.Steps)
	for i, s := range u.Steps {
		if p := c.progress(u, s); s.State == workload.StepWaiting && (p.State == workload.StepFetching || p.State == workload.StepPrepared) {
			u.Steps[i].State, u.Steps[i].Message = p.State, p.Message
		}
	}
	return u, nil
}

// Plan verifies a release and returns the upgrade that Start would begin.
func (m *Manager) Plan(ctx context.Context, r workload.UpgradeRequest) (workload.Upgrade, error) {
	gate := workload.UpgradeGate{
		Watch: cmp.Or(r.Gate.Watch, topology.Duration(workload.DefaultUpgradeWatch)), Timeout: cmp.Or(r.Gate.Timeout, topology.Duration(workload.DefaultUpgradeTimeout)),
	}
	if err := gate.Validate(); err != nil {
		return workload.Upgrade{}, err
	}
	manifest, key, err := m.verify(ctx, r)
	if err != nil {
		return workload.Upgrade{}, err
	}
	if manifest.Time.Before(m.opts.Built) {
		return workload.Upgrade{}, refusal{"release " + manifest.Version + " is older than this master's binary", "run `piccolo upgrade back` to roll back the last upgrade"}
	}
	c := m.cluster()
	u, err := c.plan(manifest, r.Except)
	if err != nil {
		return u, err
	}
	u.Gate, u.Key, u.NewStore, u.Message = gate, key, manifest.Store != store.EtcdVersion(), c.missingMaster()
	return u, topology.Understood(m.opts.Nodes.Masters(), 1, "upgrades")
}

// Start begins an upgrade returned by Plan. It replaces the previous upgrade, which must not be running.
func (m *Manager) Start(ctx context.Context, u workload.Upgrade, by string) (workload.Upgrade, error) {
	return m.change(ctx, func(have workload.Upgrade) (workload.Upgrade, error) {
		if have.State == workload.UpgradeRunning {
			return have, refusal{have.Title() + " is running", "run `piccolo upgrade status` to follow it, or `piccolo upgrade pause` before starting another upgrade"}
		}
		u.ID, u.By = newID(), by
		return continuing(u, have), notInstalling(have)
	})
}

func newID() string { return strings.ToLower(rand.Text()[:10]) }

func notInstalling(u workload.Upgrade) error {
	if s, busy := u.Installing(); busy {
		return refusal{s.Name + " is in the middle of " + u.Title(), "run `piccolo upgrade pause`, and try again when `piccolo upgrade status` shows that the node has finished"}
	}
	return nil
}

// Pause prevents further nodes from starting their upgrade.
func (m *Manager) Pause(ctx context.Context) (workload.Upgrade, error) {
	return m.change(ctx, func(u workload.Upgrade) (workload.Upgrade, error) {
		if u.State == workload.UpgradeRunning {
			u.State, u.Message = workload.UpgradePaused, ""
		}
		return u, notOver(u)
	})
}

// Resume continues a paused or stopped upgrade.
func (m *Manager) Resume(ctx context.Context) (workload.Upgrade, error) {
	keys, err := m.Keys(ctx)
	if err != nil {
		return workload.Upgrade{}, err
	}
	return m.change(ctx, func(u workload.Upgrade) (workload.Upgrade, error) {
		var distrusted error
		if u.Key != "" && !slices.ContainsFunc(keys, func(k workload.ReleaseKey) bool { return k.ID == u.Key }) {
			distrusted = refusal{"key " + u.Key + ", which signed " + u.Version + ", is not trusted", "run `piccolo upgrade trust` to trust it, or `piccolo upgrade back` to roll back"}
		}
		return m.cluster().resume(u), cmp.Or(notOver(u), distrusted)
	})
}

func notOver(u workload.Upgrade) error {
	switch u.State {
	case "":
		return errNone
	case workload.UpgradeDone:
		return refusal{u.Title() + " has finished", "run `piccolo upgrade RELEASE` to start a new upgrade"}
	}
	return nil
}

// PlanBack returns the rollback that Back would begin.
func (m *Manager) PlanBack(ctx context.Context) (workload.Upgrade, error) {
	r, err := m.upgrade.Collection.Get(ctx, recordKey)
	if err != nil {
		return r.Value, err
	}
	return m.rollbackOf(r.Value)
}

// Back rolls the nodes changed by the latest upgrade back to their previous binaries.
func (m *Manager) Back(ctx context.Context, by string) (workload.Upgrade, error) {
	return m.change(ctx, func(u workload.Upgrade) (workload.Upgrade, error) {
		back, err := m.rollbackOf(u)
		back.ID, back.By = newID(), by
		return back, err
	})
}

func (m *Manager) rollbackOf(u workload.Upgrade) (workload.Upgrade, error) {
	if u.State == "" {
		return u, errNone
	}
	c := m.cluster()
	back, err := c.planBack(u)
	back.Message = c.missingMaster()
	return back, cmp.Or(notInstalling(u), err)
}

// change replaces the upgrade record with the result of next. If there is no record, next receives an empty State.
func (m *Manager) change(ctx context.Context, next func(workload.Upgrade) (workload.Upgrade, error)) (u workload.Upgrade, err error) {
	var have store.Record[workload.Upgrade]
	err = loop.Retry(func() error {
		switch have, err = m.upgrade.Collection.Get(ctx, recordKey); {
		case errors.Is(err, store.ErrUnreadable):
			have.Revision = store.AnyRevision
		case err != nil && !errors.Is(err, store.ErrNotFound):
			return err
		}
		if u, err = next(have.Value); err != nil {
			return err
		}
		return m.upgrade.Commit(ctx, m.upgrade.OpPut(recordKey, have.Revision, u))
	}, store.ErrConflict, store.ErrExists)
	if err == nil {
		m.logChanges(have.Value, u)
	}
	return u, err
}

// Lead advances the upgrade until ctx is done.
func (m *Manager) Lead(ctx context.Context, term store.Term) error {
	for loop.Wait(ctx, m.changed, m.advance(ctx, term)) {
	}
	return nil
}

// advance stores the next state and returns the delay until the next check, or 0 to wait for an event.
func (m *Manager) advance(ctx context.Context, term store.Term) time.Duration {
	r, ok := m.upgrade.Get(recordKey)
	if !ok || r.Value.State == workload.UpgradeDone {
		return 0
	}
	u, next := m.cluster().advance(r.Value)
	if u.State == workload.UpgradeRunning {
		next = loop.Earlier(next, recheck)
	}
	if reflect.DeepEqual(u, r.Value) {
		return next
	}
	if err := m.upgrade.Commit(ctx, term.Fence(), m.upgrade.OpPut(recordKey, r.Revision, u)); err != nil {
		m.opts.Logger.Debug("cannot advance upgrade", "error", err)
		return time.Second
	}
	m.logChanges(r.Value, u)
	return next
}

func (m *Manager) logChanges(before, u workload.Upgrade) {
	for i, s := range u.Steps {
		if before.ID == u.ID && before.Steps[i].State != s.State {
			m.opts.LogEvent(workload.Event{
				Kind: "Upgrade", Node: s.Name,
				Message: strings.TrimSuffix(fmt.Sprintf("%s → %s: %s: %s", s.From, s.To, s.State, s.Message), ": "),
			})
		}
	}
	if before.ID != u.ID || before.State != u.State {
		m.opts.LogEvent(workload.Event{Kind: "Upgrade", Message: u.Title() + " is " + strings.ToLower(string(u.State))})
	}
}

package master

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Hooks are the points at which the control plane consults a feature. None may be set to nil.
type Hooks struct {
	// ClaimBoard admits a board that joins with a token for expected boards, and may change its name and labels. The
	// returned operations are committed together with the new node.
	ClaimBoard func(context.Context, workload.Registration) (workload.Registration, []store.Op, error)
	// UpgradeOrder returns the upgrade order for a node's plan, or nil.
	UpgradeOrder func(topology.Node) *upgradeplan.UpgradeOrder
	// AlertsUse reports whether a notification channel uses a secret.
	AlertsUse func(secret string) bool
	// CheckKey authenticates an API token that is not an administrator token, and returns store.ErrNotFound if it is
	// unknown. CheckSession authenticates a user's session. By default, both refuse every credential.
	CheckKey     func(context.Context, auth.Token) (auth.Principal, error)
	CheckSession func(ctx context.Context, user, bearer string) (auth.Principal, error)
	// TokenUsed is called for each request with a valid admin token or key, and must not block. AddLastUse adds the
	// uses that are not stored yet to a list of tokens.
	TokenUsed  func(ctx context.Context, id string)
	AddLastUse func(context.Context, []auth.APIRecord)
	// Related returns the names of the parent cluster, if any, and of the children. See [Master.TopologyChanged].
	Related func() (parent string, children []string)
	// Alerts return the features' current alerts.
	Alerts []AlertSource
	// NodeHint may add to the hint of an alert that a node reports.
	NodeHint func(*workload.Alert)
}

// defaultHooks returns the hooks of a master without features.
func defaultHooks() Hooks {
	return Hooks{
		Related: func() (string, []string) { return "", nil },
		CheckKey: func(context.Context, auth.Token) (auth.Principal, error) {
			return auth.Principal{}, store.ErrNotFound
		},
		CheckSession: func(context.Context, string, string) (auth.Principal, error) {
			return auth.Principal{}, auth.ErrUnauthenticated
		},
		NodeHint:     func(*workload.Alert) {},
		TokenUsed:    func(context.Context, string) {},
		AddLastUse:   func(context.Context, []auth.APIRecord) {},
		AlertsUse:    func(string) bool { return false },
		UpgradeOrder: func(topology.Node) *upgradeplan.UpgradeOrder { return nil },
		ClaimBoard: func(_ context.Context, r workload.Registration) (workload.Registration, []store.Op, error) {
			return r, nil, fmt.Errorf("%w: no board is expected", auth.ErrDenied)
		},
	}
}

// AlertSource lists a feature's current alerts. Each is raised once it has been listed for Delay.
type AlertSource struct {
	Delay time.Duration
	List  func() []workload.Alert
	// Released is the Kind of all listed alerts if their IDs were released without the prefix of the features.
	Released string
}

// featureAlert is the prefix of the IDs of the features' alerts, by which a new leader recognizes them.
const featureAlert = "feature."

func (m *Master) isFeatureAlert(a workload.Alert) bool {
	return strings.HasPrefix(a.ID, featureAlert) ||
		slices.ContainsFunc(m.Hooks.Alerts, func(s AlertSource) bool {
			return s.Released != "" && s.Released == a.Kind
		})
}

func (m *Master) featureConditions() (out []condition) {
	for _, source := range m.Hooks.Alerts {
		for _, a := range source.List() {
			id := alertID(a.Kind, cmp.Or(a.ID, a.Node))
			if strings.Contains(id, "/") || store.ValidateKey(featureAlert+id) != nil {
				// The ID is also part of a route.
				id = fmt.Sprintf("%s-%.6x", a.Kind, sha256.Sum256([]byte(id)))
			}
			a.ID = id
			if source.Released == "" {
				a.ID = featureAlert + id
			}
			out = append(out, condition{Alert: a, delay: source.Delay})
		}
	}
	return out
}

// ReportOf returns a node's last report.
func (m *Master) ReportOf(node string) workload.Report {
	r, _ := m.reports.Get(node)
	return r.Value
}

// LogEvent adds a line to the cluster log, and to the history if this master is the leader.
func (m *Master) LogEvent(e workload.Event) { m.log(e) }

// PlanOf returns a node's stored plan.
func (m *Master) PlanOf(node string) workload.Plan {
	plan, _ := m.plans.Get(node)
	plan.Value.Node = node
	return plan.Value
}

// Date returns the current date and whether it is known. See [pki.Clock.Date].
func (m *Master) Date() (time.Time, bool) {
	if m.opts.Clock == nil {
		return m.opts.Now(), true
	}
	return m.opts.Clock.Date()
}

// RaiseAlert stores an alert and reports whether the stored alert is up to date. It stores none while the cluster is
// suspended.
func (m *Master) RaiseAlert(ctx context.Context, a workload.Alert) bool {
	return m.raiseUnlessSuspended(ctx, a)
}

// ClearAlert deletes an alert and reports whether it is gone.
func (m *Master) ClearAlert(ctx context.Context, id string) bool { return m.clear(ctx, id) }

// TopologyChanged sends the topology to watchers and evaluates the alerts again.
func (m *Master) TopologyChanged() {
	m.publishTopology()
	wake.Up(m.trouble)
}

// JoinToken returns a stored join token, and the operation that deletes it unless it has changed.
func (m *Master) JoinToken(ctx context.Context, id string) (_ auth.JoinRecord, spend store.Op, _ error) {
	r, err := m.tokens.Get(ctx, id)
	return r.Value, m.tokens.OpDelete(id, r.Revision), err
}

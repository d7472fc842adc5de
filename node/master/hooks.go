package master

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// Hooks are the points at which the control plane consults a feature. Each is optional.
type Hooks struct {
	// Silences returns the silences that the notifier must observe.
	Silences func() []alerting.Silence
	// MuteAlert stores the acknowledgment of an alert that stays active.
	MuteAlert func(context.Context, alerting.Silence) error
	// ClaimBoard admits a board that joins with a token for expected boards, and may change its name and labels. The
	// returned operations are committed together with the new node.
	ClaimBoard func(context.Context, workload.Registration) (workload.Registration, []store.Op, error)
	// Alerts return the features' current alerts.
	Alerts []AlertSource
}

// AlertSource lists a feature's current alerts. Each is raised once it has been listed for Delay.
type AlertSource struct {
	Delay time.Duration
	List  func() []workload.Alert
}

// featureAlert is the prefix of the IDs of the features' alerts, by which a new leader recognizes them.
const featureAlert = "feature."

func (m *Master) featureConditions() (out []condition) {
	for _, source := range m.Hooks.Alerts {
		for _, a := range source.List() {
			id := alertID(a.Kind, cmp.Or(a.ID, a.Node))
			if strings.Contains(id, "/") || store.ValidateKey(featureAlert+id) != nil { // the ID is also part of a route
				id = fmt.Sprintf("%s-%.6x", a.Kind, sha256.Sum256([]byte(id)))
			}
			a.ID = featureAlert + id
			out = append(out, condition{a, source.Delay})
		}
	}
	return out
}

// FeatureReport returns a feature's part of a node's last report, or nil.
func (m *Master) FeatureReport(node, name string) json.RawMessage {
	r, _ := m.reports.Get(node)
	return r.Value.Features[name]
}

// LogEvent adds a line to the cluster log, and to the history if this master is the leader.
func (m *Master) LogEvent(e workload.Event) { m.log(e) }

// OwnPlan returns the plan of this master's node.
func (m *Master) OwnPlan() workload.Plan {
	plan, _ := m.plans.Get(m.opts.Self)
	plan.Value.Node = m.opts.Self
	return plan.Value
}

// Date returns the current date and whether it is known. See [pki.Clock.Date].
func (m *Master) Date() (time.Time, bool) {
	if m.opts.Clock == nil {
		return m.opts.Now(), true
	}
	return m.opts.Clock.Date()
}

func (m *Master) silences() []alerting.Silence {
	if m.Hooks.Silences == nil {
		return nil
	}
	return m.Hooks.Silences()
}

// MuteAlert stops the reminders for the active alert that s names.
func (m *Master) MuteAlert(ctx context.Context, s alerting.Silence) error {
	if m.Hooks.MuteAlert == nil {
		return errors.ErrUnsupported
	}
	return m.Hooks.MuteAlert(ctx, s)
}

func (m *Master) claimBoard(ctx context.Context, r workload.Registration) (workload.Registration, []store.Op, error) {
	if m.Hooks.ClaimBoard == nil {
		return r, nil, fmt.Errorf("%w: no board is expected", auth.ErrDenied)
	}
	return m.Hooks.ClaimBoard(ctx, r)
}

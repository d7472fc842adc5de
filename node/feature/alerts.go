package feature

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
)

// ReleasedAlerts is like AlertsAfter for one kind of alert whose IDs were released without the prefix of the features.
func (h *Host) ReleasedAlerts(kind string, delay time.Duration, list func() []workload.Alert) {
	h.Hooks.Alerts = append(h.Hooks.Alerts, master.AlertSource{Delay: delay, List: list, Released: kind})
}

// RaiseAlert stores an alert that stays active until ClearAlert, and reports whether it succeeded. Use Alerts instead
// if a new leader can recompute the condition at once.
func (h *Host) RaiseAlert(ctx context.Context, a workload.Alert) bool {
	return h.master.RaiseAlert(ctx, a)
}

// ClearAlert deletes an alert and reports whether it is gone.
func (h *Host) ClearAlert(ctx context.Context, id string) bool { return h.master.ClearAlert(ctx, id) }

// DismissAlert deletes an alert about a past event. See [master.Master.AcknowledgeAlert].
func (h *Host) DismissAlert(ctx context.Context, id string) error {
	return h.master.AcknowledgeAlert(ctx, id)
}

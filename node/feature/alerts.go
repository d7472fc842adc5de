package feature

import (
	"time"

	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
)

// ReleasedAlerts is like AlertsAfter for one kind of alert whose IDs were released without the prefix of the features.
func (h *Host) ReleasedAlerts(kind string, delay time.Duration, list func() []workload.Alert) {
	h.Hooks.Alerts = append(h.Hooks.Alerts, master.AlertSource{Delay: delay, List: list, Released: kind})
}

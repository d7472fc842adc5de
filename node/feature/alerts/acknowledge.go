package alerts

import (
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func (m *manager) acknowledgeAlert(ctx context.Context, p auth.Principal, id string) error {
	_, err := m.clearAlert(ctx, p, id, false)
	return err
}

func (m *manager) acknowledge(ctx context.Context, p auth.Principal, id string) (api.Acknowledgement, error) {
	return m.clearAlert(ctx, p, id, true)
}

func (m *manager) clearAlert(
	ctx context.Context, p auth.Principal, id string, muteIfActive bool,
) (out api.Acknowledgement, err error) {
	alerts := m.h.Cluster.Alerts()
	var app, node string
	if i := slices.IndexFunc(alerts, func(a workload.Alert) bool { return a.ID == id }); i >= 0 {
		app = alerts[i].App
		node = alerts[i].Node
	}
	if err := auth.Authorize(p, auth.AlertsWrite, auth.OfApp(app)); err != nil {
		return out, err
	}
	switch err = m.h.DismissAlert(ctx, id); {
	case errors.Is(err, store.ErrNotFound):
		return out, api.NotFoundf("active alert %q not found", topology.Shorten(id)).
			WithHint("run `piccolo alert ls` to list the alerts")
	case errors.Is(err, topology.ErrTransition) && muteIfActive:
		err = m.silencer.muteAlert(ctx, alerting.Silence{Alert: id, App: app, Node: node, By: p.String()})
		out.Stands = true
	case errors.Is(err, topology.ErrTransition):
		return out, api.Conflictf("acknowledge alert %s: %w", topology.Shorten(id), err).
			WithHint("run `piccolo alert ls` to see how to fix it")
	}
	return out, err
}

package cli

import (
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) alertCommands() []command {
	return []command{{
		path: "alert", usage: "manage alerts, silences and notifications",
		examples: []string{"piccolo alert ls", "piccolo alert ack ID", "piccolo alert apply alerts.yaml", "piccolo alert test phone"},
	}, {
		path: "alert ls", usage: "list active alerts, errors first",
		help:     "Use -o wide to show suggested fixes. A sub lists only its own alerts.",
		examples: []string{"piccolo alert ls", "piccolo alert ls -o wide"},
		flags:    []ucli.Flag{staleFlag()},
		run:      a.listAlerts,
	}}
}

func (a *app) listAlerts(c *ucli.Context, conn *client.HTTP, _ []string) error {
	columns := []string{"SEVERITY", "NODE", "ALERT", "AGE", "ID"}
	if a.wide() {
		columns = append(columns, "HINT")
	}
	return showTable(a, cached(a, (*client.HTTP).Alerts), "No active alerts.", columns, func(al workload.Alert) []any {
		if al.Node == "" {
			al.NodeName = "cluster"
		}
		if al.Silenced != "" {
			al.Message += " (" + al.Silenced + ")"
		}
		return []any{string(al.Severity), al.NodeName, al.Message, op.Age(al.RaisedAt), al.ID, al.Hint}[:len(columns)]
	})(c, conn, nil)
}

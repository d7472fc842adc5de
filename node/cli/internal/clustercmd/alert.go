package clustercmd

import (
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
)

// AlertCommands returns the commands below `piccolo alert`.
func (a *Commands) AlertCommands() []kit.Command {
	return []kit.Command{{
		Path:  "alert",
		Usage: "manage alerts, silences and notifications",
		Examples: []string{
			"piccolo alert ls",
			"piccolo alert ack ID",
			"piccolo alert add phone ntfy https://ntfy.sh/YOUR-TOPIC",
			"piccolo alert test phone",
		},
	}, {
		Path:     "alert ls",
		Usage:    "list active alerts, errors first",
		Help:     "Use -o wide to show suggested fixes. A sub lists only its own alerts.",
		Examples: []string{"piccolo alert ls", "piccolo alert ls -o wide"},
		Flags:    []ucli.Flag{kit.StaleFlag()},
		Run:      a.listAlerts,
	}}
}

func (a *Commands) listAlerts(c *ucli.Context, conn *client.HTTP, _ []string) error {
	columns := []string{"SEVERITY", "NODE", "ALERT", "AGE", "ID"}
	if a.Wide() {
		columns = append(columns, "HINT")
	}
	row := func(al workload.Alert) []any {
		if al.Node == "" {
			al.NodeName = "cluster"
		}
		if al.Silenced != "" {
			al.Message += " (" + al.Silenced + ")"
		}
		return []any{string(al.Severity), al.NodeName, al.Message, op.Age(al.RaisedAt), al.ID, al.Hint}[:len(columns)]
	}
	alerts := kit.Cached(a.Session, (*client.HTTP).Alerts)
	return kit.ShowTable(a.Session, alerts, "No active alerts.", columns, row)(c, conn, nil)
}

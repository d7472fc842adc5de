package cli

import (
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) alertCommand() *ucli.Command {
	return &ucli.Command{
		Name: "alert", Usage: "manage alerts, silences and notifications",
		Description: examples("piccolo alert ls", "piccolo alert ack ID", "piccolo alert apply alerts.yaml", "piccolo alert test phone"),
		Subcommands: slices.Concat([]*ucli.Command{a.alertListCommand(), a.alertAckCommand()}, a.alertConfigCommands()),
	}
}

func (a *app) alertListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list active alerts, errors first",
		Description: "Use -o wide to show suggested fixes. A sub lists only its own alerts.\n\n" + examples("piccolo alert ls", "piccolo alert ls -o wide"),
		Flags:       []ucli.Flag{staleFlag()},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			answer, err := look(a, c, conn, (*client.HTTP).Alerts)
			if err != nil {
				return err
			}
			return a.printTable(answer.Value, a.alertTable(answer.Value), "No active alerts.")
		}),
	}
}

func (a *app) alertTable(alerts []workload.Alert) *grid {
	g := &grid{app: a, head: []string{"SEVERITY", "NODE", "ALERT", "AGE", "ID"}}
	if a.wide() {
		g.head = append(g.head, "HINT")
	}
	for _, al := range alerts {
		node := al.NodeName
		if al.Node == "" {
			node = "cluster"
		}
		if al.Silenced != "" {
			al.Message += " (" + al.Silenced + ")"
		}
		row := []string{string(al.Severity), node, al.Message, age(al.RaisedAt, a.now()), al.ID}
		if a.wide() {
			row = append(row, al.Hint)
		}
		g.add(row...)
	}
	return g
}

func (a *app) alertAckCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ack", Usage: "acknowledge an alert", ArgsUsage: "ID",
		Description: "An alert about a past event is removed. Any other alert stays active until its cause is resolved, but is no longer repeated or escalated.\n\n" +
			examples("piccolo alert ack NodeLost-n-6763e580b377"),
		Action: a.serverAction([]string{"ID"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			answer, err := conn.Acknowledge(c.Context, arg[0])
			if err != nil {
				return err
			}
			stands := ""
			if answer.Stands {
				stands = " It stays active until its cause is resolved, but no reminders are sent."
			}
			return a.printLine(done{"acknowledged"}, "Alert %s acknowledged.%s\n", plain(arg[0]), stands)
		}),
	}
}

package cli

import (
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) alertCommand() *ucli.Command {
	return &ucli.Command{
		Name: "alert", Usage: "list and acknowledge alerts",
		Description: examples("piccolo alert ls", "piccolo alert ack ID"),
		Subcommands: []*ucli.Command{a.alertListCommand(), a.alertAckCommand()},
	}
}

func (a *app) alertListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the alerts that stand, errors first",
		Description: "With -o wide also what to try. A sub lists its own.\n\n" + examples("piccolo alert ls", "piccolo alert ls -o wide"),
		Flags:       []ucli.Flag{staleFlag()},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			answer, err := look(a, c, conn, (*client.HTTP).Alerts)
			if err != nil {
				return err
			}
			return a.printTable(answer.Value, a.alertTable(answer.Value), "No alert stands.")
		}),
	}
}

func (a *app) alertTable(alerts []workload.Alert) *grid {
	g := &grid{app: a, head: []string{"SEVERITY", "NODE", "ALERT", "AGE", "ID"}}
	if a.wide() {
		g.head = append(g.head, "TRY")
	}
	for _, al := range alerts {
		node := al.NodeName
		if al.Node == "" {
			node = "cluster"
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
		Name: "ack", Usage: "take away an alert of something that is over", ArgsUsage: "ID",
		Description: "Other alerts end by themselves, with their cause.\n\n" + examples("piccolo alert ack StoreRestored-n-6763e580b377"),
		Action:      a.changeAction("ID", (*client.HTTP).AcknowledgeAlert, "acknowledged", "Alert %s is acknowledged.\n"),
	}
}

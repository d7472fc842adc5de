package cli

import (
	"cmp"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/topology"
)

func (a *app) silenceCommands() []*ucli.Command {
	return []*ucli.Command{
		{
			Name: "silence", Usage: "mute notifications for matching alerts temporarily",
			Description: "A silence applies to alerts that match all given filters, or to all alerts if there are no filters. Alerts that are still active when it expires are sent then.\n\n" +
				examples("piccolo alert silence --node roof --for 2h --comment 'new cable'", "piccolo alert silence --app shop --kind AppDown --for 30m"),
			Flags: []ucli.Flag{
				&ucli.GenericFlag{Name: "for", Value: new(days(time.Hour)), DefaultText: "1h", Usage: "`DURATION` of the silence"},
				&ucli.StringFlag{Name: "app", Usage: "match only alerts for `APP`"},
				&ucli.StringFlag{Name: "node", Usage: "match only alerts for `NODE`"},
				&ucli.StringFlag{Name: "kind", Usage: "match only alerts of `KIND`, such as NodeLost or Rule/hot"},
				&ucli.StringFlag{Name: "comment", Usage: "`TEXT` shown in the list"},
			},
			Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
				s, err := conn.AddSilence(c.Context, api.SilenceRequest{
					App: c.String("app"), Node: c.String("node"), Kind: c.String("kind"), For: topology.Duration(c.Duration("for")), Comment: c.String("comment"),
				})
				if err != nil {
					return err
				}
				unmatched := "" // warn about a possibly mistyped kind
				if standing, err := conn.Alerts(c.Context); err == nil && s.Kind != "" && !slices.ContainsFunc(standing.Value, s.Matches) {
					unmatched = " No active alert matches it. Run `piccolo alert ls` to see the kinds of the active alerts."
				}
				return a.printLine(s, "Silence %s created for %s, until %s.%s\n", plain(s.ID), plain(silenced(s)), s.Until.Local().Format(time.DateTime), unmatched)
			}),
		},
		{
			Name: "silences", Usage: "list the silences and acknowledgements", Description: examples("piccolo alert silences"), Flags: []ucli.Flag{staleFlag()},
			Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
				answer, err := look(a, c, conn, (*client.HTTP).Silences)
				if err != nil {
					return err
				}
				g := &grid{app: a, head: []string{"ID", "FOR", "ENDS", "BY", "COMMENT"}}
				for _, s := range answer.Value {
					ends := "with the alert"
					if s.Alert == "" {
						ends = ago(s.Until, a.now())
					}
					g.add(s.ID, silenced(s), ends, s.By, s.Comment)
				}
				return a.printTable(answer.Value, g, "No silences found.")
			}),
		},
		{
			Name: "unsilence", Usage: "remove a silence or an acknowledgement", ArgsUsage: "ID", Description: examples("piccolo alert unsilence k3m7x2qa"),
			Action: a.changeAction("ID", (*client.HTTP).RemoveSilence, "removed", "Silence %s removed.\n"),
		},
	}
}

// silenced describes the alerts that s matches.
func silenced(s alerting.Silence) string {
	if s.Alert != "" {
		return "alert " + s.Alert
	}
	var parts []string
	for _, part := range [][2]string{{"app", s.App}, {"node", s.NodeName}, {"kind", s.Kind}} {
		if part[1] != "" {
			parts = append(parts, part[0]+" "+part[1])
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "all alerts")
}

package alerts

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

func silenceCommands() []op.Command {
	return []op.Command{{
		Path: "alert silence", Usage: "mute notifications for matching alerts temporarily",
		Help: "A silence applies to alerts that match all given filters, or to all alerts if there are no filters. " +
			"Alerts that are still active when it expires are sent then.",
		Examples: []string{
			"piccolo alert silence --node roof --for 2h --comment 'new cable'",
			"piccolo alert silence --app shop --kind AppDown --for 30m",
		},
		Action: op.Custom(runSilence),
	}, {
		Path: "alert silences", Usage: "list the silences and acknowledgements", Stale: true,
		Action: op.Table(ListSilences, "No silences found.", []string{"ID", "FOR", "ENDS", "BY", "COMMENT"},
			func(s alerting.Silence) []any {
				var ends any = s.Until
				if s.Alert != "" {
					ends = "with the alert"
				}
				return []any{s.ID, describe(s), ends, s.By, s.Comment}
			}),
	}, {
		Path: "alert unsilence", Args: "ID", Usage: "remove a silence or an acknowledgement",
		Examples: []string{"piccolo alert unsilence k3m7x2qa"},
		Action:   op.Done(RemoveSilence, "removed", func(id string) string { return "Silence " + id + " removed." }),
	}}
}

type silenceFlags struct {
	For     topology.Duration `help:"{DURATION} of the silence" default:"1h"`
	App     string            `help:"match only alerts for {APP}"`
	Node    string            `help:"match only alerts for {NODE}"`
	Kind    string            `help:"match only alerts of {KIND}, such as NodeLost or Rule/hot"`
	Comment string            `help:"{TEXT} shown in the list"`
}

// runSilence creates a silence, and warns if its kind may be mistyped.
func runSilence(ctx context.Context, c op.Doer, f silenceFlags) (op.Output, error) {
	request := api.SilenceRequest{App: f.App, Node: f.Node, Kind: f.Kind, For: f.For, Comment: f.Comment}
	s, err := AddSilence.Call(ctx, c, request)
	if err != nil {
		return op.Output{}, err
	}
	text := fmt.Sprintf("Silence %s created for %s, until %s.",
		s.ID, describe(s), s.Until.Local().Format(time.DateTime))
	alerts, err := api.ListAlerts.Call(ctx, c, op.None{})
	if err == nil && s.Kind != "" && !slices.ContainsFunc(alerts, s.Matches) {
		text += " No active alert matches it. Run `piccolo alert ls` to see the kinds of the active alerts."
	}
	return op.Output{Value: s, Text: text}, nil
}

// describe names the alerts that s matches.
func describe(s alerting.Silence) string {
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

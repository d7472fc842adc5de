package alerts

import (
	"context"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return append([]op.Command{{
		Path: "alert ack", Args: "ID", Usage: "acknowledge an alert",
		Help: "An alert about a past event is removed. " +
			"Any other alert stays active until its cause is resolved, but is no longer repeated or escalated.",
		Examples: []string{"piccolo alert ack NodeLost-n-6763e580b377"},
		Action:   op.Custom(runAcknowledge),
	}, addCommand(), {
		Path: "alert config", Usage: "print the channels, rules and routes as input for `alert apply`",
		Examples: []string{"piccolo alert config > alerts.yaml"},
		Action:   op.Custom(runConfig),
	}, {
		Path: "alert apply", Args: "FILE", Usage: "replace the channels, rules and routes from a file",
		Help: "FILE is a YAML file, or - for standard input. " +
			"This example notifies a phone of all warnings and errors, and of overheating nodes:\n\n" +
			"  channels:\n" +
			"    - {name: phone, type: ntfy, url: \"https://ntfy.sh/YOUR-TOPIC\"}\n" +
			"  rules:\n" +
			"    - name: hot\n" +
			"      when: any(nodes, .temperature > 75)\n" +
			"      clear: all(nodes, .temperature < 70)\n" +
			"      for: 5m",
		Examples: []string{"piccolo alert apply alerts.yaml", "piccolo alert apply --dry-run alerts.yaml"},
		Action:   op.Custom(runApply),
	}, {
		Path: "alert test", Args: "CHANNEL", Usage: "send a test notification to a channel and show the response",
		Examples: []string{"piccolo alert test phone"},
		Action: op.Line(api.TestChannel, func(_ string, r alerting.TestResult) string {
			return "Channel " + r.Channel + " accepted the notification: " + r.Answer
		}),
	}}, silenceCommands()...)
}

func runAcknowledge(ctx context.Context, c op.Doer, id string) (op.Output, error) {
	answer, err := api.Acknowledge.Call(ctx, c, id)
	text := "Alert " + id + " acknowledged."
	if answer.Stands {
		text += " It stays active until its cause is resolved, but no reminders are sent."
	}
	return op.Output{Value: op.Outcome{Done: "acknowledged"}, Text: text}, err
}

func runConfig(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	config, err := api.GetAlertConfig.Call(ctx, c, op.None{})
	if err == nil && len(config.Channels) == 0 {
		op.TerminalOf(ctx).Note("No channels are configured, so no notifications are sent. " +
			"See `piccolo alert add --help`.")
	}
	return op.Output{Value: config, YAML: true}, err
}

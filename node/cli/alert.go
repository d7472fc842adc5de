package cli

import (
	"fmt"
	"io"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/alerting"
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
	}, {
		path: "alert ack", args: "ID", usage: "acknowledge an alert",
		help: "An alert about a past event is removed. Any other alert stays active until its cause is resolved, but is no longer " +
			"repeated or escalated.",
		examples: []string{"piccolo alert ack NodeLost-n-6763e580b377"},
		run: func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			answer, err := conn.Acknowledge(c.Context, arg[0])
			if err != nil {
				return err
			}
			note := ""
			if answer.Stands {
				note = " It stays active until its cause is resolved, but no reminders are sent."
			}
			return a.printLine(op.Outcome{Done: "acknowledged"}, "Alert %s acknowledged.%s\n", arg[0], note)
		},
	}, {
		path: "alert config", usage: "print the channels, rules and routes as input for `alert apply`",
		examples: []string{"piccolo alert config > alerts.yaml"},
		run: func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			config, err := conn.AlertConfig(c.Context)
			if err != nil {
				return err
			}
			if len(config.Channels) == 0 {
				a.notef("No channels are configured, so no notifications are sent. See `piccolo alert apply --help`.")
			}
			return a.print(config, func(w io.Writer) { _ = writeYAML(w, config) }) // encoding plain values to a buffer cannot fail
		},
	}, {
		path: "alert apply", args: "FILE", usage: "replace the channels, rules and routes from a file",
		help: "FILE is a YAML file, or - for standard input. This example notifies a phone of all warnings and errors, and of " +
			"overheating nodes:\n\n  channels:\n    - {name: phone, type: ntfy, url: \"https://ntfy.sh/YOUR-TOPIC\"}\n  rules:\n" +
			"    - name: hot\n      when: any(nodes, .temperature > 75)\n      clear: all(nodes, .temperature < 70)\n      for: 5m",
		examples: []string{"piccolo alert apply alerts.yaml", "piccolo alert apply --dry-run alerts.yaml"},
		flags:    []ucli.Flag{&ucli.BoolFlag{Name: "dry-run", Usage: "validate the file without applying it"}},
		run:      a.applyAlertConfig,
	}, {
		path: "alert test", args: "CHANNEL", usage: "send a test notification to a channel and show the response",
		examples: []string{"piccolo alert test phone"},
		run: showPage(a, byName((*client.HTTP).TestChannel), func(w io.Writer, r alerting.TestResult) {
			fmt.Fprintf(w, "Channel %s accepted the notification: %s\n", sanitize(r.Channel), sanitize(r.Answer))
		}),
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

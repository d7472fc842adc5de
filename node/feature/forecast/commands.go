package forecast

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload/loss"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path:  "forecast",
		Args:  "[NODE]",
		Usage: "show what the loss of each node would do",
		Help: "With a node or a site, lists each service, volume and endpoint that is affected, and the change that " +
			"removes each weakness. It changes nothing.",
		Examples: []string{"piccolo forecast", "piccolo forecast pi2", "piccolo forecast --site barn"},
		Action:   op.Custom(show),
	}}
}

func show(ctx context.Context, c op.Doer, q ForecastQuery) (op.Output, error) {
	f, err := Get.Call(ctx, c, q)
	if err != nil {
		return op.Output{}, err
	}
	out := overview(f)
	if losses := slices.Concat(f.Nodes, f.Sites); q != (ForecastQuery{}) && len(losses) == 1 {
		out = details(losses[0])
	}
	out.Value = f
	return out, nil
}

func changes(l loss.Loss) string {
	if l.Quorum {
		return "accepted"
	}
	return "need a person"
}

func overview(f loss.Forecast) op.Output {
	out := op.Output{Columns: []string{"IF LOST", "CHANGES", "SERVICES", "DATA"}, Text: "No node is reachable."}
	for _, l := range f.Nodes {
		out.Rows = append(out.Rows, []any{l.Name, changes(l), l.ServicesSummary, l.DataSummary})
		if out.Footer == nil && len(remedies(l)) > 0 {
			out.Footer = []string{"", "Run `piccolo forecast " + l.Name + "` for a node's details and remedies."}
		}
	}
	for _, l := range f.Sites {
		out.Rows = append(out.Rows, []any{"site " + l.Name, changes(l), l.ServicesSummary, l.DataSummary})
	}
	return out
}

func details(l loss.Loss) op.Output {
	services := op.Output{Columns: []string{"SERVICE", "FORECAST"}}
	for _, s := range l.Services {
		services.Rows = append(services.Rows, []any{s.Ref(), describeService(s)})
	}
	data := op.Output{Columns: []string{"DATA", "FORECAST"}}
	for _, d := range l.Data {
		data.Rows = append(data.Rows, []any{d.Ref(), describeData(d)})
	}
	endpoints := op.Output{Columns: []string{"ENDPOINT", "FORECAST"}}
	for _, e := range l.Endpoints {
		endpoints.Rows = append(endpoints.Rows, []any{e.Kind + " " + e.Name, describeEndpoint(e)})
	}
	headline := "Without " + l.Name + ", the masters still accept changes."
	if !l.Quorum {
		headline = "Without " + l.Name + ", the masters have no quorum: nothing moves until a person steps in."
	}
	out := op.Output{Page: []string{headline}, Tables: []op.Output{services, data, endpoints}}
	if len(l.Services)+len(l.Data) == 0 {
		out.Page = append(out.Page, "No service and no data is affected.")
	}
	if lines := remedies(l); len(lines) > 0 {
		out.Footer = append([]string{"", "Remedies:"}, lines...)
	}
	return out
}

func describeService(s loss.ServiceFate) string {
	nodes := strings.Join(s.Nodes, ", ")
	switch s.Fate {
	case loss.Answers:
		return "keeps answering on " + nodes
	case loss.Moves:
		return fmt.Sprintf("moves to %s after %s", nodes, time.Duration(s.After))
	case loss.Impaired:
		return "runs on " + nodes + ", but " + s.Reason
	}
	return "stays down: " + s.Reason
}

func describeData(d loss.DataFate) string {
	var lag string
	if d.MaxLoss > 0 {
		lag = fmt.Sprintf(", except for up to %s of writes", time.Duration(d.MaxLoss))
	}
	switch d.Fate {
	case loss.Stays:
		return "stays on " + d.Node + ", and loses a copy"
	case loss.Follows:
		return "follows to " + d.Node + lag
	case loss.Safe:
		return "is safe on " + d.Node + lag + ", but needs a person"
	case loss.Behind:
		return "may lose its last writes: the copy on " + d.Node + " is behind"
	case loss.Empty:
		return "starts empty on another node"
	case loss.FromBackup:
		if d.BackupAt.IsZero() {
			return "needs a backup from " + d.Backup + ", which the masters have not read yet"
		}
		return "returns from the backup of " + d.BackupAt.Local().Format(time.DateTime) + " on " + d.Backup
	}
	return "is lost with the card: " + d.Reason
}

func describeEndpoint(e loss.EndpointFate) string {
	service := e.App + "/" + e.Service
	nodes := strings.Join(e.Nodes, ", ")
	switch {
	case e.App == "" && e.Fate == loss.Down:
		return "stays down: " + e.Reason
	case e.App == "":
		return "moves to " + strings.Join(e.Nodes, " or ")
	case e.Fate == loss.Down:
		return "stays down with " + service
	case e.Fate == loss.Impaired:
		return "reaches " + service + ", which lacks a dependency"
	case e.Fate == loss.Moves:
		return "answers on " + nodes + " once " + service + " has moved"
	}
	return "keeps answering on " + nodes
}

// remedies returns a line for each distinct remedy, with what it is for.
func remedies(l loss.Loss) (lines []string) {
	var order []string
	subjects := map[string][]string{}
	add := func(subject string, r loss.Remedy) {
		if r.Text == "" || slices.Contains(subjects[r.Text], subject) {
			return
		}
		if subjects[r.Text] == nil {
			order = append(order, r.Text)
		}
		subjects[r.Text] = append(subjects[r.Text], subject)
	}
	add("the quorum", l.Remedy)
	for _, s := range l.Services {
		add(s.Ref(), s.Remedy)
	}
	for _, d := range l.Data {
		add(d.Ref(), d.Remedy)
	}
	for _, e := range l.Endpoints {
		if e.App == "" {
			add(e.Name, e.Remedy)
		}
	}
	for _, text := range order {
		lines = append(lines, "  "+strings.Join(subjects[text], ", ")+": "+text)
	}
	return lines
}

// AfterDrain describes what switching a node off would do once it is drained. It returns "" if that is harmless, or if
// the masters cannot say.
func AfterDrain(ctx context.Context, c op.Doer, node string) string {
	f, err := Get.Call(ctx, c, ForecastQuery{Node: node, Drained: true})
	if err != nil || len(f.Nodes) != 1 {
		return ""
	}
	l := f.Nodes[0]
	var effects []string
	if !l.Quorum {
		effects = append(effects, "the masters have no quorum")
	}
	if slices.ContainsFunc(l.Services, func(s loss.ServiceFate) bool { return !s.Survives() }) {
		effects = append(effects, l.ServicesSummary)
	}
	if len(effects) == 0 {
		return ""
	}
	return fmt.Sprintf("If you then switch %s off: %s (piccolo forecast --drained %[1]s).", l.Name, strings.Join(effects, "; "))
}

package rules

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/rules/board"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	const names = "RULE is APP/SERVICE/NAME. Omit NAME if the service has only one rule."
	return []op.Command{{
		Path: "rule", Usage: "inspect and run the rules of apps",
	}, {
		Path:     "rule ls",
		Args:     "[APP]",
		Usage:    "list the rules",
		Examples: []string{"piccolo rule ls shop"},
		Action:   op.Custom(runList),
	}, {
		Path: "rule show", Args: "RULE", Usage: "show a rule's values and its last runs", Help: names,
		Examples: []string{"piccolo rule show shop/dump"}, Action: op.Custom(runShow),
	}, {
		Path:  "rule run",
		Args:  "RULE",
		Usage: "run a rule's action now",
		Help: names + " The command waits for the action, prints its last output and exits with its exit code. " +
			"Ctrl-C stops a job or a command, except with --local.",
		Examples: []string{"piccolo rule run shop/dump", "piccolo rule run shop/cloud/update"},
		Action:   op.Custom(runRun),
	}, {
		Path: "signal", Usage: "manage the signals that rules read",
	}, {
		Path: "signal ls", Args: "APP", Usage: "list an app's signals", Examples: []string{"piccolo signal ls shop"},
		Action: op.Table(ListSignals, "No signals found.", []string{"NAME", "TYPE", "SOURCE", "VALUE", "DEFAULT"},
			func(s Signal) []any {
				return []any{s.Name, s.Type, s.Source, shown(s.Value), shown(s.Default)}
			}),
	}, {
		Path: "signal set", Args: "APP NAME=VALUE", Usage: "set a signal",
		Examples: []string{"piccolo signal set shop away=true"}, Action: op.Custom(runSet),
	}}
}

func shown(value any) string {
	if value == nil {
		return "unknown"
	}
	return fmt.Sprint(value)
}

func nameOf(r workload.RuleStatus) string { return refOf(r.App, r.Service, r.Name).String() }

func result(r workload.RuleRun) string { return cmp.Or(r.Error, r.Message, "ok") }

func runList(ctx context.Context, c op.Doer, app string) (op.Output, error) {
	list, err := List.Call(ctx, c, api.AppQuery{App: app})
	out := op.Output{Value: list, Text: "No rules found."}
	out.Columns = []string{"RULE", "DO", "NODE", "STATE", "NEXT", "LAST RUN", "RESULT", "TRIGGER"}
	for _, r := range list {
		var last time.Time
		var outcome string
		if len(r.Runs) > 0 {
			last = r.Runs[0].Start
			outcome = topology.Shorten(result(r.Runs[0]))
		}
		out.Rows = append(out.Rows, []any{nameOf(r), string(r.Do), r.Node, r.State, r.Next, last, outcome, r.Trigger})
	}
	return out, err
}

// find resolves a rule's name, which may be short. A full name takes precedence over a service's only rule.
func find(ctx context.Context, c op.Doer, name string) (Ref, error) {
	parts := strings.Split(name, "/")
	switch {
	case len(parts) > 3 || slices.Contains(parts, ""):
		return Ref{}, api.Invalidf("invalid rule %q: use APP/SERVICE or APP/SERVICE/NAME", topology.Shorten(name))
	case len(parts) == 3:
		return Ref{App: parts[0], Service: parts[1], Name: parts[2]}, nil
	case len(parts) == 1:
		return refOf("", "", name), nil
	}
	list, err := List.Call(ctx, c, api.AppQuery{App: parts[0]})
	var names []string
	for _, r := range list {
		if nameOf(r) == name {
			return refOf(r.App, r.Service, r.Name), nil
		} else if r.Service == parts[1] {
			names = append(names, r.Name)
		}
	}
	switch names = slices.Compact(names); len(names) {
	case 0:
		return Ref{}, cmp.Or(err, notFound(name))
	case 1:
		return Ref{App: parts[0], Service: parts[1], Name: names[0]}, nil
	}
	return Ref{}, api.Invalidf("%s has several rules: %s", name, strings.Join(names, ", ")).
		WithHint("name one, such as %s/%s", name, names[0])
}

func runShow(ctx context.Context, c op.Doer, name string) (op.Output, error) {
	ref, err := find(ctx, c, name)
	if err != nil {
		return op.Output{}, err
	}
	r, err := Get.Call(ctx, c, ref)
	out := op.Output{Value: r, Columns: []string{"STARTED", "TOOK", "EXIT", "RESULT"}}
	line := func(label, text string, wanted bool) {
		if wanted {
			out.Page = append(out.Page, fmt.Sprintf("%-9s %s", label, text))
		}
	}
	line("Rule", nameOf(r), true)
	line("Action", string(r.Do)+" on "+cmp.Or(r.Node, "the leader"), true)
	line("Trigger", r.Trigger, true)
	line("State", r.State, true)
	line("Problem", r.Problem, r.Problem != "")
	line("Next", r.Next.Local().Format(time.DateTime+" MST"), !r.Next.IsZero())
	line("Skipped", fmt.Sprint(r.Skipped), r.Skipped > 0)
	for _, fact := range slices.Sorted(maps.Keys(r.Values)) {
		line("Value", fact+" = "+shown(r.Values[fact]), true)
	}
	for i, run := range r.Runs {
		took := time.Duration(run.Duration).Round(time.Millisecond).String()
		out.Rows = append(out.Rows, []any{run.Start, took, run.ExitCode, result(run)})
		for _, text := range run.Output {
			line("Output", text, i == 0)
		}
	}
	return out, err
}

type runFlags struct {
	Rule  string `arg:"rule"`
	Local bool   `help:"run a job or exec rule on this node, without a master; requires root"`
}

func runRun(ctx context.Context, c op.Doer, f runFlags) (op.Output, error) {
	var run workload.RuleRun
	var ref Ref
	var err error
	if f.Local {
		parts := append(strings.SplitN(f.Rule, "/", 3), "", "")
		run, err = board.RunHere.Call(ctx, c, board.Ref{App: parts[0], Service: parts[1], Name: parts[2]})
	} else if ref, err = find(ctx, c, f.Rule); err == nil {
		run, err = RunToEnd(ctx, c, ref)
	}
	out := op.Output{Value: run, Page: append([]string{}, run.Output...)}
	if run.Error != "" {
		op.TerminalOf(ctx).Note("rule " + f.Rule + " failed: " + run.Error)
		out.Exit = min(max(run.ExitCode, 1), 255)
	} else if len(run.Output) == 0 {
		out.Page = []string{"Rule " + f.Rule + ": " + result(run) + "."}
	}
	return out, err
}

type setArguments struct {
	App        string `arg:"app"`
	Assignment string `arg:"assignment"`
}

func runSet(ctx context.Context, c op.Doer, a setArguments) (op.Output, error) {
	name, value, ok := strings.Cut(a.Assignment, "=")
	if !ok || name == "" {
		return op.Output{}, api.Invalidf("invalid argument %q: use NAME=VALUE", topology.Shorten(a.Assignment))
	}
	s, err := SetSignal.Call(ctx, c, SignalRequest{App: a.App, Name: name, Value: value})
	return op.Output{Value: s, Text: fmt.Sprintf("Signal %s of app %s is %v.", name, a.App, s.Value)}, err
}

package rules

import (
	"cmp"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/rules/board"
	"piccolo.io/piccolo/node/workload"
)

// alerts returns the alerts of rules that are on or have failed. It reads only stored state, so a new
// leader keeps them.
func (s *server) alerts() (out []workload.Alert) {
	for _, row := range s.rules.All() {
		if parts := strings.Split(row.Key, "/"); row.Value.Failure != "" && len(parts) == 3 {
			ref := Ref{App: parts[0], Service: parts[1], Name: parts[2]}
			out = append(out, failed(ref, "", workload.Say(row.Value.Failure)))
		}
	}
	for _, f := range board.Failures(s.Host) {
		why := workload.Text{Plain: f.Error, Marks: f.Marks}
		if len(f.Output) > 0 {
			why = workload.Say(why, workload.Output(api.LastOutput+strings.Join(f.Output, " | ")))
		}
		out = append(out, failed(Ref{App: f.App, Service: f.Service, Name: f.Name}, f.Node, why))
	}
	for _, state := range s.Status().States() {
		s.eachLevel(state.App, workload.DoAlert, func(ref Ref, r workload.Rule, on bool) {
			if on {
				severity := cmp.Or(r.Severity, workload.SeverityWarning)
				out = append(out, alert(ref, "AppRule", severity, ref.String()+": "+cmp.Or(r.Message, r.When)))
			}
		})
	}
	return out
}

// eachLevel calls f for each of an app's alert or set rules, with its stored state.
func (s *server) eachLevel(app workload.App, do workload.RuleAction, f func(_ Ref, _ workload.Rule, on bool)) {
	for _, service := range app.Services {
		for _, r := range service.Rules {
			if r.Do == do {
				ref := Ref{App: app.Name, Service: service.Name, Name: r.Name}
				row, _ := s.rules.Get(ref.key())
				f(ref, r, row.Value.On)
			}
		}
	}
}

// problems returns an alert for each of the leader's rules that cannot be evaluated.
func (s *server) problems() (out []workload.Alert) {
	l := s.leader.Load()
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for ref, e := range l.entries {
		if e.state.Problem != "" && e.failure == "" {
			out = append(out, failed(ref, "", workload.Say(e.state.Problem)))
		}
	}
	return out
}

// failed returns the alert for a failed rule. node is an ID, or empty for the leader.
func failed(ref Ref, node string, why workload.Text) workload.Alert {
	text := workload.Say("rule ", ref.String(), " failed: ", why)
	a := alert(ref, "RuleFailed", workload.SeverityError, text.Plain)
	a.MessageMarks = text.Marks
	a.ID = strings.TrimSuffix(a.ID+":"+node, ":")
	a.Node = node
	return a
}

func alert(ref Ref, kind string, severity workload.Severity, message string) workload.Alert {
	return workload.Alert{
		ID:       strings.ReplaceAll(ref.String(), "/", ":"),
		Kind:     kind,
		App:      strings.TrimPrefix(ref.App, none),
		Severity: severity,
		Message:  message, Hint: "run `piccolo rule show " + ref.String() + "` for details",
	}
}

package board

import (
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

func TestRunsOncePerSlot(t *testing.T) {
	// Nodes are named for their answers. All others succeed.
	answers := map[string]answer[workload.RuleRun]{
		"leaves":  {value: workload.RuleRun{Error: runner.NotStarted}},
		"fails":   {value: workload.RuleRun{Error: "exited"}},
		"lacks":   {err: api.NotFoundf("no rule"), refused: true},
		"stopped": {err: api.Conflictf("stopped"), refused: true},
		"breaks":  {err: errors.New("cut off")},
	}
	for _, c := range []struct{ instances, calls, result string }{
		{"a/1 b/2 a/3", "a+b", ""},
		{"a/1 b/1", "a", ""},
		{"lost/1 b/1", "b", ""},
		{"leaves/1 b/1 c/2", "leaves+c b", ""},
		{"stopped/1 lacks/1 b/1", "stopped lacks b", ""},
		{"a/1 lacks/2", "a+lacks", ""},
		{"fails/1 b/1", "fails", "exited"},
		{"breaks/1 b/1", "breaks", "cut off"},
		{"leaves/1", "leaves", runner.NotStarted},
		{"a/1 stopped/2", "a+stopped", "some nodes did not run the rule: stopped"},
	} {
		var instances []workload.InstanceStatus
		for word := range strings.FieldsSeq(c.instances) {
			i := workload.InstanceStatus{Service: "job"}
			if i.Node, i.Slot, _ = strings.Cut(word, "/"); i.Node == "lost" {
				i.State = workload.StateLost
			}
			instances = append(instances, i)
		}
		var calls []string
		run, err := runOnce(Ref{Service: "job"}, instances, func(nodes []string) (out []answer[workload.RuleRun]) {
			calls = append(calls, strings.Join(nodes, "+"))
			for _, node := range nodes {
				a := answers[node]
				a.node = node
				out = append(out, a)
			}
			return out
		})
		result := run.Error + run.Message
		if err != nil {
			result = err.Error()
		}
		if got := strings.Join(calls, " "); got != c.calls || result != c.result {
			t.Errorf("%s: called %q with result %q, want %q and %q", c.instances, got, result, c.calls, c.result)
		}
	}
}

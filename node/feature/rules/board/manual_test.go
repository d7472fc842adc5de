package board

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// instancesAt returns a job's instances for words of the form NODE/SLOT.
func instancesAt(words string) (instances []workload.InstanceStatus) {
	for word := range strings.FieldsSeq(words) {
		i := workload.InstanceStatus{Service: "job"}
		i.Node, i.Slot, _ = strings.Cut(word, "/")
		if i.Node == "lost" {
			i.State = workload.StateLost
		}
		instances = append(instances, i)
	}
	return instances
}

// answerOf returns the answer that a node is named for. All others succeed.
func answerOf(node string, slots []string) answer[outcome] {
	a := answer[outcome]{node: node}
	runs := make([]workload.RuleRun, len(slots))
	switch node {
	case "lacks":
		a.err, a.refused = api.NotFoundf("no rule"), true
	case "stopped":
		a.err, a.refused = api.Conflictf("stopped"), true
	case "busy":
		a.value.Busy = true
		a.value.Error = "occupied"
	case "breaks":
		a.err = api.Interruptedf("cut off")
	default:
		runs[0].Error = map[string]string{"leaves": runner.NotStarted, "fails": "exited"}[node]
		a.value = outcomeOf(slots, runs)
	}
	return a
}

// perform returns the calls of a run, with a space between its rounds, and its result.
func perform(m *manualRun) (calls, result string) {
	var rounds []string
	run, err := m.run(func(slots map[string][]string) (answers []answer[outcome], _ error) {
		var round []string
		for _, node := range slices.Sorted(maps.Keys(slots)) {
			round = append(round, node+"/"+strings.Join(slots[node], ","))
			answers = append(answers, answerOf(node, slots[node]))
		}
		rounds = append(rounds, strings.Join(round, "+"))
		return answers, nil
	})
	result = run.Error + run.Message
	if err != nil {
		result = err.Error()
	}
	return strings.Join(rounds, " "), result
}

func TestManualRunServesEachSlotOnce(t *testing.T) {
	for _, c := range []struct{ instances, calls, result string }{
		{"a/1 b/2 a/3", "a/1,3+b/2", ""},
		{"a/1 b/1", "a/1", ""},
		{"a/1 b/1 b/2", "a/1+b/2", ""},
		{"lost/1 b/1", "b/1", ""},
		{"leaves/1 b/1 c/2", "c/2+leaves/1 b/1", ""},
		{"leaves/1 leaves/2 b/1 b/2", "leaves/1,2 b/1", ""},
		{"leaves/1 b/1 b/2", "b/2+leaves/1 b/1", ""},
		{"stopped/1 lacks/1 b/1", "stopped/1 lacks/1 b/1", ""},
		{"a/1 lacks/2", "a/1+lacks/2", ""},
		{"busy/1 b/1", "busy/1", "occupied (wait for the run to end)"},
		{"fails/1 b/1", "fails/1", "exited"},
		{"breaks/1 b/1", "breaks/1", "cut off"},
		{"a/1 breaks/2", "a/1+breaks/2", "cut off"},
		{"leaves/1", "leaves/1", runner.NotStarted},
		{"a/1 stopped/2", "a/1+stopped/2", "some nodes did not run the rule: stopped"},
	} {
		calls, result := perform(newManualRun(Request{Ref: Ref{Service: "job"}, ID: "id"}, instancesAt(c.instances)))
		if calls != c.calls || result != c.result {
			t.Errorf("%s: called %q with result %q, want %q and %q", c.instances, calls, result, c.calls, c.result)
		}
	}
}

func TestManualExecRunsOnOneNode(t *testing.T) {
	request := Request{Ref: Ref{Service: "job"}, Do: workload.DoExec}
	calls, _ := perform(newManualRun(request, instancesAt("lacks/1 a/2 b/3")))
	if want := "lacks/1 a/1"; calls != want {
		t.Errorf("called %q, want %q", calls, want)
	}
}

func TestResumedRunStartsOnlyWhatCannotHaveRun(t *testing.T) {
	type answers = []answer[[]outcome]
	ran := answer[[]outcome]{node: "former", value: []outcome{{Served: []string{"1"}}}}
	silent := answer[[]outcome]{node: "c", err: errors.New("away")}
	for name, c := range map[string]struct {
		instances string
		earlier   answers
		age       time.Duration
		want      string
	}{
		"it never arrived":        {instances: "a/1", want: "a/1"},
		"the job has moved since": {instances: "a/1", earlier: answers{ran, silent}, age: time.Hour},
		"one slot is missing":     {instances: "a/1 a/2", earlier: answers{ran}, want: "a/2"},
		"a node is silent":        {instances: "a/1", earlier: answers{silent}, want: "an error"},
		"its receipt may be gone": {instances: "a/1", age: time.Hour, want: "an error"},
	} {
		m := newManualRun(Request{Ref: Ref{Service: "job"}, ID: "id", Age: c.age}, instancesAt(c.instances))
		got := "an error"
		if m.resume(c.earlier) == nil {
			calls, result := perform(m)
			got = calls + result
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestMovingJobThatFinishesItsRunIsBusy(t *testing.T) {
	e := &entry{Ref: Ref{App: "shop", Service: "job", Name: "run"}, running: true, suspended: stopped}
	b := &board{entries: []*entry{e}, calls: make(chan func(context.Context))}
	send := func(o order) (result outcome, err error) {
		go func() { (<-b.calls)(t.Context()) }()
		request, _ := json.Marshal(o)
		var reply bytes.Buffer
		if err := b.serveRun(t.Context(), request, &reply); err != nil {
			return result, err
		}
		err = json.Unmarshal(reply.Bytes(), &result)
		return result, err
	}
	if got, err := send(order{Ref: e.Ref, ID: "id"}); err != nil || !got.Busy {
		t.Errorf("with an ID: got %+v and %v, want a busy outcome", got, err)
	}
	if _, err := send(order{Ref: e.Ref}); err == nil || api.Classify(err).Kind != api.KindConflict {
		t.Errorf("without an ID: got %v, want a conflict", err)
	}
}

func TestManualRunThatPassesToAnotherNodeIsNoFailure(t *testing.T) {
	e := &entry{running: true, record: record{Requested: time.Now()}}
	b := &board{departed: []*entry{e}}
	b.end(e, answerOf("leaves", []string{"1"}).value, b.accept(order{}))
	if failures, _ := b.lostRuns(time.Now()); len(failures) > 0 || len(e.runs) > 0 {
		t.Errorf("got failures %v and runs %v, want none", failures, e.runs)
	}
}

func TestOrderThatArrivesAfterItsCancellationStartsNothing(t *testing.T) {
	stored, err := cache.New(cache.Options{Dir: t.TempDir()})
	runtest.OK(t, err)
	b := &board{Node: &feature.Node{Cache: stored}}
	ref := Ref{App: "shop", Service: "job", Name: "run"}
	b.cancel(order{Ref: ref, ID: "id"})
	r, err := b.runNow(t.Context(), order{Ref: ref, ID: "id", Slots: []string{"1"}})
	if err != nil || !r.ended() || !r.Outcome.Canceled {
		t.Errorf("got %+v and %v, want the receipt of a canceled run", r, err)
	}
}

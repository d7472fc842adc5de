package rule

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const second = topology.Duration(time.Second)

func compiled(t *testing.T, r workload.Rule) *Rule {
	t.Helper()
	c, err := Compile(r, workload.App{Timezone: "Europe/Berlin", Signals: map[string]workload.Signal{"n": {Default: 0.0}}})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestRuleActsWhenItsTriggerFires steps a rule every 10 s. Each character of in is the value of a signal, or '?' for
// unknown. Each character of out is 'A' (acts), '+' (on), 'p' (pending) or '.' (off).
func TestRuleActsWhenItsTriggerFires(t *testing.T) {
	const high = "signals.n > 5"
	for name, c := range map[string]struct {
		rule    workload.Rule
		in, out string
	}{
		"when":         {workload.Rule{When: high}, "0990909", ".A+.A.A"},
		"for":          {workload.Rule{When: high, For: 20 * second}, "990999909", "pp.ppA+.p"},
		"clear":        {workload.Rule{When: high, Clear: "signals.n < 2"}, "494914", ".A++.."},
		"unknown":      {workload.Rule{When: high, For: 10 * second}, "?9?99?0?", ".p.pA+.."},
		"every":        {workload.Rule{Every: 30 * second}, "???????", "A++A++A"},
		"every, when":  {workload.Rule{When: high, Every: 20 * second}, "0999099??9", ".A+A.A+++A"},
		"manual":       {workload.Rule{}, "00", "++"},
		"grow":         {workload.Rule{When: high, For: 20 * second, Do: workload.DoGrow}, "99999?999", "ppApA.ppA"},
		"at, off":      {workload.Rule{When: high, At: "* * * * *"}, "9999990999999", "++++++.+++++A"},
		"at, unknown":  {workload.Rule{When: high, At: "* * * * *"}, "????????99", "........A+"},
		"time of zone": {workload.Rule{When: "time.hour == 1 && time.minute == 1 && time.weekday == 5"}, "0000000", "......A"},
	} {
		r, s, got := compiled(t, c.rule), State{}, ""
		for i, value := range c.in {
			f, mono := Facts{}, time.Duration(i)*10*time.Second
			if value != '?' {
				f.Signals = map[string]any{"n": float64(value - '0')}
			}
			var act bool
			s, act, _ = r.Step(s, f, Clocks{Mono: mono, Date: at("2027-01-01T00:00:00Z").Add(mono)})
			got += string("A+p."[slices.Index([]bool{act, s.On, s.Pending, true}, true)])
		}
		if got != c.out {
			t.Errorf("%s: %s gives %s, want %s", name, c.in, got, c.out)
		}
	}
}

func TestStepReturnsWhenToEvaluateAgain(t *testing.T) {
	for want, r := range map[time.Duration]workload.Rule{
		0:                {When: "signals.n == 0"},
		2 * time.Second:  {When: "signals.n == 0", For: 2 * second},
		45 * time.Second: {When: "time.hour == 3"},
		time.Minute:      {At: "0 4 * * *"},
		time.Hour:        {Every: 3600 * second},
	} {
		f := Facts{Signals: map[string]any{"n": 0.0}}
		if _, _, again := compiled(t, r).Step(State{}, f, Clocks{Date: at("2027-01-01T00:00:15Z")}); again != want {
			t.Errorf("%+v: again after %v, want %v", r, again, want)
		}
	}
}

func TestFlappingRuleIsRateLimited(t *testing.T) {
	r, s, acts := compiled(t, workload.Rule{When: "online", Do: workload.DoEnable}), State{}, 0
	now, again := time.Duration(0), time.Duration(0)
	step := func(online bool) {
		var act bool
		if s, act, again = r.Step(s, Facts{Online: online}, Clocks{Mono: now}); act {
			acts++
		}
		if s.On && !online {
			t.Fatalf("turning off is delayed at %v", now)
		}
	}
	for ; now < time.Hour; now += time.Second {
		step(false)
		step(true)
	}
	if acts != 30+59 || s.On {
		t.Fatalf("%d actions in an hour; on: %v", acts, s.On)
	}
	now += again - time.Second
	if step(true); !s.On {
		t.Error("the rule stays off although its condition holds")
	}
}

func TestUnknownFactsKeepTheRulesState(t *testing.T) {
	nan := math.NaN()
	f := Facts{Service: Service{Replicas: 2, CPU: nan}, Cluster: Cluster{
		Nodes: []Node{{CPU: nan}}, Instances: []Instance{{State: "Running", CPU: nan}},
	}}
	for when, want := range map[string]string{
		"service.cpu > 70 && service.replicas < 5": "service.cpu", "service.replicas > 5": "", "time.hour == 1": "time.hour",
		"any(nodes, .temperature > 70)": "nodes", "any(nodes, .lost)": "", "any(instances, .cpu > 1)": "instances",
		`signals["n"] > 1`: "signals.n",
	} {
		s, _, _ := compiled(t, workload.Rule{When: when}).Step(State{On: true}, f, Clocks{})
		if strings.Join(s.Unknown, " ") != want || s.On != (want != "") || s.Problem != "" {
			t.Errorf("%s: state = %+v; want unknown facts %q, On only if there are any, and no problem", when, s, want)
		}
	}
	if s, _, _ := compiled(t, workload.Rule{When: "nodes[3].lost"}).Step(State{On: true}, f, Clocks{}); s.Problem == "" || !s.On {
		t.Errorf("a failing condition: %+v", s)
	}
}

// Facts must be named literally, or Step could not determine whether they are known.
func TestIndirectReadsOfFactsAreRejected(t *testing.T) {
	for _, when := range []string{"$env.signals.n > 1", "let s = signals; s.n > 1", `signals["n" + ""] > 1`, "now().Hour() > 1"} {
		if _, err := Compile(workload.Rule{When: when}, workload.App{Signals: map[string]workload.Signal{"n": {Default: 0.0}}}); err == nil {
			t.Errorf("%s was accepted", when)
		}
	}
}

// FuzzCondition checks that any condition is either rejected without a stack trace, or can be evaluated.
func FuzzCondition(f *testing.F) {
	app := workload.App{Signals: map[string]workload.Signal{"n": {Default: 0.0}, "gear": {Default: ""}, "away": {Default: false}}}
	facts := Facts{
		Signals: map[string]any{"n": 1.0, "gear": "park", "away": true}, Node: Host{Name: "car", Labels: map[string]string{"a": "b"}},
		Service: Service{Replicas: 2}, Cluster: Cluster{Apps: []App{{Good: 1}}, Instances: []Instance{{NoRoom: true}}},
	}
	holds := func(t testing.TB, when string, do workload.RuleAction) bool {
		r, err := Compile(workload.Rule{When: when, Do: do}, app)
		if err != nil {
			if strings.Contains(err.Error(), "goroutine ") {
				t.Fatalf("%s: the error contains a stack trace: %v", when, err)
			}
			return false
		}
		s, _, _ := r.Step(State{}, facts, Clocks{Date: at("2027-01-01T00:00:00Z")})
		return s.On
	}
	for _, when := range []string{
		`signals.gear in ["park", "neutral"] && signals.away and signals.n == 1`, `signals.gear matches "^p" && signals?.n / 2 < 1`,
		`node.name == "car" && node.labels.a == "b" && !online`, "signals.n / service.replicas == 0.5", "time.weekday in [1, 5]",
		"all(apps, .good > 0) && any(instances, .no_room) && len(nodes) == 0",
	} {
		if f.Add(when); !holds(f, when, workload.DoEnable) && !holds(f, when, workload.DoAlert) {
			f.Errorf("%s does not hold", when)
		}
	}
	f.Add("signals.gear.x() || signals.n[0] || signals.away.y || time.hour.z")
	f.Fuzz(func(t *testing.T, when string) {
		holds(t, when, workload.DoEnable)
		holds(t, when, workload.DoAlert)
	})
}

func TestTriggerNamesTheZone(t *testing.T) {
	if got := compiled(t, workload.Rule{At: "30 2 * * *"}).Trigger(); got != "at 30 2 * * * (Europe/Berlin)" {
		t.Errorf("Trigger = %q, want the schedule followed by (Europe/Berlin)", got)
	}
}

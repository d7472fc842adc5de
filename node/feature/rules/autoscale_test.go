package rules

import (
	"maps"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
)

// simulate runs an autoscaled service for an hour. Each sample of each instance deviates by up to noise from its share
// of load. It returns the number of reversals and the time at which each replica count was first reached.
func simulate(t *testing.T, random *rand.Rand, replicas int, load, noise float64) (reversals int, reached map[int]time.Duration) {
	var rules []*rule.Rule
	for _, r := range autoscaleRules(&workload.Autoscale{Min: 2, Max: 5, CPU: 70}) {
		compiled, err := rule.Compile(r, workload.App{})
		if err != nil {
			t.Fatal(err)
		}
		rules = append(rules, compiled)
	}
	states, direction, reached := make([]rule.State, len(rules)), 0, map[int]time.Duration{}
	s := sample{stats: map[string]workload.ContainerStats{}, since: map[string]time.Duration{}}
	var instances []workload.InstanceStatus
	for now := time.Duration(0); now < time.Hour; now += sampleEvery {
		if instances = instances[:min(len(instances), replicas)]; reached[replicas] == 0 {
			reached[replicas] = now
		}
		for len(instances) < replicas {
			i := workload.InstanceStatus{Node: "n", State: workload.StateRunning, Container: strconv.Itoa(len(instances))}
			instances, s.since[runOf(i)] = append(instances, i), now
		}
		burst := 1 + noise*(2*random.Float64()-1)
		for _, i := range instances {
			s.stats[i.Container] = workload.ContainerStats{CPUPercent: load / float64(replicas) * burst * (0.9 + 0.2*random.Float64())}
		}
		for n, r := range rules {
			usage, steady := s.usage(workload.Service{Replicas: replicas}, instances, r.Do, now)
			if !steady {
				usage.CPU = math.NaN()
			}
			var act bool
			if states[n], act, _ = r.Step(states[n], rule.Facts{Service: usage}, rule.Clocks{Mono: now}); act {
				step := map[workload.RuleAction]int{workload.DoGrow: 1, workload.DoShrink: -1}[r.Do]
				if step == -direction {
					reversals++
				}
				replicas, direction = replicas+step, step
			}
		}
	}
	return reversals, reached
}

func TestAutoscaleDoesNotFlap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for load := 100.0; load <= 320; load += 11 { // crosses every threshold
		for _, from := range []int{2, 5} {
			noise := 0.1 + 0.4*random.Float64()
			if reversals, reached := simulate(t, random, from, load, noise); reversals > 1 || reached[1]+reached[6] > 0 {
				t.Errorf("load %v ± %.2f from %d replicas: %d reversals, %v", load, noise, from, reversals, reached)
			}
		}
	}
	if _, reached := simulate(t, random, 2, 400, 0.2); reached[5] == 0 || reached[5] > 8*time.Minute {
		t.Errorf("under load: %v", reached)
	}
	if _, reached := simulate(t, random, 5, 10, 0.2); reached[2] < 15*time.Minute {
		t.Errorf("without load: %v", reached)
	}
}

func TestAutoscaleFollowsItsTarget(t *testing.T) {
	app := workload.App{Signals: map[string]workload.Signal{"queue": {Default: 0.0}}}
	for _, target := range []workload.Autoscale{{Min: 1, Max: 5, Memory: 100}, {Min: 1, Max: 5, Signal: "queue", PerInstance: 100}} {
		for total, want := range map[float64]string{303: "grow", 300: "", 162: "", 159: "shrink"} {
			facts := rule.Facts{Signals: map[string]any{"queue": total}, Service: rule.Service{Replicas: 3, Memory: total / 3}}
			got := ""
			for _, r := range autoscaleRules(&target) {
				compiled, err := rule.Compile(r, app)
				if err != nil {
					t.Fatal(err)
				}
				if state, _, _ := compiled.Step(rule.State{}, facts, rule.Clocks{}); state.Pending {
					got += r.Name
				}
			}
			if got != want {
				t.Errorf("%+v at %v: got %q, want %q", target, total, got, want)
			}
		}
	}
}

func TestUnplacedReplicaBlocksOnlyGrowth(t *testing.T) {
	instances := []workload.InstanceStatus{{Node: "n", State: workload.StateRunning}, {State: workload.StatePending}}
	s := sample{stats: map[string]workload.ContainerStats{"": {CPUPercent: 5}}, since: map[string]time.Duration{runOf(instances[0]): 0}}
	for do, want := range map[workload.RuleAction]bool{workload.DoGrow: false, workload.DoShrink: true} {
		if _, steady := s.usage(workload.Service{Replicas: 2}, instances, do, time.Hour); steady != want {
			t.Errorf("%s: steady is %v", do, steady)
		}
	}
}

func TestSamplesOfAMetricAreSummed(t *testing.T) {
	for text, want := range map[string]map[string]float64{
		"# TYPE queue gauge\nqueue 3\nqueue_total 9\n":    {"q": 3},
		"queue{a=\"x} 7\"} 1.5 1700000000\nqueue{} 2e1\n": {"q": 21.5},
		"other 1\nqueue\n": {},
		"queue{a=\"b\"}\n": nil,
		"queue 1\n" + strings.Repeat("x", 1<<17) + " 1\n": nil,
	} {
		if got := sumMetrics(strings.NewReader(text), map[string]string{"q": "queue"}); !maps.Equal(got, want) {
			t.Errorf("%.60q: got %v, want %v", text, got, want)
		}
	}
}

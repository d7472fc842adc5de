package split

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/deflate"
)

// plan has one instance for each value, of the apps a, b, and so on.
func plan(values ...string) workload.Plan {
	p := workload.PlanFor(topology.Config{HeartbeatInterval: topology.Duration(topology.DefaultHeartbeatInterval), LogLevel: "info"},
		topology.Node{ID: "n-1", Role: topology.RoleSub})
	p.Revision, p.Network = 7, &workload.ClusterNetwork{Slot: 2, Networks: []workload.AppNetwork{{Number: 1, Name: "default"}}}
	p.Features = map[string]json.RawMessage{"backup": json.RawMessage(`"credential"`)}
	for i := range minServices {
		p.Network.Services = append(p.Network.Services, workload.NetworkService{App: "a", Name: fmt.Sprint("web", i)})
	}
	for i, v := range values {
		p.Instances = append(p.Instances, workload.Instance{App: string(rune('a' + i)), Spec: workload.ContainerSpec{Command: []string{v}}})
	}
	return p
}

// report has one container for each value, with the given app labels.
func report(apps string, values ...string) (r workload.Report) {
	for i, v := range values {
		r.Containers = append(r.Containers, workload.Container{Labels: map[string]string{workload.LabelApp: strings.TrimSpace(apps[i : i+1]), "key": v}})
	}
	return r
}

func TestJoinedPartsRestoreTheValue(t *testing.T) {
	for _, p := range []workload.Plan{plan(), plan("1"), plan("1", "2", "3")} {
		rest, compressed := Compress(p)
		if rest.Instances != nil || rest.Network.Services != nil || rest.Features == nil {
			t.Errorf("the rest is %+v", rest)
		}
		if err := Restore(&rest, compressed); err != nil || !reflect.DeepEqual(rest, p) {
			t.Errorf("sent: got %+v, %v, want %+v", rest, err, p)
		}
		rest, parts := Table(p)
		if err := json.Unmarshal(bytes.Join(parts, nil), &rest); err != nil || !reflect.DeepEqual(rest, p) {
			t.Errorf("stored: got %+v, %v, want %+v", rest, err, p)
		}
	}
	r := report("aab  ", "1", "2", "3", "4", "5")
	rest, parts := Containers(r)
	if err := json.Unmarshal(bytes.Join(parts, nil), &rest); err != nil || !reflect.DeepEqual(rest, r) {
		t.Errorf("got %+v, %v, want %+v", rest, err, r)
	}
}

func TestPartialPlanIsInvalid(t *testing.T) {
	p := plan("1")
	if err := p.Validate(p.Node); err != nil {
		t.Fatal(err)
	}
	rest, _ := Table(p)
	if err := rest.Validate(p.Node); err == nil || !strings.Contains(err.Error(), "newer piccolo") {
		t.Errorf("a plan without its table: got %v", err)
	}
}

// TestLengthRevealsNothing checks that a correct guess of another app's value compresses no better than a wrong one.
func TestLengthRevealsNothing(t *testing.T) {
	const one, other = "hunter2-3f9a1c77d0e84b52", "Zq8LmXw4TtR0vbN6yUjK1sPd"
	stored := func(apps string) func(secret, guess string) int {
		return func(secret, guess string) int {
			_, parts := Containers(report(apps, secret, guess))
			return len(deflate.Parts(parts))
		}
	}
	for name, c := range map[string]struct {
		size  func(secret, guess string) int
		leaks bool
	}{
		"plan": {func(secret, guess string) int {
			_, compressed := Compress(plan(secret, guess))
			return len(compressed)
		}, false},
		"report":               {stored("ab"), false},
		"unmanaged containers": {stored("  "), false},
		"one app":              {stored("aa"), true},
	} {
		right, wrong := c.size(one, one)+c.size(other, other), c.size(one, other)+c.size(other, one)
		if leaks := right != wrong; leaks != c.leaks {
			t.Errorf("%s: %d bytes for correct guesses, %d for wrong ones", name, right, wrong)
		}
	}
}

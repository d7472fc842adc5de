package workload

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// docs/dev/instances.md has the table of transitions, and docs/reference/apps.md lists every state.
func TestDocsMatchTheLifecycle(t *testing.T) {
	read := func(page string) string {
		b, err := os.ReadFile("../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	if !strings.Contains(read("dev/instances.md"), lifeTable()) {
		t.Errorf("the table of docs/dev/instances.md is not the code's; put this in:\n%s", lifeTable())
	}
	page := read("reference/apps.md")
	for _, s := range InstanceStates() {
		if !strings.Contains(page, "| `"+string(s)+"` |") {
			t.Errorf("state %s has no row", s)
		}
	}
}

// A state has at most one transition for each signal.
func TestOnlyListedTransitionsAreAllowed(t *testing.T) {
	listed := map[InstanceState]map[LifeSignal]InstanceState{}
	var signals []LifeSignal
	for _, step := range Life() {
		signals = append(signals, step.Signal)
		for _, from := range step.From {
			if listed[from] == nil {
				listed[from] = map[LifeSignal]InstanceState{}
			}
			if to, twice := listed[from][step.Signal]; twice {
				t.Errorf("%s by %s leads to %s and %s", from, step.Signal, to, step.To)
			}
			listed[from][step.Signal] = step.To
		}
	}
	states := append(InstanceStates(), StateNone)
	rapid.Check(t, func(t *rapid.T) {
		from, signal := rapid.SampledFrom(states).Draw(t, "from"), rapid.SampledFrom(signals).Draw(t, "signal")
		to, err := from.Next(signal)
		if want, ok := listed[from][signal]; ok && (err != nil || to != want) || !ok && (!errors.Is(err, ErrLife) || to != from) {
			t.Fatalf("%s.Next(%s) = %s, %v, want %q, or ErrLife if that is empty", from, signal, to, err, want)
		}
	})
}

// An instance can be removed from every state, and every state can be reached.
func TestEveryStateIsReachableAndRemovable(t *testing.T) {
	reached := []InstanceState{StateNone}
	for n := 0; n < len(reached); n++ {
		for _, step := range Life() {
			if slices.Contains(step.From, reached[n]) && !slices.Contains(reached, step.To) {
				reached = append(reached, step.To)
			}
		}
	}
	for _, s := range InstanceStates() {
		if !slices.Contains(reached, s) {
			t.Errorf("%s is never reached", s)
		}
		if _, err := s.Next(LifeGone); err != nil && s != StateLost {
			t.Error(err)
		}
	}
}

// lifeTable is the table as a page shows it, in Markdown.
func lifeTable() string {
	var b strings.Builder
	b.WriteString("| from | signal | to |\n|---|---|---|\n")
	for _, step := range Life() {
		from := make([]string, len(step.From))
		for i, s := range step.From {
			from[i] = lifeCell(s)
		}
		fmt.Fprintf(&b, "| %s | %s | %s |\n", strings.Join(from, ", "), step.Signal, lifeCell(step.To))
	}
	return b.String()
}

func lifeCell(s InstanceState) string {
	if s == StateNone {
		return "–"
	}
	return string(s)
}

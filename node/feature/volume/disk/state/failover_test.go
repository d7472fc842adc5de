package state

import (
	"testing"
	"time"
)

func TestOnlyADeadWriterFailsOver(t *testing.T) {
	for name, c := range map[string]struct {
		writer            Node
		removed, creating bool
		want              bool
	}{
		"healthy":                    {},
		"removed":                    {removed: true, want: true},
		"removed while creating":     {removed: true, creating: true},
		"lost briefly":               {writer: Node{Lost: true, LostFor: time.Second}},
		"lost for move_after":        {writer: Node{Lost: true, LostFor: time.Minute}, want: true},
		"failed in this epoch":       {writer: Node{Status: Status{Failed: true, Epoch: 5}}, want: true},
		"failed in an earlier epoch": {writer: Node{Status: Status{Failed: true, Epoch: 4}}},
		"cannot open the disk":       {writer: Node{Status: Status{Failed: true}}, want: true},
	} {
		r, f := serving("b")
		f.MoveAfter = time.Minute
		f.Nodes["a"] = c.writer
		if c.removed {
			delete(f.Nodes, "a")
		}
		if c.creating {
			r.Phase = Creating
		}
		next, _ := Step(r, f)
		if got := next.Successor != ""; got != c.want {
			t.Errorf("%s: fails over = %t, want %t", name, got, c.want)
		}
	}
}

func TestSuccessorIsAReachableCurrentCopy(t *testing.T) {
	current := Node{Status: Status{Holds: 6}}
	lost := Node{Lost: true, Status: current.Status}
	rebooted := Node{Status: Status{Holds: 6, Unconfirmed: true}}
	var behind Node
	for name, test := range map[string]struct {
		b, c         Node
		target, want string
	}{
		"the first copy":              {b: current, c: current, want: "b"},
		"the target of a move":        {b: current, c: current, target: "c", want: "c"},
		"not a target that is behind": {b: current, c: behind, target: "c", want: "b"},
		"not a lost copy":             {b: lost, c: current, want: "c"},
		"not a possible clone":        {b: rebooted, c: current, want: "c"},
		"none":                        {b: lost, c: behind, want: ""},
	} {
		r, f := serving("b", "c")
		r.Target = test.target
		f.Nodes = map[string]Node{"a": {Lost: true}, "b": test.b, "c": test.c}
		if next, _ := Step(r, f); next.Successor != test.want {
			t.Errorf("%s: successor = %q, want %q", name, next.Successor, test.want)
		}
	}
}

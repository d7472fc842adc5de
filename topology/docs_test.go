package topology

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// The diagram of docs/dev/node-states.md is the table's, and it has every time; docs/troubleshooting.md has every
// state and reason.
func TestDocsListEveryStateAndReason(t *testing.T) {
	read := func(page string) string {
		b, err := os.ReadFile("../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	page, help := read("dev/node-states.md"), read("troubleshooting.md")
	if !strings.Contains(page, "```mermaid\n"+diagram()+"```\n") {
		t.Errorf("the diagram of docs/dev/node-states.md is not the table's; put this in:\n```mermaid\n%s```", diagram())
	}
	for _, s := range Statuses() {
		if !strings.Contains(help, "| `"+string(s)+"` |") {
			t.Errorf("state %s has no row", s)
		}
	}
	for _, r := range AllReasons() {
		if !strings.Contains(help, "| `"+string(r)+"` |") {
			t.Errorf("reason %s has no row", r)
		}
	}
	seconds := func(d time.Duration) string { return fmt.Sprintf("%.0f s", d.Seconds()) }
	for what, figure := range map[string]string{
		"default heartbeat": seconds(DefaultHeartbeatInterval), "shortest heartbeat": seconds(MinHeartbeatInterval),
		"initializing": seconds(InitializingTimeout), "terminating": seconds(TerminatingGrace),
	} {
		if !strings.Contains(page, figure) {
			t.Errorf("%s: %q is not on the page", what, figure)
		}
	}
}

func TestDiagramHasEveryTransition(t *testing.T) {
	d := diagram()
	for _, row := range Transitions() {
		if !strings.Contains(d, ": "+string(row.Signal)+"\n") {
			t.Errorf("%+v is not in the diagram", row)
		}
	}
	if !strings.Contains(d, "Maintenance --> NotReady: resume while a reason stands\n") {
		t.Error("the second way of resume is not in the diagram")
	}
}

// diagram is the table as a Mermaid state diagram.
func diagram() string {
	var b strings.Builder
	b.WriteString("stateDiagram-v2\n")
	end := func(s NodeStatus) string {
		if s == StatusNone {
			return "[*]"
		}
		return string(s)
	}
	for _, t := range Transitions() {
		fmt.Fprintf(&b, "    %s --> %s: %s\n", end(t.From), end(t.To), t.Signal)
		if t.Impaired != "" {
			fmt.Fprintf(&b, "    %s --> %s: %s while a reason stands\n", end(t.From), end(t.Impaired), t.Signal)
		}
	}
	return b.String()
}

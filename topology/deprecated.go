package topology

import (
	"cmp"
	"fmt"
	"strings"
)

// Diagram renders the node states as a Mermaid state diagram.
//
// Deprecated: Use [Transitions].
func Diagram() string {
	end := func(s NodeStatus) string { return cmp.Or(string(s), "[*]") }
	var b strings.Builder
	b.WriteString("stateDiagram-v2\n")
	for _, t := range Transitions() {
		fmt.Fprintf(&b, "    %s --> %s: %s\n", end(t.From), end(t.To), t.Signal)
		if t.Impaired != "" {
			fmt.Fprintf(&b, "    %s --> %s: %s while a reason is active\n", end(t.From), end(t.Impaired), t.Signal)
		}
	}
	return b.String()
}

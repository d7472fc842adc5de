package workload

import (
	"cmp"
	"fmt"
	"strings"

	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// MaxInstanceIDLength is the length of an instance ID built from the longest app, service and slot names.
//
// Deprecated: Piccolo validates the parts of an ID, not its length.
const MaxInstanceIDLength = 3*topology.MaxNameLength + 3 + 8

// OnTheWay reports whether an instance that is not ready can become ready without intervention.
//
// Deprecated: Use the State of the app's [AppStatus].
func (i InstanceStatus) OnTheWay() bool { return i.onTheWay() }

// MarkedImage returns the image name in a [LocalMark], and whether mark is one.
//
// Deprecated: Compare with the result of [LocalMark].
func MarkedImage(mark string) (string, bool) {
	return strings.CutPrefix(mark, imageref.LocalPrefix+"fetched/")
}

// LifeTable renders the instance lifecycle as a Markdown table.
//
// Deprecated: Use [Life].
func LifeTable() string {
	cell := func(s InstanceState) string { return cmp.Or(string(s), "–") }
	var b strings.Builder
	b.WriteString("| from | signal | to |\n|---|---|---|\n")
	for _, step := range Life() {
		from := make([]string, len(step.From))
		for i, s := range step.From {
			from[i] = cell(s)
		}
		fmt.Fprintf(&b, "| %s | %s | %s |\n", strings.Join(from, ", "), step.Signal, cell(step.To))
	}
	return b.String()
}

package display

import (
	"strings"

	"piccolo.io/piccolo/topology"
)

// Color is an ANSI color code.
type Color string

const (
	NoColor Color = ""
	Red     Color = "31"
	Green   Color = "32"
	Yellow  Color = "33"
	Faint   Color = "2"
	Bold    Color = "1"
)

// DegradedSuffix follows the status of a node that some other nodes cannot reach.
const DegradedSuffix = "(degraded)"

// StatusColor returns the color of a node's status.
func StatusColor(s string) Color {
	word, degraded := strings.CutSuffix(s, " "+DegradedSuffix)
	switch topology.NodeStatus(word) {
	case topology.StatusReady:
		if degraded {
			return Yellow
		}
		return Green
	case topology.StatusNotReady:
		return Red
	case topology.StatusPending, topology.StatusInitializing, topology.StatusMaintenance, topology.StatusTerminating:
		return Yellow
	}
	return NoColor
}

// SeverityColor returns the color of the severity of a check or problem.
func SeverityColor(s string) Color {
	return map[string]Color{"ok": Green, "error": Red, "warning": Yellow, "skipped": Faint}[s]
}

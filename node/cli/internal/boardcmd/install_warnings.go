package boardcmd

import (
	"io"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/feature/install/provision"
)

// writeSharedWarnings writes each warning that several boards have once, below their addresses. It returns the boards
// without those warnings.
func writeSharedWarnings(w io.Writer, boards []provision.Outcome) []provision.Outcome {
	addresses := map[string][]string{} // by warning
	for _, board := range boards {
		for _, warning := range board.Warnings {
			addresses[warning] = append(addresses[warning], board.Address)
		}
	}
	var headings []string
	shared := map[string][]string{} // by heading
	rest := slices.Clone(boards)
	for i, board := range boards {
		rest[i].Warnings = nil
		for _, warning := range board.Warnings {
			heading := strings.Join(addresses[warning], ", ")
			switch {
			case len(addresses[warning]) == 1:
				rest[i].Warnings = append(rest[i].Warnings, warning)
			case shared[heading] == nil:
				headings = append(headings, heading)
				shared[heading] = []string{warning}
			case !slices.Contains(shared[heading], warning):
				shared[heading] = append(shared[heading], warning)
			}
		}
	}
	for _, heading := range headings {
		paragraph(w, heading+":\n", "  ", problemLines(shared[heading], nil))
	}
	return rest
}

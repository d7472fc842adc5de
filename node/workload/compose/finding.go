package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// Finding is an error or warning about a Compose file.
type Finding struct {
	// File is the file name as given, and Line starts at 1. They are empty and 0 if unknown.
	File string `json:"file,omitempty"`
	Line int    `json:"line,omitempty"`
	// Service is empty if the finding is not about a service.
	Service string `json:"service,omitempty"`
	// Key is the path in the file, such as services.web.gpus.
	Key string `json:"key,omitempty"`
	// Message describes the problem, and Hint suggests a fix if there is one.
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
	// Minor marks a finding that has no effect on the app.
	Minor bool `json:"minor,omitempty"`
	// Warning marks a probable mistake, which every deploy shows. Other findings are notes, which are shown once.
	Warning bool `json:"warning,omitempty"`
}

// Kind returns a key that groups findings that report the same problem in different places.
func (f Finding) Kind() string {
	path := strings.Split(f.Key, ".")
	if len(path) > 2 {
		path[0] = path[2]
		path[1] = ""
	}
	if f.Hint != "" {
		return path[0] + ": " + f.Hint
	}
	words := strings.Fields(f.Message) // warnings without a hint must end in three words that contain no name
	return path[0] + ": " + strings.Join(words[max(0, len(words)-3):], " ")
}

// String formats the finding as one line: location, key, message and hint.
func (f Finding) String() string {
	var b strings.Builder
	if f.File != "" {
		b.WriteString(f.File)
		if f.Line > 0 {
			fmt.Fprintf(&b, ":%d", f.Line)
		}
		b.WriteString(": ")
	}
	if f.Key != "" {
		b.WriteString(f.Key + ": ")
	}
	b.WriteString(f.Message)
	if f.Hint != "" {
		b.WriteString("; " + f.Hint)
	}
	return b.String()
}

// Error lists all errors in the Compose files, sorted by location.
type Error struct {
	Findings []Finding
}

// Error returns one line for each finding.
func (e *Error) Error() string {
	lines := make([]string, len(e.Findings))
	for i, f := range e.Findings {
		lines[i] = f.String()
	}
	return strings.Join(lines, "\n")
}

// tidy sorts findings by location and removes duplicates.
func tidy(all []Finding) []Finding {
	lean.SortStableFunc(all, func(a, b Finding) int {
		return cmp.Or(
			cmp.Compare(a.File, b.File),
			cmp.Compare(a.Line, b.Line),
			cmp.Compare(a.Key, b.Key),
			cmp.Compare(a.Message, b.Message),
		)
	})
	return slices.Compact(all)
}

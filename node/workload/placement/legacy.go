package placement

import "piccolo.io/piccolo/topology/lean"

// This file reads the wording of formats 0 to 2, whose reasons have no marks.

// redaction rewrites the part of a reason that may name another app, or one of its services or instances.
type redaction struct {
	pattern     *lean.Pattern
	replacement string
}

// redactions covers the reasons of the scheduler and of the nodes' runners. The second wording in a pattern is that of
// earlier releases.
var redactions = []redaction{
	{lean.Regexp(`( is in use| is taken) by \w+-[\w-]+`), "$1"},
	{lean.Regexp(`; on \S+ \S+/\S+ reserves [^;]*`), ""},
	{lean.Regexp(`when app \S+ (stops using it|has left it)`), "when another app $1"},
	{lean.Regexp(`(waiting|waits) for \S+ (to release|to end, which holds) `), "$1 for another instance $2 "},
	{lean.Regexp(`(waiting|waits) for \S+ (to stop: it may|to end, which may) `), "$1 for another instance $2 "},
}

// WithoutOtherApps removes the names of other apps from an unmarked text that contains an instance's reason.
func WithoutOtherApps(text string) string {
	for _, r := range redactions {
		text = r.pattern.ReplaceAllString(text, r.replacement)
	}
	return text
}

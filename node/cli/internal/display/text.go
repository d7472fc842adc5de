package display

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/xrash/smetrics"

	"piccolo.io/piccolo/node/api/op"
)

// Nearest returns the entry of known that is most similar to word, or "" if none is close.
func Nearest(word string, known []string) string {
	best, score := "", 0.75
	for _, k := range known {
		if len(k) < 2 {
			continue
		}
		// These are the parameters that urfave/cli uses.
		if s := smetrics.JaroWinkler(strings.ToLower(word), k, 0.7, 4); s > score {
			best, score = k, s
		}
	}
	return best
}

// Sanitize strips terminal control characters from s. Names and messages from other machines are untrusted.
func Sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return ' '
		case unicode.IsControl(r), unicode.Is(unicode.Cf, r):
			return -1
		}
		return r
	}, s)
}

// Span formats d in a single unit, such as "90s" or "3d".
func Span(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + Span(-d)
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// Ago formats t relative to now, such as "5m ago". It returns "-" for the zero time.
func Ago(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	switch d := now.Sub(t); {
	case d < -time.Second:
		return "in " + Span(-d)
	case d < time.Second:
		return "now"
	default:
		return Span(d) + " ago"
	}
}

// Age is like Ago without the suffix, for AGE columns.
func Age(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return Span(max(now.Sub(t), 0))
}

// OrDash returns s, or a dash if s is empty.
func OrDash(s string) string { return cmp.Or(s, "-") }

// Size formats a number of bytes.
func Size(n int64) string { return op.Bytes(n).String() }

// SanitizeLines is like Sanitize but preserves line breaks.
func SanitizeLines(s string) string {
	lines := strings.Split(s, "\n")
	for i := range lines {
		lines[i] = Sanitize(lines[i])
	}
	return strings.Join(lines, "\n")
}

// YesNo returns "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// LabelText formats labels as KEY=VALUE pairs.
func LabelText(labels map[string]string) string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		out = append(out, k+"="+labels[k])
	}
	return strings.Join(out, ",")
}

// ClockBehind annotates a recorded time that is in the future. A board without a clock battery can be behind after a
// power loss.
const ClockBehind = "this node's clock is behind"

// AgoInPast is like Ago for a time that is known to be in the past.
func AgoInPast(t, now time.Time) string {
	if t.Sub(now) > time.Second {
		return t.Local().Format(time.DateTime) + " (" + ClockBehind + ")"
	}
	return Ago(t, now)
}

package alerting

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
	"unicode"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Message is a notification for a channel. A webhook receives it as JSON. Title and Text are plain text.
type Message struct {
	// ID stays the same when a message is resent.
	ID      string `json:"id"`
	Cluster string `json:"cluster"`
	// Severity is the highest severity among the active alerts, or info if all are resolved.
	Severity workload.Severity `json:"severity"`
	// Title is a single line.
	Title  string         `json:"title"`
	Text   string         `json:"text"`
	At     time.Time      `json:"at"`
	Alerts []MessageAlert `json:"alerts"`
}

// MessageAlert is an alert in a Message.
type MessageAlert struct {
	workload.Alert
	// State is "firing" or "resolved".
	State      string    `json:"state"`
	ResolvedAt time.Time `json:"resolved_at,omitzero"`
	// LateSeconds is how long delivery was delayed.
	LateSeconds int `json:"late_seconds,omitempty"`
}

const (
	// maxLines limits the alerts listed in a text; maxTitle limits the characters in a title.
	maxLines, maxTitle = 20, 120
	// late is the delay after which an alert is marked as late.
	late = 2 * time.Minute
)

// Compose builds one message from due, which must not be empty.
func (c Config) Compose(cluster string, due []Notice, now time.Time) Message {
	m := Message{Cluster: cluster, Severity: workload.SeverityInfo, At: now.UTC()}
	id := sha256.New()
	fmt.Fprintln(id, cluster)
	var lines []string
	for i, n := range due {
		fmt.Fprintln(id, n.Alert.ID, n.Due.UnixNano(), n.Count, n.Over.IsZero())
		a := MessageAlert{Alert: n.Alert, State: "firing", ResolvedAt: n.Over}
		line := n.line(now)
		if !n.Over.IsZero() {
			a.State = "resolved"
		} else if a.Severity.Rank() > m.Severity.Rank() {
			m.Severity = a.Severity
		}
		if waited := now.Sub(n.Due) - time.Duration(c.Gather); waited >= late {
			a.LateSeconds = int(waited.Seconds())
			line += " (" + topology.Roughly(waited) + " late)"
		}
		m.Alerts = append(m.Alerts, a)
		if i == 0 {
			m.Title = "[" + OneLine(cluster) + "] " + Cut(line, maxTitle)
		}
		if i < maxLines {
			lines = append(lines, line)
			if n.Over.IsZero() && a.Hint != "" {
				lines = append(lines, "  try: "+OneLine(a.Hint))
			}
		}
	}
	if len(due) > 1 {
		m.Title += fmt.Sprintf(" (and %d more)", len(due)-1)
	}
	if len(due) > maxLines {
		lines = append(lines, fmt.Sprintf("and %d more: piccolo alert ls", len(due)-maxLines))
	}
	m.ID = hex.EncodeToString(id.Sum(nil)[:12])
	m.Text = strings.Join(lines, "\n")
	return m
}

// WithNode puts a node's name before an alert's message, unless it is empty or already in the message.
func WithNode(name, message string) string {
	if strings.Contains(message, name) {
		return message
	}
	return name + ": " + message
}

func (n Notice) line(now time.Time) string {
	what := WithNode(OneLine(n.Alert.NodeName), OneLine(n.Alert.Message))
	switch {
	case !n.Over.IsZero():
		return "resolved after " + topology.Roughly(n.Over.Sub(n.Alert.RaisedAt)) + ": " + what
	case n.Count > 0:
		return "still active after " + topology.Roughly(now.Sub(n.Alert.RaisedAt)) + ": " + what
	}
	return string(n.Alert.Severity) + ": " + what
}

// TestMessage returns the message that `piccolo alert test` sends.
func TestMessage(cluster, by string, now time.Time) Message {
	return Message{
		ID:       fmt.Sprintf("test-%d", now.UnixNano()),
		Cluster:  cluster,
		Severity: workload.SeverityInfo,
		At:       now.UTC(),
		Alerts:   []MessageAlert{},
		Title:    "[" + OneLine(cluster) + "] test",
		Text:     "This channel works. Test sent by " + OneLine(by) + ".",
	}
}

// OneLine replaces line breaks and other whitespace with spaces, and removes control and format characters such as
// terminal escapes and bidirectional overrides.
func OneLine(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case unicode.IsControl(r), unicode.Is(unicode.Cf, r):
			return -1
		}
		return r
	}, s)
}

// Cut truncates s to the given number of characters, including an ellipsis.
func Cut(s string, most int) string {
	if r := []rune(s); len(r) > most {
		return string(r[:most-1]) + "…"
	}
	return s
}

// TestResult is the server's response to a test message.
type TestResult struct {
	Channel string `json:"channel"`
	Answer  string `json:"answer"`
}

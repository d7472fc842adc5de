package workload

import (
	"cmp"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Text is a reason or message together with what programs need to know about it, so that none depends on its wording.
type Text struct {
	Plain string
	Code  ReasonCode
	Marks Marks
}

// Marks locates the parts of a text that some users may not see. Its encoding is internal to Piccolo.
type Marks string

// A mark is encoded as its kind and its range. Ranges count runes, so they stay valid if the text is truncated or
// extended, or if its control characters are replaced.
type mark struct {
	kind     rune
	from, to int
}

const (
	markFormat = "%c%d-%d;"

	markOutput, markApp, markInstance, markDetail = 'o', 'a', 'i', 'd'
)

func (m mark) encode() Marks { return Marks(fmt.Sprintf(markFormat, m.kind, m.from, m.to)) }

// decode returns the marks in order. A malformed mark gets an unknown kind, and ends the list.
func (s Marks) decode() (all []mark) {
	r := strings.NewReader(string(s))
	end := 0
	for r.Len() > 0 {
		var m mark
		if _, err := fmt.Fscanf(r, markFormat, &m.kind, &m.from, &m.to); err != nil || m.from < end || m.to < m.from {
			return append(all, mark{'?', end, end})
		}
		all = append(all, m)
		end = m.to
	}
	return all
}

// Say concatenates Texts and other values, which it formats as fmt.Sprint does. The result has the first code.
func Say(parts ...any) (t Text) {
	for _, part := range parts {
		p, ok := part.(Text)
		if !ok {
			p.Plain = strings.ToValidUTF8(fmt.Sprint(part), "\uFFFD")
		}
		for _, m := range p.Marks.decode() {
			offset := utf8.RuneCountInString(t.Plain)
			length := utf8.RuneCountInString(p.Plain)
			t.Marks += mark{m.kind, offset + min(m.from, length), offset + min(m.to, length)}.encode()
		}
		t.Plain += p.Plain
		t.Code = cmp.Or(t.Code, p.Code)
	}
	return t
}

func marked(kind rune, s string) Text {
	t := Say(s)
	if s != "" {
		t.Marks = mark{kind, 0, utf8.RuneCountInString(t.Plain)}.encode()
	}
	return t
}

// Output marks a container's output or command. For users who may not read logs, a text ends before it.
func Output(s string) Text { return marked(markOutput, s) }

// OtherApp returns "app NAME", which users who are limited to some apps see as "another app".
func OtherApp(name string) Text { return marked(markApp, "app "+name) }

// OtherInstance marks an instance's ID, which users who are limited to some apps see as "another instance".
func OtherInstance(id string) Text { return marked(markInstance, id) }

// AboutOthers marks a detail about other apps, which users who are limited to some apps do not see.
func AboutOthers(s string) Text { return marked(markDetail, s) }

// String returns the whole text.
func (t Text) String() string { return t.Plain }

// WithoutOutput returns the text up to the first Output.
func (t Text) WithoutOutput() Text { return t.without(true, false) }

// WithoutOthers returns the text without the names of other apps and their instances.
func (t Text) WithoutOthers() Text { return t.without(false, true) }

func (t Text) without(output, others bool) Text {
	if t.Marks == "" {
		return t
	}
	substitutes := map[rune]string{markApp: "another app", markInstance: "another instance", markDetail: ""}
	runes := []rune(t.Plain)
	out := Text{Code: t.Code}
	end := 0
	for _, m := range t.Marks.decode() {
		if m.from >= len(runes) {
			break
		}
		out = Say(out, string(runes[end:m.from]))
		end = min(m.to, len(runes))
		switch substitute, other := substitutes[m.kind]; {
		case other && others:
			out = Say(out, substitute)
		case other, m.kind == markOutput && !output:
			out = Say(out, marked(m.kind, string(runes[m.from:end])))
		default: // also a mark that is malformed, or from a newer release
			return out
		}
	}
	return Say(out, string(runes[end:]))
}

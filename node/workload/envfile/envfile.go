package envfile

import (
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// byteOrderMark may begin a file. Split returns it as a statement of its own.
const byteOrderMark = "\ufeff"

// Statement is the definition of a variable, a comment or an empty line.
type Statement struct {
	// Name is empty unless the statement defines a variable.
	Name string
	// Value is as written, with any quotes. Inherited means that there is none, so it comes from the environment.
	Value     string
	Inherited bool
	// Text is the whole statement, with the comment and the line break that follow it.
	Text string
}

const (
	space  = `[\t\v\f\r \x{85}\x{a0}]`
	quoted = `"(?:\\(?s:.)|[^"\\])*"|'(?:\\(?s:.)|[^'\\])*'`
)

// statement matches the first statement of a text, and captures its name and value. A quoted value may span lines, and
// another statement may follow it on the same line.
var statement = lean.Regexp(`\A` + space + `*` +
	`(?:#.*|(?:export` + space + `+)?([^=:\n]*)(?:[=:]` + space + `*(` + quoted + `|.*))?)` +
	`(?:` + space + `*(?:#.*)?(?:\n|\z))?`)

// Split returns the statements of a file. Their texts add up to the file.
func Split(text string) (all []Statement) {
	text, marked := strings.CutPrefix(text, byteOrderMark)
	if marked {
		all = append(all, Statement{Text: byteOrderMark})
	}
	for text != "" {
		at := statement.Compiled().FindStringSubmatchIndex(text)
		s := Statement{Text: text[:at[1]]}
		if at[2] >= 0 {
			s.Name = strings.TrimSpace(text[at[2]:at[3]])
		}
		if at[4] >= 0 {
			s.Value = withoutComment(text[at[4]:at[5]])
		}
		s.Inherited = s.Name != "" && at[4] < 0
		all = append(all, s)
		text = text[at[1]:]
	}
	return all
}

func withoutComment(value string) string {
	if strings.HasPrefix(value, `"`) || strings.HasPrefix(value, "'") {
		return value
	}
	value, _, _ = strings.Cut(value, " #")
	return strings.TrimSpace(value)
}

// Uses returns the variables on which the statement's value depends.
func (s Statement) Uses() []string {
	switch {
	case s.Inherited:
		return []string{s.Name}
	case strings.HasPrefix(s.Value, "'"):
		return nil
	case strings.HasPrefix(s.Value, `"`):
		return References(escape.ReplaceAllString(s.Value, " "))
	}
	return References(s.Value)
}

var (
	escape    = lean.Regexp(`\\[\\$]`)
	reference = lean.Regexp(`\$\$|\$\{?([A-Za-z_]\w*)`)
)

// References returns the variables that a text substitutes, as $NAME or ${NAME}, including those in default values.
func References(text string) (names []string) {
	for _, match := range reference.Compiled().FindAllStringSubmatch(text, -1) {
		if match[1] != "" {
			names = append(names, match[1])
		}
	}
	return names
}

// Values returns the last Value of each variable in a file.
func Values(text string) map[string]string {
	values := map[string]string{}
	for _, s := range Split(text) {
		if s.Name != "" {
			values[s.Name] = s.Value
		}
	}
	return values
}

// Map returns a file with each statement replaced by the result of replace. It keeps a byte order mark.
func Map(text string, replace func(Statement) string) string {
	var out strings.Builder
	for _, s := range Split(text) {
		if s.Text == byteOrderMark {
			out.WriteString(s.Text)
		} else {
			out.WriteString(replace(s))
		}
	}
	return out.String()
}

// Merge returns own with the values of the variables in other. It removes no statement. A new variable precedes those
// that follow it in other, because they may use it.
func Merge(own, other string) string {
	statements := Split(own)
	last := map[string]int{}
	for i, s := range statements {
		last[s.Name] = i
	}
	values := Values(other)
	before := make([]string, len(statements))
	added := ""
	for _, s := range Split(other) {
		i, exists := last[s.Name]
		switch {
		case s.Name == "":
		case !exists:
			added += endLine(s.Text)
		default:
			before[i] += added
			added = ""
			if statements[i].Value != values[s.Name] {
				statements[i] = s
				statements[i].Text = endLine(s.Text)
			}
		}
	}
	var out strings.Builder
	for i, s := range statements {
		out.WriteString(before[i] + s.Text)
	}
	if added == "" {
		return out.String()
	}
	return endLine(out.String()) + added
}

func endLine(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

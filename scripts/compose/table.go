package main

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// maxRows limits the table, so that users can read it.
const maxRows = 20

// row is an intended difference.
type row struct {
	text string
	// allows matches "[STEP ]FACT: DOCKER'S VALUE to PICCOLO'S VALUE". It is nil if no step provokes the difference.
	allows *regexp.Regexp
}

// readTable returns the rows under the heading "Intended differences". A comment in a row holds a pattern for each fact that it
// excuses, separated by semicolons. In a pattern, * matches any text, and {a,b} either alternative.
func readTable(manual string) ([]row, error) {
	_, section, _ := strings.Cut(manual, "### Intended differences\n")
	section, _, _ = strings.Cut(section, "\n#")
	_, section, _ = strings.Cut(section, "---|\n")
	glob := strings.NewReplacer(`\*`, ".*", `\{`, "(", `\}`, ")", ",", "|", "; ", "|")
	var rows []row
	for line := range strings.Lines(section) {
		if !strings.HasPrefix(line, "|") {
			break
		}
		text, patterns, found := strings.Cut(line, "<!-- ")
		cells := strings.Split(strings.Trim(text, "| \n"), " | ")
		if len(cells) != 3 {
			return nil, fmt.Errorf("a row needs Docker's behavior, Piccolo's and the reason: %s", line)
		}
		r := row{text: cells[1]}
		patterns, _, _ = strings.Cut(patterns, " -->")
		if found {
			var err error
			if r.allows, err = regexp.Compile("^(" + glob.Replace(regexp.QuoteMeta(patterns)) + ")$"); err != nil {
				return nil, err
			}
		}
		rows = append(rows, r)
	}
	if len(rows) == 0 || len(rows) > maxRows {
		return nil, errors.New("the table of intended differences must have 1 to 20 rows")
	}
	return rows, nil
}

// facts holds observations by "SERVICE FACT".
type facts map[string]string

// compare returns the differences that the table does not allow, and the texts of the rows that allow the others.
func compare(table []row, step string, docker, piccolo facts) (unintended, used []string) {
	all := maps.Clone(docker)
	maps.Copy(all, piccolo)
	value := func(f facts, name string) string {
		if v, ok := f[name]; ok {
			return v
		}
		return "none"
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if value(docker, name) == value(piccolo, name) {
			continue
		}
		service, fact, _ := strings.Cut(name, " ")
		line := fmt.Sprintf("%s: %s to %s", fact, value(docker, name), value(piccolo, name))
		if at := slices.IndexFunc(table, func(r row) bool {
			return r.allows != nil && (r.allows.MatchString(line) || r.allows.MatchString(step+" "+line))
		}); at >= 0 {
			used = append(used, table[at].text)
		} else {
			unintended = append(unintended, service+" "+line)
		}
	}
	return unintended, used
}

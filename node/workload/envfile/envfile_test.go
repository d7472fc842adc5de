package envfile_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/dotenv"

	"piccolo.io/piccolo/node/workload/envfile"
)

// The parser of Compose is the judge: each variable must have the same value alone as in the whole file.
func TestStatementsAreThoseThatComposeReads(t *testing.T) {
	for _, text := range []string{
		"A=1\nB=2",
		"\ufeffA=1\r\n\r\n# C=3\r\nB=2\r\n",
		"export A=1 # it's\n  B: two words\nC=\n",
		"A=\"one\nB=inside\n# inside\" # after\nC=3\n",
		"A='it\\'s\nB=inside'\nC=\"back\\\\\"\nD=4\n",
		"A=\"1\" B=2\nC=a\"b\nD=4\n",
		"INHERITED\nA.b-c[0] = 1\nexported=2\n",
	} {
		parse := func(text string) map[string]string {
			lookup := func(name string) (string, bool) { return "outside", name == "INHERITED" }
			values, err := dotenv.ParseWithLookup(strings.NewReader(text), lookup)
			if err != nil {
				t.Fatalf("%q: %v", text, err)
			}
			return values
		}
		want := parse(text)
		if got := envfile.Values(text); len(got) != len(want) {
			t.Errorf("%q has the variables %q, want %q", text, got, want)
		}
		for name, value := range want {
			alone := envfile.Map(text, func(s envfile.Statement) string {
				if s.Name != name {
					return ""
				}
				return s.Text
			})
			if got := parse(alone); !maps.Equal(got, map[string]string{name: value}) {
				t.Errorf("%q with only %s has %q, want the value %q", text, name, got, value)
			}
		}
		if got := envfile.Map(text, func(s envfile.Statement) string { return s.Text }); got != text {
			t.Errorf("the statements add up to %q, want %q", got, text)
		}
	}
}

func TestUsesListsOnlySubstitutedVariables(t *testing.T) {
	for text, want := range map[string][]string{
		"A=$B-${C:-${D}} # $E": {"B", "C", "D"},
		`A="\$B \\$C $$D"`:     {"C"},
		"A='$B'":               nil,
		"A\n":                  {"A"},
	} {
		if got := envfile.Split(text)[0].Uses(); !slices.Equal(got, want) {
			t.Errorf("%q uses %q, want %q", text, got, want)
		}
	}
}

func TestMergeRemovesNothing(t *testing.T) {
	for _, c := range []struct{ own, other, want string }{
		{"# mine\nA=1\nOTHER=x", "A=2", "# mine\nA=2\nOTHER=x"},
		{"A=1 # mine\nOTHER=x", "\ufeffA=1\nB=2\n", "A=1 # mine\nOTHER=x\nB=2\n"},
		{"OTHER=x\nURL=a\n", "HOST=b\nURL=$HOST\n", "OTHER=x\nHOST=b\nURL=$HOST\n"},
		{"A=0\nA=\"1\n2\"\nOTHER=x\n", "A=3\n", "A=0\nA=3\nOTHER=x\n"},
		{"A=1\n", "", "A=1\n"},
	} {
		if got := envfile.Merge(c.own, c.other); got != c.want {
			t.Errorf("Merge(%q, %q) = %q, want %q", c.own, c.other, got, c.want)
		}
	}
}

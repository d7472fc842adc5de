package provision

import (
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// wantError compares an error with a part of its text and hint; "" is no error.
func wantError(t *testing.T, what string, err error, part string) {
	t.Helper()
	if (err == nil) != (part == "") || err != nil && !strings.Contains(err.Error(), part) {
		t.Errorf("%s: error %v, want %q", what, err, part)
	}
}

func TestAddressBecomesSSHArguments(t *testing.T) {
	for address, want := range map[string]string{
		"pi@10.0.0.11": "-l pi -- 10.0.0.11", "kitchen": "-- kitchen", "pi@kitchen.local:2222": "-l pi -p 2222 -- kitchen.local",
		"ssh://pi@a:22": "-l pi -p 22 -- a", "pi@fd00::1": "-l pi -- fd00::1", "[fe80::1%eth0]:22": "-p 22 -- fe80::1%eth0", "anna@corp.example@a": "-l anna@corp.example -- a",
		"": "", "-oProxyCommand=x": "", "pi@-x": "", "[-x]": "", "pi@": "", "@a": "", "a b": "", "a;b": "", "$(id)@a": "", "a:0": "", "a:65536": "", "a\n": "", "a,b": "", "pi@fe80::1%$(id)": "",
	} {
		if got, err := sshTarget(address); strings.Join(got, " ") != want || (err != nil) != (want == "") {
			t.Errorf("%q: %q, %v; want %q", address, got, err, want)
		}
	}
}

func TestParseFileToleratesEditorsAndExplainsMistakes(t *testing.T) {
	const text = "boards:\n  - address: pi@a  # the first\n    name: kitchen\n    role: master\n    labels: {floor: 1.10, wet: no}\n  - pi@b\n  - hall=pi@c\n"
	want := []Board{
		{Address: "pi@a", Name: "kitchen", Role: topology.RoleMaster, Labels: map[string]string{"floor": "1.10", "wet": "no"}},
		{Address: "pi@b"}, {Address: "pi@c", Name: "hall"},
	}
	wide := "\xff\xfe"
	for _, u := range utf16.Encode([]rune(text)) {
		wide += string([]byte{byte(u), byte(u >> 8)})
	}
	for name, text := range map[string]string{
		"plain": text, "Notepad": "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), "PowerShell": wide, "a bare list": strings.TrimPrefix(text, "boards:\n"),
		"between dashes": "---\n" + text + "---\n", "tabs after colons": strings.ReplaceAll(text, ": ", ":\t"),
		"a Markdown fence": "\ufeff```yaml\r\n" + text + "```\r\n", "no-break spaces": strings.ReplaceAll(text, " ", "\u00a0"), "a zero-width space": "\u200b" + text,
	} {
		got, err := ParseFile("boards.yaml", []byte(text))
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: error %v, boards (-want +got):\n%s", name, err, diff)
		}
	}
	for text, want := range map[string]string{
		"# nothing\n":                          "the file is empty",
		"boards: []":                           "expected a list of boards",
		"masters: 3\nboards: [a]":              "the single key",
		"- a\n---\n- b":                        "exactly one YAML document",
		"boards:\n\t- a":                       "line 2 is indented with a tab",
		"- a\n- adress: b":                     `line 2: unknown key "adress"`,
		"```\n- a\n- adress: b\n```":           `line 3: unknown key "adress"`,
		"- name: a":                            "has no address",
		"- {address: a, address: b}":           "at most once",
		"- {address: [a]}":                     "address must be a single value",
		"- {address: a, role: boss}":           "invalid role",
		"- {address: a, name: Big Pi}":         "invalid name",
		"- {address: a, labels: [x=y]}":        "labels must be a mapping",
		"- {address: a, labels: {x: \"a'b\"}}": "a'b",
		"- {address: a, advertise: host}":      "must be IP",
	} {
		_, err := ParseFile("boards.yaml", []byte(text))
		wantError(t, text, err, want)
	}
}

func TestOptionsAreValidated(t *testing.T) {
	master, sub := Board{Address: "m", Role: topology.RoleMaster}, Board{Address: "s", Role: topology.RoleSub}
	for want, o := range map[string]Options{
		"listed twice":           {Boards: []Board{master, master}},
		"the same name":          {Boards: []Board{{Address: "a", Name: "x"}, {Address: "b", Name: "x"}}},
		"needs a master":         {Boards: []Board{sub}},
		"only 2 of the boards":   {Boards: []Board{master, sub, {Address: "a"}}, Masters: 3},
		"2 boards have the role": {Boards: []Board{master, {Address: "a", Role: topology.RoleMaster}}, Masters: 1},
	} {
		wantError(t, want, o.validate(), want)
	}
}

package cli

import (
	"bytes"
	"encoding/json"
	"testing"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/cli/internal/display"
)

// Strings keep their type and content, also for YAML 1.1 parsers.
func TestYAMLKeepsStrings(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"yes": `"yes"`, "No": `"No"`, "on": `"on"`, "Y": `"Y"`, "true": `"true"`, "null": `"null"`, "12:30": `"12:30"`, "-1:20:30.5": `"-1:20:30.5"`, "7": `"7"`, "": `""`,
		"yesterday": "yesterday", "10.0.0.1:7443": "10.0.0.1:7443", "sha256:12": "sha256:12",
		"a\u007fb": `"a\x7Fb"`, "a\u0085\u009b2J": `"a\N\x9B2J"`, "a\ufeff\uffff": `"a\uFEFF\uFFFF"`,
		"a\u202eb\u2066": `"a\u202eb\u2066"`,
	} {
		var out bytes.Buffer
		if err := display.WriteYAML(&out, map[string]string{"camera": value}); err != nil {
			t.Errorf("WriteYAML(%q) failed: %v", value, err)
			continue
		}
		var back map[string]string
		if err := yaml.Unmarshal(out.Bytes(), &back); err != nil || back["camera"] != value || out.String() != "camera: "+want+"\n" {
			t.Errorf("%q is written as %s, and read as %q, %v", value, &out, back["camera"], err)
		}
	}
	var out bytes.Buffer
	if err := display.WriteYAML(&out, map[string]any{"on": true, "n": 7}); err != nil || out.String() != "\"n\": 7\n\"on\": true\n" {
		t.Errorf("WriteYAML wrote %q, %v; want quoted keys and plain values", &out, err)
	}
}

// Control characters are escaped, and the decoded text is unchanged.
func TestJSONEscapesControls(t *testing.T) {
	t.Parallel()
	value := "bär <&>\x1b[2J\x7f\u009b2J\u202etxt.exe\u2066\u200d👩‍🔧"
	var out bytes.Buffer
	if err := display.WriteJSON(&out, value); err != nil {
		t.Fatal(err)
	}
	if want := `"bär <&>\u001b[2J\u007f\u009b2J\u202etxt.exe\u2066` + "\u200d👩‍🔧\"\n"; out.String() != want {
		t.Errorf("%s, want %s", &out, want)
	}
	var back string
	if err := json.Unmarshal(out.Bytes(), &back); err != nil || back != value {
		t.Errorf("read as %q, %v", back, err)
	}
	var next bytes.Buffer
	a := newApp(Streams{Out: &next}, Environment{})
	a.Settings["output"] = "json"
	if program, err := a.PrintNext(value); !program || err != nil || next.String() != out.String() {
		t.Errorf("as one of many answers: %s, %v", &next, err)
	}
}

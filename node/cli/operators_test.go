package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

func parseAlerts(t *testing.T, text string) (*yaml.Node, alerting.Config, error) {
	t.Helper()
	var doc yaml.Node
	var c alerting.Config
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		t.Fatal(err)
	}
	err := decodeStrictly(doc.Content[0], reflect.ValueOf(&c).Elem())
	return doc.Content[0], c, err
}

func TestMistakesInAlertFilesHaveTheirLine(t *testing.T) {
	for text, want := range map[string]string{
		"channels:\n  - name: a\n    typ: ntfy\n":                                 `line 3: unknown key "typ": must be one of name, type, url`,
		"rules:\n  - name: a\n    for: 5\n":                                       "line 3: expected a duration such as",
		"rules:\n  - name: a\n    when: [x]\n":                                    "line 3: expected a single value",
		"gather: 1s\ngather: 2s\n":                                                "line 2: duplicate key gather",
		"channels: phone\n":                                                       "line 1: expected KEY: VALUE",
		"rules:\n  - {name: a, when: 'true'}\n  - name: b\n\n    when: any(x)\n":  "line 5: rules[1].when",
		"\ufeffchannels:\r\n  - name: a\r\n    type: telegram\r\n    to: -12\r\n": "line 2: channels[0]: secret is required",
	} {
		doc, c, err := parseAlerts(t, text)
		if err == nil {
			err = c.Validate(func(string) (string, bool) { return "", false })
			err = fmt.Errorf("line %d: %w", lineAt(doc, api.ProblemOf(api.Classify(err), 0, "").Err().Field), err)
		}
		if !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

// Each example in docs/alerts.md is valid and survives a round trip through `alert config`.
func TestAlertsPage(t *testing.T) {
	page, err := os.ReadFile("../../docs/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	files := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1)
	for _, file := range files {
		_, c, err := parseAlerts(t, string(file[1]))
		if err == nil {
			err = c.Validate(func(string) (string, bool) { return "https://example.org/secret", true })
		}
		var printed bytes.Buffer
		if err != nil || writeYAML(&printed, c) != nil {
			t.Fatalf("%s: %v", file[1], err)
		}
		if _, again, err := parseAlerts(t, printed.String()); err != nil || !reflect.DeepEqual(c, again) {
			t.Errorf("%s: %v", &printed, err)
		}
	}
	if len(files) < 3 {
		t.Errorf("%d files were found", len(files))
	}
}

func TestVerifyExport(t *testing.T) {
	var head auth.AuditHead
	var lines []string
	for _, operation := range []string{"deploy", "scale <\u009b>", "stop"} {
		var e auth.AuditEntry
		var line bytes.Buffer
		e, head = head.Append(auth.AuditEntry{Operation: operation, Outcome: "ok"})
		if err := encodeJSON(&line, e, ""); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, line.String())
	}
	whole := strings.Join(lines, "")
	for text, want := range map[string]string{
		"\ufeff" + strings.ReplaceAll(whole, "\n", "\r\n"): "1 3 [] <nil>",
		lines[0] + lines[2]:                           "1 3 [entry 2 is missing] <nil>",
		strings.Replace(whole, "deploy", "remove", 1): "1 3 [entry 1 was changed] <nil>",
		whole[:len(whole)-9]:                          "line 3 is not an entry",
	} {
		file := filepath.Join(t.TempDir(), "audit.jsonl")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if v, err := verifyExport(file); !strings.Contains(fmt.Sprint(v.First, v.Last, v.Problems, err), want) {
			t.Errorf("%+v, %v, want %s", v, err, want)
		}
	}
}

func TestSparkline(t *testing.T) {
	values := []*float32{new(float32(0)), nil, new(float32(35)), new(float32(70))}
	if got := sparkline(values) + fmt.Sprint(metricCells("cpu_percent", values)); got != "▁·▅█[CPU 0% 35% 70%]" {
		t.Error(got)
	}
}

package alerts

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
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

func TestSeveralYAMLDocumentsAreDetected(t *testing.T) {
	for text, want := range map[string]bool{"a: 1": false, "---\na: 1\n---\n# end\n": false, "a: 1\n---\nb: 2": true, "---\n---\n---\nb: [": true} {
		if got := severalDocuments([]byte(text)); got != want {
			t.Errorf("%q: got %t", text, got)
		}
	}
}

func TestApplyNamesWhatItRemoves(t *testing.T) {
	before := alerting.Config{Channels: []alerting.Channel{{Name: "phone"}, {Name: "mail"}}, Rules: []alerting.Rule{{Name: "hot"}}}
	if got := removed(before, alerting.Config{Channels: before.Channels[1:]}); got != "channel phone, rule hot" || removed(before, before) != "" {
		t.Errorf("got %q", got)
	}
}

func TestAddedChannelReceivesAlertsDespiteRoutes(t *testing.T) {
	before := alerting.Config{Channels: []alerting.Channel{{Name: "mail"}}, Routes: []alerting.Route{{Channels: []string{"mail"}}}}
	added := withChannel(before, alerting.Channel{Name: "phone"})
	if len(added.Channels) != 2 || len(added.Routes) != 2 || added.Routes[1].Channels[0] != "phone" {
		t.Errorf("got %+v, want a route to the new channel", added)
	}
	replaced := withChannel(before, alerting.Channel{Name: "mail", Type: alerting.Email})
	if len(replaced.Channels) != 1 || len(replaced.Routes) != 1 || replaced.Channels[0].Type != alerting.Email {
		t.Errorf("got %+v, want the channel replaced and its routes kept", replaced)
	}
}

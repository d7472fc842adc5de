package alerts

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

type applyFlags struct {
	File   string `arg:""`
	DryRun bool   `help:"validate the file without applying it" flag:"dry-run"`
}

// ApplyFile decodes a YAML file, or the standard input for "-", into v and calls apply. It adds the line number to an
// error in a field of an alert configuration.
func ApplyFile(ctx context.Context, file string, v any, apply func() error) error {
	text, err := op.TerminalOf(ctx).ReadFile(file)
	if err != nil {
		return err
	}
	file = fileName(file)
	var doc yaml.Node
	if err := yaml.Unmarshal(text, &doc); err != nil {
		return api.Invalidf("%w", cmp.Or(compose.SyntaxError(file, text), fmt.Errorf("%s: %w", file, err)))
	}
	if len(doc.Content) == 0 {
		return api.Invalidf("%s is empty", file).
			WithHint("to remove what an earlier file has set, apply a file that contains {}")
	}
	if severalDocuments(text) {
		return api.Invalidf("%s has more than one YAML document", file).WithHint("remove the --- between them")
	}
	if err := decodeStrictly(doc.Content[0], reflect.ValueOf(v).Elem()); err != nil {
		return api.Invalidf("%s: %w", file, err)
	}
	err = apply()
	if e, ok := errors.AsType[*api.Error](err); ok && e.Kind == api.KindInvalid && e.Field != "" {
		message := fmt.Sprintf("%s: line %d: %s", file, lineAt(doc.Content[0], e.Field), e.Message)
		return &api.Error{Kind: e.Kind, Message: message, Hint: e.Hint}
	}
	return err
}

// severalDocuments reports whether text has content after its first document, which yaml.Unmarshal ignores.
func severalDocuments(text []byte) bool {
	d := yaml.NewDecoder(bytes.NewReader(text))
	for err := d.Decode(new(yaml.Node)); err == nil; {
		var doc yaml.Node
		if err = d.Decode(&doc); !errors.Is(err, io.EOF) && (err != nil || doc.Content[0].Tag != "!!null") {
			return true
		}
	}
	return false
}

func fileName(file string) string {
	if file == "-" {
		return "standard input"
	}
	return file
}

func runApply(ctx context.Context, c op.Doer, f applyFlags) (out op.Output, err error) {
	var config alerting.Config
	before, _ := api.GetAlertConfig.Call(ctx, c, op.None{}) // the change reports any error
	err = ApplyFile(ctx, f.File, &config, func() (err error) {
		config, err = api.PutAlertConfig.Call(ctx, c, api.AlertConfigChange{Config: config, DryRun: f.DryRun})
		return err
	})
	switch out.Value = config; {
	case f.DryRun:
		out.Text = fileName(f.File) + " is valid. Nothing was changed."
	case len(config.Channels) == 0:
		out.Text = "Configuration applied. It has no channels, so no notifications are sent."
	default:
		out.Text = "Configuration applied. Run `piccolo alert test " + config.Channels[0].Name + "` to test a channel."
	}
	if gone := removed(before, config); gone != "" && f.DryRun {
		out.Text += "\nApplying it would remove " + gone + "."
	} else if gone != "" {
		out.Text += "\nRemoved, because the file does not have them: " + gone + "."
	}
	return out, err
}

// removed lists the channels and rules that only before has.
func removed(before, after alerting.Config) string {
	var gone []string
	for _, old := range before.Channels {
		if !slices.ContainsFunc(after.Channels, func(c alerting.Channel) bool { return c.Name == old.Name }) {
			gone = append(gone, "channel "+old.Name)
		}
	}
	for _, old := range before.Rules {
		if !slices.ContainsFunc(after.Rules, func(r alerting.Rule) bool { return r.Name == old.Name }) {
			gone = append(gone, "rule "+old.Name)
		}
	}
	return strings.Join(gone, ", ")
}

// lineAt returns the line number of the field path place, or of its nearest ancestor in the file.
func lineAt(n *yaml.Node, place string) int {
	line := n.Line
	for _, step := range strings.FieldsFunc(place, func(r rune) bool { return strings.ContainsRune("[].: ", r) }) {
		at, err := strconv.Atoi(step)
		if err != nil {
			at = -1
			for i := 0; i+1 < len(n.Content); i += 2 {
				if n.Content[i].Value == step {
					at = i + 1
					line = n.Content[i].Line
				}
			}
		}
		if at < 0 || at >= len(n.Content) {
			break
		}
		n = n.Content[at]
		if err == nil {
			line = n.Line
		}
	}
	return line
}

// decodeStrictly decodes n into v by JSON field names, and reports errors with line numbers. It accepts a single value
// as a one-element list, and a number as a string, because chat IDs are written both ways.
func decodeStrictly(n *yaml.Node, v reflect.Value) error {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	wrong := func(what string) error { return fmt.Errorf("line %d: expected %s", n.Line, what) }
	switch kind := v.Kind(); {
	case n.Tag == "!!null":
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return decodeStrictly(n, v.Elem())
	case kind == reflect.Slice:
		items := n.Content
		if n.Kind != yaml.SequenceNode {
			items = []*yaml.Node{n}
		}
		v.Set(reflect.MakeSlice(v.Type(), len(items), len(items)))
		for i, item := range items {
			if err := decodeStrictly(item, v.Index(i)); err != nil {
				return err
			}
		}
	case kind == reflect.Struct && n.Kind == yaml.MappingNode:
		return decodeFields(n, v)
	case kind == reflect.Struct, kind == reflect.Map:
		if n.Kind != yaml.MappingNode || n.Decode(v.Addr().Interface()) != nil {
			return wrong("KEY: VALUE")
		}
	case n.Kind != yaml.ScalarNode:
		return wrong("a single value")
	case v.Type() == reflect.TypeFor[topology.Duration]():
		if json.Unmarshal([]byte(strconv.Quote(n.Value)), v.Addr().Interface()) != nil {
			return wrong("a duration such as 90s, 5m or 24h")
		}
	case kind == reflect.String:
		v.SetString(n.Value)
	case n.Decode(v.Addr().Interface()) != nil:
		return wrong("a number")
	}
	return nil
}

func decodeFields(n *yaml.Node, v reflect.Value) error {
	var names, seen []string
	for f := range v.Type().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		names = append(names, name)
	}
	for pair := range slices.Chunk(n.Content, 2) {
		key := pair[0]
		i := slices.Index(names, key.Value)
		switch {
		case i < 0:
			return fmt.Errorf("line %d: unknown key %q: must be one of %s",
				key.Line, topology.Shorten(key.Value), strings.Join(names, ", "))
		case slices.Contains(seen, key.Value):
			return fmt.Errorf("line %d: duplicate key %s", key.Line, key.Value)
		}
		seen = append(seen, key.Value)
		if err := decodeStrictly(pair[1], v.Field(i)); err != nil {
			return err
		}
	}
	return nil
}

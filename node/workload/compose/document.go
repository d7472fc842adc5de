package compose

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// doc is a mapping of a Compose file. It omits zero and empty values, unless they are behind a pointer.
type doc map[string]any

// null is a value of a doc that is written as null if it is true.
type null bool

// render returns the YAML text of a file's sections.
func render(sections []doc) (string, error) {
	var out strings.Builder
	for _, section := range sections {
		n := nodeOf(reflect.ValueOf(section), true)
		if n == nil {
			continue
		}
		n.Style = 0
		text, err := encode(n)
		if err != nil {
			return "", err
		}
		out.Write(text)
	}
	return escapeInvisible(out.String()), nil
}

// escapeInvisible escapes the format characters that the encoder leaves in quoted strings, since a terminal or browser
// would not show them.
func escapeInvisible(text string) string {
	var out strings.Builder
	for _, r := range text {
		if unicode.Is(unicode.Cf, r) {
			fmt.Fprintf(&out, `\U%08X`, r)
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// nodeOf converts a value to YAML. Structs use the keys of their JSON form. If the value is optional and empty, nodeOf
// returns nil.
func nodeOf(v reflect.Value, optional bool) *yaml.Node {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() || optional && v.IsZero() {
		return nil
	}
	if v.Type() == reflect.TypeFor[null]() {
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	}
	n := &yaml.Node{Kind: yaml.MappingNode}
	add := func(key string, value *yaml.Node) {
		if value != nil {
			n.Content = append(n.Content, textNode(key), value)
		}
	}
	switch v.Kind() {
	case reflect.Pointer:
		return nodeOf(v.Elem(), false)
	case reflect.Map:
		keys := v.MapKeys()
		lean.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		for _, key := range keys {
			add(key.String(), nodeOf(v.MapIndex(key), v.Type() == reflect.TypeFor[doc]()))
		}
	case reflect.Struct:
		for f, value := range v.Fields() {
			key, _, omit := strings.Cut(f.Tag.Get("json"), ",omit")
			add(key, nodeOf(value, omit))
		}
	case reflect.Slice:
		n.Kind = yaml.SequenceNode
		n.Style = yaml.FlowStyle
		for _, element := range v.Seq2() {
			item := nodeOf(element, false)
			n.Content = append(n.Content, item)
			if item.Kind != yaml.ScalarNode {
				n.Style = 0
				item.Style = yaml.FlowStyle
			}
		}
	case reflect.String:
		return textNode(strings.ReplaceAll(v.String(), "$", "$$"))
	default:
		if d, ok := reflect.TypeAssert[topology.Duration](v); ok {
			return textNode(time.Duration(d).String())
		}
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(v)}
	}
	return only(!optional || len(n.Content) > 0, n)
}

// textNode returns a string that is written on one line, without control characters.
func textNode(text string) *yaml.Node {
	special := strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) ||
		// These words are special in YAML 1.1.
		slices.Contains([]string{"y", "n", "yes", "no", "on", "off", "<<"}, strings.ToLower(text))
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text, Style: only(special, yaml.DoubleQuotedStyle)}
}

// Diff returns the values that differ between the results of Export for two apps, sorted by key. The shared
// secrets and configs whose content differs follow them.
func Diff(from, to workload.App) []workload.Difference {
	from = from.Clone()
	to = to.WithAdopted(from).Clone()
	for i := range from.Services {
		old := &from.Services[i]
		if now := to.Service(old.Name); now != nil && now.Spec.Image != old.Spec.Image {
			// The image explains its own constraints.
			old.Placement.Constraints = old.OwnConstraints()
			now.Placement.Constraints = now.OwnConstraints()
		}
	}
	tree := func(app workload.App) *yaml.Node {
		all := doc{}
		for _, section := range describe(app) {
			maps.Copy(all, section)
		}
		all["secrets"], all["configs"] = nil, nil // they only repeat the names in the services
		return nodeOf(reflect.ValueOf(all), false)
	}
	values := append([]workload.Difference{}, differences("", tree(from), tree(to))...)
	return append(values, replacedFiles(from, to)...)
}

// replacedFiles returns the shared secrets and configs that both apps use, but in different versions.
func replacedFiles(from, to workload.App) (out []workload.Difference) {
	for _, s := range to.Services {
		for _, kind := range []workload.FileKind{workload.KindConfig, workload.KindSecret} {
			for _, use := range s.Spec.Files(kind) {
				ref := workload.FileRef(kind, use.Name)
				replaced := from.FileVersions[ref] != to.FileVersions[ref] && len(from.Readers(kind, use.Name)) > 0
				d := workload.Difference{Key: "services." + s.Name, Content: ref}
				if replaced && !slices.Contains(out, d) {
					out = append(out, d)
				}
			}
		}
	}
	return out
}

// differences compares two nodes, either of which may be nil.
func differences(path string, a, b *yaml.Node) (out []workload.Difference) {
	if reflect.DeepEqual(a, b) {
		return nil
	}
	children := map[string][2]*yaml.Node{}
	for side, n := range []*yaml.Node{a, b} {
		for i := 0; n != nil && n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
			pair := children[n.Content[i].Value]
			pair[side] = n.Content[i+1]
			children[n.Content[i].Value] = pair
		}
	}
	for _, key := range slices.Sorted(maps.Keys(children)) {
		out = append(out, differences(path+"."+key, children[key][0], children[key][1])...)
	}
	leaf := len(children) == 0
	from := oneLine(only(leaf, a))
	to := oneLine(only(leaf, b))
	if from != to {
		out = append(out, workload.Difference{Key: path[1:], From: from, To: to})
	}
	return out
}

func oneLine(n *yaml.Node) string {
	if n == nil {
		return ""
	}
	n.Style |= yaml.FlowStyle
	text, _ := encode(n) // nodeOf returns only valid nodes
	return strings.TrimSpace(string(text))
}

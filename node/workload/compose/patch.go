package compose

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/topology/lean"
)

// patcher copies values from an exported file into the user's own, and keeps its comments and order.
type patcher struct{ own, want *yaml.Node }

func isFileSection(key string) bool { return key == "secrets" || key == "configs" }

// patch sets the value at path to the wanted one, or removes it if none is wanted.
func (p patcher) patch(path []string) {
	switch {
	case len(path) == 0:
	case isFileSection(path[0]): // the export has other names for these files, so declarations and uses change together
		patchAt(p.own, p.want, path[:1])
		for _, name := range keysOf(entry(p.want, "services")) {
			p.patchService(name, path[:1])
		}
	case path[0] != "services" || len(path) == 1:
		patchAt(p.own, p.want, path)
	case len(path) > 2 && isFileSection(path[2]):
		p.patch(path[2:])
	default:
		p.patchService(clusterName(path[1]), path[2:])
	}
}

// patchService takes a service's name in the cluster, which may differ from its key in the user's file.
func (p patcher) patchService(name string, path []string) {
	own := entry(p.own, "services")
	want := entry(entry(p.want, "services"), name)
	for _, key := range keysOf(own) {
		if clusterName(key) == name {
			name = key
		}
	}
	patchAt(p.own, mappingOf("services", mappingOf(name, want)), append([]string{"services", name}, path...))
}

func mappingOf(key string, value *yaml.Node) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode}
	if value != nil {
		n.Content = []*yaml.Node{textNode(key), value}
	}
	return n
}

// patchAt changes the mapping own. want is the corresponding mapping of the export, or nil.
func patchAt(own, want *yaml.Node, path []string) {
	key := path[0]
	at := 2 * slices.Index(keysOf(own), key)
	have := entry(own, key)
	value := entry(want, key)
	switch {
	case have == nil && value == nil:
	case have == nil:
		own.Content = append(own.Content, textNode(key), copyNode(value))
	case len(path) > 1 && have.Kind == yaml.MappingNode:
		patchAt(have, value, path[1:])
	case len(path) == 2 && have.Kind == yaml.SequenceNode && (key == "environment" || key == "labels"):
		patchAssignment(have, path[1], entry(value, path[1]))
	case value == nil:
		own.Content = slices.Delete(own.Content, at, at+2)
	default:
		overwrite(have, value)
	}
}

// patchAssignment changes a list of NAME=VALUE.
func patchAssignment(list *yaml.Node, name string, value *yaml.Node) {
	named := func(n *yaml.Node) bool { return strings.HasPrefix(n.Value+"=", name+"=") }
	if value == nil {
		list.Content = slices.DeleteFunc(list.Content, named)
	} else if i := slices.IndexFunc(list.Content, named); i >= 0 {
		overwrite(list.Content[i], textNode(name+"="+value.Value))
	} else {
		list.Content = append(list.Content, textNode(name+"="+value.Value))
	}
}

// overwrite replaces a value, and keeps its anchor and comments. A list item counts as the same if it has the same text
// or the same target, as in SOURCE:TARGET.
func overwrite(n, with *yaml.Node) {
	old := *n
	*n = *copyNode(with)
	n.Anchor = old.Anchor
	n.HeadComment = old.HeadComment
	n.LineComment = old.LineComment
	n.FootComment = old.FootComment
	if old.Kind != yaml.SequenceNode || n.Kind != yaml.SequenceNode {
		return
	}
	n.Style = old.Style
	target := func(item *yaml.Node) string {
		_, after, _ := strings.Cut(item.Value, ":")
		return cmp.Or(after, item.Value)
	}
	for _, item := range n.Content {
		if i := slices.IndexFunc(old.Content, func(o *yaml.Node) bool { return target(o) == target(item) }); i >= 0 {
			o := old.Content[i]
			item.HeadComment = o.HeadComment
			item.LineComment = o.LineComment
			item.FootComment = o.FootComment
			old.Content = slices.Delete(old.Content, i, i+1)
		}
	}
}

func copyNode(n *yaml.Node) *yaml.Node {
	out := *n
	out.Content = nil
	for _, c := range n.Content {
		out.Content = append(out.Content, copyNode(c))
	}
	return &out
}

// keysOf returns the keys of n if it is a mapping. Unlike child, it follows no aliases.
func keysOf(n *yaml.Node) (keys []string) {
	for i := 0; n != nil && n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		keys = append(keys, n.Content[i].Value)
	}
	return keys
}

// entry returns the value for one of keysOf(n), or nil.
func entry(n *yaml.Node, key string) *yaml.Node {
	if i := slices.Index(keysOf(n), key); i >= 0 {
		return n.Content[2*i+1]
	}
	return nil
}

// blankMark is a comment that stands for an empty line, which the encoder would drop.
const blankMark = "#piccolo:blank"

var blankMarks = lean.Regexp(`\n+ *` + blankMark + `\n`)

// keepLayout prepares the mappings of a parsed file, so that encodeIndented writes them as they are in lines.
func keepLayout(n *yaml.Node, lines []string) {
	for i := range keysOf(n) {
		key := n.Content[2*i]
		value := n.Content[2*i+1]
		if n.Style == yaml.FlowStyle {
			continue
		}
		above := key.Line - 2 - len(slices.Collect(strings.Lines(key.HeadComment)))
		if i > 0 && above >= 0 && above < len(lines) && strings.TrimSpace(lines[above]) == "" {
			key.HeadComment = strings.TrimSuffix(blankMark+"\n"+key.HeadComment, "\n")
		}
		if value.Tag == "!!null" {
			value.Value = ""
		}
		keepLayout(value, lines)
	}
}

// encodeIndented returns the text of a document, or "" if it cannot be encoded.
func encodeIndented(document *yaml.Node) string {
	text, err := encode(document)
	if err != nil {
		return ""
	}
	return blankMarks.ReplaceAllString(string(text), "\n\n")
}

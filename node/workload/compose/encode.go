package compose

import (
	"bytes"

	"go.yaml.in/yaml/v4"
)

// encode returns the text of YAML documents. It does not fold long lines, because users compare the text with their
// own files.
func encode(documents ...*yaml.Node) ([]byte, error) {
	var out bytes.Buffer
	dumper, err := yaml.NewDumper(&out, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err != nil {
		return nil, err
	}
	for _, document := range documents {
		// The dumper removes the tags from the nodes that it writes.
		if err := dumper.Dump(copyTree(document)); err != nil {
			return nil, err
		}
	}
	if err := dumper.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// copyTree copies a node and its descendants. An alias still refers to the original node.
func copyTree(n *yaml.Node) *yaml.Node {
	out := *n
	out.Content = make([]*yaml.Node, len(n.Content))
	for i, child := range n.Content {
		out.Content[i] = copyTree(child)
	}
	return &out
}

package kube

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology/textfile"
)

// object is one Kubernetes object. The embedded field is its root.
type object struct {
	field
	file                  string
	line                  int
	kind, name, namespace string
	used                  map[string]bool
	// handled means that the converter has looked at the object, so that its unused fields are reported one by one.
	handled       bool
	notes, errors []compose.Finding
}

func (o *object) id() string { return strings.Trim(o.kind+"/"+o.name, "/") }

const unrendered = "this is an unrendered template; run `helm template NAME CHART | piccolo convert -`"

// read returns the objects of a YAML or JSON file.
func read(ctx context.Context, f File) (out []*object, err error) {
	f.Content = textfile.Decode(f.Content)
	for decoder := yaml.NewDecoder(bytes.NewReader(f.Content)); ctx.Err() == nil; {
		var node yaml.Node
		var value any
		if err = decoder.Decode(&node); errors.Is(err, io.EOF) {
			return out, nil
		} else if err == nil {
			keepText(&node)
			err = node.Decode(&value)
		}
		if err != nil && isTemplate(string(f.Content)) {
			err = errors.New(unrendered)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w%s", f.Name, err, syntaxHint(f.Content))
		}
		if value != nil {
			out = append(out, objects(f.Name, node.Content[0].Line, value)...)
		}
	}
	return nil, ctx.Err()
}

// syntaxHint names a likely cause of a syntax error that the parser does not explain, or returns "".
func syntaxHint(content []byte) string {
	switch {
	case bytes.HasPrefix(content, []byte("```")):
		return "; remove the Markdown fence"
	case bytes.Contains(content, []byte("\n\t")):
		return "; indent with spaces, not tabs"
	case bytes.ContainsRune(content, '\u00a0'):
		return "; replace non-breaking spaces with regular ones"
	}
	return ""
}

// isTemplate reports whether text has Helm's placeholders. Other braces may be meant for the app.
func isTemplate(text string) bool {
	if !strings.Contains(text, "{{") {
		return false
	}
	return regexp.MustCompile(`\{\{[^}]*(\.(Values|Release|Chart)\.|include ")`).MatchString(text)
}

// keepText makes scalars decode as they are written, so that 1.10 does not become 1.1.
func keepText(n *yaml.Node) {
	if tag := n.ShortTag(); n.Kind == yaml.ScalarNode && tag != "!!null" && tag != "!!merge" {
		n.Tag = "!!str"
	}
	for _, child := range n.Content {
		keepText(child)
	}
}

// objects returns the object in a document, or the items of a list.
func objects(file string, line int, value any) (out []*object) {
	o := &object{file: file, line: line, used: map[string]bool{}}
	keys, _ := value.(map[string]any)
	o.field = field{of: o, value: keys}
	// One assignment, so that a finding about these fields is not labeled with a partial ID.
	o.kind, o.name, o.namespace = o.text("kind"), o.text("metadata", "name"), o.text("metadata", "namespace")
	switch version := o.text("apiVersion"); {
	case strings.HasPrefix(version, "kustomize.config.k8s.io/"),
		strings.HasSuffix(file, "kustomization.yaml") && o.kind == "":
		o.fail("must be built first; run `kubectl kustomize DIR | piccolo convert -`")
	case strings.HasSuffix(file, "Chart.yaml"), o.kind != "ConfigMap" && isTemplate(fmt.Sprint(value)):
		o.fail(unrendered)
	case version == "" || o.kind == "":
		o.fail("not a Kubernetes manifest: it needs apiVersion and kind")
	case strings.HasSuffix(o.kind, "List") && o.name == "":
		for _, item := range o.get("items").list() {
			out = append(out, objects(file, line, item.value)...)
		}
		if len(o.errors) == 0 {
			return out
		}
	case o.name == "":
		o.fail("has no metadata.name")
	}
	o.ignore("status")
	ignoreBookkeeping(o.get("metadata"))
	return []*object{o}
}

// ignoreBookkeeping marks the metadata that only Kubernetes and its deployment tools read.
func ignoreBookkeeping(metadata field) {
	metadata.ignore("name", "labels", "uid", "resourceVersion", "generation",
		"creationTimestamp", "managedFields", "finalizers")
	annotations := metadata.get("annotations")
	for _, key := range annotations.keys() {
		switch prefix, _, _ := strings.Cut(key, "/"); prefix {
		case "kubectl.kubernetes.io", "deployment.kubernetes.io", "meta.helm.sh", "checksum":
			annotations.ignore(key)
		}
	}
}

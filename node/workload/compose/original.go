package compose

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/workload"
)

// Original is the Compose file that a user deployed, without the rest of its project.
type Original struct {
	Text string
	// Configs maps the ConfigID of each config of the app to its name in the cluster.
	Configs map[string]string
}

// ConfigID identifies a config by its File.Name and its content.
func ConfigID(name string, content []byte) string {
	return fmt.Sprintf("%s %x", name, sha256.Sum256(content))
}

// Align returns the text, changed as little as possible so that it alone loads as app. Values that came from variables
// or other files, or have changed since, are replaced as Export writes them. Align returns "" if it finds no such text.
func (from Original) Align(ctx context.Context, o Options, app workload.App) string {
	text := from.Text
	s, err := parse("-", "", []byte(text))
	if err != nil || len(s.docs) != 1 {
		return ""
	}
	p := patcher{own: root(s.docs[0]), want: exportTree(app)}
	keepLayout(p.own, strings.Split(text, "\n"))
	paths := p.outsideValues()
	// A value can conflict with another spelling of it, so the last rounds replace whole keys, and then whole services.
	for _, depth := range []int{math.MaxInt, math.MaxInt, math.MaxInt, 3, 2, 2} {
		for _, path := range paths {
			p.patch(path[:min(depth, len(path))])
		}
		if len(paths) > 0 {
			text = encodeIndented(s.docs[0])
		}
		o.Files = []string{"-"}
		o.Stdin = strings.NewReader(text)
		if paths, err = from.mismatches(ctx, o, p.want); err != nil {
			break
		} else if len(paths) == 0 {
			return text
		}
	}
	return ""
}

// mismatches loads a file, and returns the paths of the values that are invalid or differ from want.
func (from Original) mismatches(ctx context.Context, o Options, want *yaml.Node) (paths [][]string, _ error) {
	read, err := Load(ctx, o)
	if invalid, ok := errors.AsType[*Error](err); ok {
		for _, f := range invalid.Findings {
			key, _, _ := strings.Cut(f.Key, "[")
			if key == "" {
				return nil, err
			}
			paths = append(paths, strings.Split(key, "."))
		}
		return paths, nil
	} else if err != nil {
		return nil, err
	}
	for _, f := range read.Files {
		if name, ok := from.Configs[ConfigID(f.Name, f.Content)]; ok && f.Kind == workload.KindConfig {
			read.App = read.App.Renamed(f.Kind, f.Name, name)
		} else {
			paths = append(paths, []string{string(f.Kind) + "s"})
		}
	}
	for _, b := range read.Builds {
		paths = append(paths, []string{"services", b.Service})
	}
	return append(paths, changedPaths(nil, exportTree(read.App), want)...), nil
}

// exportTree returns the result of Export as one mapping.
func exportTree(app workload.App) *yaml.Node {
	all := doc{}
	for _, section := range describe(app) {
		maps.Copy(all, section)
	}
	return nodeOf(reflect.ValueOf(all), false)
}

// changedPaths compares two results of exportTree.
func changedPaths(path []string, a, b *yaml.Node) (out [][]string) {
	if reflect.DeepEqual(a, b) {
		return nil
	}
	if len(path) != 2 || a != nil && b != nil { // a service or volume is added or removed as a whole
		for _, key := range slices.Compact(slices.Sorted(slices.Values(append(keysOf(a), keysOf(b)...)))) {
			out = append(out, changedPaths(append(slices.Clip(path), key), entry(a, key), entry(b, key))...)
		}
	}
	if len(out) == 0 {
		return [][]string{path}
	}
	return out
}

// outsideValues returns the paths of the values that need a variable, a profile or another file.
func (p patcher) outsideValues() (paths [][]string) {
	var walk func(path []string, n *yaml.Node)
	walk = func(path []string, n *yaml.Node) {
		if len(path) == 2 && path[0] == "services" && entry(entry(p.want, "services"), clusterName(path[1])) == nil {
			return // its profile is not enabled
		}
		if readsOutside(path) || needsVariable(n.Value) {
			paths = append(paths, path)
			return
		}
		for i, c := range n.Content {
			if n.Kind == yaml.SequenceNode {
				name, _, _ := strings.Cut(c.Value, "=")
				walk(append(slices.Clip(path), name), c)
			} else if i%2 == 1 {
				walk(append(slices.Clip(path), n.Content[i-1].Value), c)
			}
		}
	}
	walk(nil, p.own)
	for _, path := range paths {
		if len(path) == 3 && path[0] == "services" && (path[2] == "build" || path[2] == "extends") {
			paths = append(paths, []string{"services", path[1], "image"})
		}
	}
	return paths
}

func readsOutside(path []string) bool {
	switch {
	case len(path) == 3 && path[0] == "services", len(path) == 2 && strings.HasPrefix(path[0], "x-"):
		return slices.Contains([]string{"build", "extends", "env_file", "label_file", "profiles"}, path[len(path)-1])
	case len(path) == 3 && isFileSection(path[0]):
		return path[2] == "file" || path[2] == "environment"
	}
	return len(path) == 1 && path[0] == "include"
}

func needsVariable(value string) bool {
	for _, v := range template.ExtractVariables(map[string]any{"": value}, template.DefaultPattern) {
		if v.DefaultValue == "" {
			return true
		}
	}
	return false
}

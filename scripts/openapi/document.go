package main

import (
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

//go:embed overlay.yaml
var overlayText []byte

// overlay is the content of overlay.yaml, which explains the fields.
type overlay struct {
	Document            yaml.Node
	Components          object
	Tags                map[string][]string
	Names               map[string]string
	Enums, Opaque       []string
	Operations, Schemas map[string]object
}

type generator struct {
	overlay
	src     *source
	schemas map[string]object
	types   map[string]reflect.Type
	err     error
}

func (g *generator) failf(format string, args ...any) {
	g.err = errors.Join(g.err, fmt.Errorf(format, args...))
}

// document returns the OpenAPI document.
func document(specs []*op.Spec, src *source) ([]byte, error) {
	g := &generator{src: src, schemas: map[string]object{}, types: map[string]reflect.Type{}}
	if err := yaml.Unmarshal(overlayText, &g.overlay); err != nil {
		return nil, err
	}
	paths := map[string]object{}
	for _, s := range specs {
		if paths[s.Path()] == nil {
			paths[s.Path()] = object{}
		}
		paths[s.Path()][strings.ToLower(s.Method())] = g.operation(s)
	}
	for id := range g.Operations {
		g.failf("overlay.yaml: unknown operation %s", id)
	}
	g.schema(reflect.TypeFor[api.Problem]())
	for name, patch := range g.Schemas {
		g.patchSchema(name, patch)
	}
	g.Components["schemas"] = g.schemas
	var body yaml.Node
	if err := body.Encode(struct{ Paths, Components any }{paths, g.Components}); err != nil {
		return nil, err
	}
	compact(&body, 0)
	g.Document.Content = append(g.Document.Content, body.Content...)
	text, err := yaml.Dump(&g.Document, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
	return append([]byte("# "+notice+"\n"), text...), errors.Join(g.err, err)
}

func (g *generator) operation(s *op.Spec) object {
	patch := g.Operations[s.ID]
	delete(g.Operations, s.ID)
	o := object{"operationId": s.ID, "summary": capitalized(s.Summary), "tags": []string{g.tag(s.Path())}}
	described(o, g.src.operations[s.ID])
	if s.Is(op.Public) {
		o["security"] = []object{{}}
	} else {
		o["x-permission"] = fmt.Sprint(s.Needs)
	}
	reads := s.Method() == "GET" && !s.Is(op.Public)
	parameters := g.request(s, o)
	if reads {
		parameters["stale"] = ref("parameters", "Stale")
	}
	o["parameters"], o["responses"] = parameters, object{}
	switch {
	case patch["responses"] == nil:
		o["responses"] = g.response(s, reads)
	case s.Out.Kind() == reflect.Struct && s.Out != reflect.TypeFor[op.None]():
		g.schema(s.Out) // the overlay refers to it
	}
	merge(o, object{"responses": object{"default": ref("responses", "Problem")}})
	merge(o, patch)
	o["parameters"] = ordered(s, parameters)
	if len(parameters) == 0 {
		delete(o, "parameters")
	}
	return o
}

// tag returns the tag with the longest matching prefix, or else the first segment of the path.
func (g *generator) tag(path string) string {
	path = strings.TrimPrefix(path, "/api/v1")
	best, longest := strings.Split(path, "/")[1], 0
	for tag, prefixes := range g.Tags {
		for _, prefix := range prefixes {
			if strings.HasPrefix(path+"/", prefix+"/") && len(prefix) > longest {
				best, longest = tag, len(prefix)
			}
		}
	}
	return best
}

// request adds the body to o and returns the parameters by name.
func (g *generator) request(s *op.Spec, o object) object {
	parameters, unfilled := object{}, s.Path()
	for _, p := range s.Params() {
		if p.In == op.InUpload {
			o["requestBody"] = object{"required": true, "content": binaryContent()}
		}
		if p.In == op.InUpload || p.In == op.InDownload {
			continue
		}
		schema := g.schema(p.Field.Type)
		if p.In == op.InBody {
			content := object{"application/json": object{"schema": schema}}
			if s.Method() == "PATCH" {
				content["application/merge-patch+json"] = object{"schema": schema}
			}
			o["requestBody"] = object{"required": true, "content": content}
			continue
		}
		parameter := described(object{"name": p.Name, "in": p.In, "schema": schema}, g.fieldDoc(s.In, p.Field))
		if text := p.Field.Tag.Get("default"); text != "" {
			var value any
			g.err = errors.Join(g.err, yaml.Unmarshal([]byte(text), &value))
			schema["default"] = value
		}
		if p.In == op.InPath {
			parameter["required"], unfilled = true, strings.Replace(unfilled, "{"+p.Name+"}", "", 1)
		}
		parameters[p.Name] = parameter
	}
	if strings.Contains(unfilled, "{") {
		g.failf("%s: the request has no field for a wildcard in %s", s.ID, s.Route)
	}
	return parameters
}

// ordered lists the parameters in the order of the request's fields, followed by the others by name.
func ordered(s *op.Spec, parameters object) (list []any) {
	var names []string
	for _, p := range s.Params() {
		names = append(names, p.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	for _, name := range names {
		if p := parameters[name]; p != nil {
			list = append(list, p)
		}
	}
	return list
}

func binaryContent() object {
	return object{"application/octet-stream": object{"schema": object{"type": "string", "format": "binary"}}}
}

func (g *generator) response(s *op.Spec, reads bool) object {
	if slices.ContainsFunc(s.Params(), func(p op.Param) bool { return p.In == op.InDownload }) {
		return object{"200": object{"description": "OK", "content": binaryContent()}}
	}
	if s.Out == reflect.TypeFor[op.None]() {
		return object{"204": object{"description": "No content"}}
	}
	r := object{"description": "OK", "content": object{"application/json": object{"schema": g.schema(s.Out)}}}
	if s.Creates() {
		r["description"], r["headers"] = "Created", object{"Location": ref("headers", "Location")}
		return object{"201": r}
	}
	if reads {
		r["headers"] = object{api.AsOfHeader: ref("headers", "AsOf")}
	}
	return object{"200": r}
}

// patchSchema applies an entry of the overlay.
func (g *generator) patchSchema(name string, patch object) {
	if like, ok := patch["like"].(string); ok {
		g.schemas[name] = g.define(g.types[like])
	}
	s := g.schemas[name]
	if s == nil {
		if patch["type"] == nil && patch["enum"] == nil {
			g.failf("overlay.yaml: unknown schema %s", name)
		}
		g.schemas[name] = patch
		return
	}
	have, _ := s["properties"].(object)
	changed, _ := patch["properties"].(object)
	for property := range changed {
		if have[property] == nil {
			g.failf("overlay.yaml: unknown property %s of %s", property, name)
		}
	}
	optional, _ := patch["optional"].([]any)
	required, _ := s["required"].([]string)
	merge(s, patch)
	merge(s, object{"like": nil, "optional": nil})
	setRequired(s, slices.DeleteFunc(required, func(p string) bool { return slices.Contains(optional, any(p)) }))
}

// merge applies a JSON merge patch (RFC 7396).
func merge(into, patch object) {
	for key, value := range patch {
		have, isObject := into[key].(object)
		switch part, ok := value.(object); {
		case value == nil:
			delete(into, key)
		case ok && isObject:
			merge(have, part)
		default:
			into[key] = value
		}
	}
}

// compact puts each property, parameter, response and list of names on one line.
func compact(n *yaml.Node, depth int) {
	if depth >= 5 || n.Kind == yaml.SequenceNode && (len(n.Content) == 0 || n.Content[0].Kind == yaml.ScalarNode) {
		n.Style |= yaml.FlowStyle
	}
	for _, child := range n.Content {
		compact(child, depth+1)
	}
}

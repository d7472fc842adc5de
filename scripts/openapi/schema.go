package main

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

type object = map[string]any

func ref(kind, name string) object { return object{"$ref": "#/components/" + kind + "/" + name} }

// schema returns the schema of a type. Structs are added to the components and referenced.
func (g *generator) schema(t reflect.Type) object {
	name, named := g.Names[typeName(t)]
	switch {
	case t.Kind() == reflect.Pointer:
		return g.schema(t.Elem())
	case t == reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case t == reflect.TypeFor[json.RawMessage](), t == reflect.TypeFor[any]():
		return object{}
	case t == reflect.TypeFor[topology.Duration]():
		return ref("schemas", "Duration")
	case t == reflect.TypeFor[time.Duration](), t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return object{"type": "string"}
	case slices.Contains(g.Opaque, typeName(t)):
		return object{"type": "object"}
	case !named && (t.Kind() != reflect.Struct || t.Name() == ""):
		return g.define(t)
	}
	name = cmp.Or(name, capitalized(t.Name()))
	if other, known := g.types[name]; !known {
		g.types[name] = t
		g.schemas[name] = described(g.define(t), g.src.docs[typeName(t)])
	} else if other != t {
		g.failf("%s and %s are both named %s: rename one under names in overlay.yaml", other, t, name)
	}
	return ref("schemas", name)
}

func (g *generator) define(t reflect.Type) object {
	switch kind := t.Kind(); {
	case slices.Contains(g.Enums, typeName(t)):
		return object{"enum": g.src.constants[typeName(t)]}
	case kind == reflect.String:
		return object{"type": "string"}
	case kind == reflect.Bool:
		return object{"type": "boolean"}
	case kind == reflect.Uint16:
		return object{"type": "integer", "minimum": 0, "maximum": 65535}
	case kind >= reflect.Int && kind <= reflect.Uint64:
		return object{"type": "integer"}
	case kind == reflect.Float32, kind == reflect.Float64:
		return object{"type": "number"}
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return object{"type": "string", "contentEncoding": "base64"}
	case kind == reflect.Slice:
		return object{"type": "array", "items": g.element(t)}
	case kind == reflect.Map:
		return object{"type": "object", "additionalProperties": g.element(t)}
	case kind == reflect.Struct:
		return g.fields(t)
	}
	g.failf("no schema for %s", t)
	return object{}
}

// element returns the schema of the elements of a slice or map. A pointer may be null.
func (g *generator) element(t reflect.Type) object {
	s := g.schema(t.Elem())
	if t.Elem().Kind() == reflect.Pointer && s["type"] != nil {
		s["type"] = []any{s["type"], "null"}
	}
	return s
}

// fields returns the schema of a struct. A field is required unless it is omitted when empty.
func (g *generator) fields(t reflect.Type) object {
	properties, required := object{}, []string{}
	for _, f := range reflect.VisibleFields(t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			continue
		}
		properties[name] = described(g.schema(f.Type), g.fieldDoc(t, f))
		if !strings.Contains(options, "omit") {
			required = append(required, name)
		}
	}
	s := object{"type": "object", "additionalProperties": false, "properties": properties}
	setRequired(s, required)
	return s
}

func setRequired(s object, names []string) {
	s["required"] = names
	if len(names) == 0 {
		delete(s, "required")
	}
}

var goName = regexp.MustCompile(`\b[A-Z]\w*(\.[A-Z]\w*)?`)

// fieldDoc returns the comment of a field of t, with the names of t's fields as they appear on the wire.
func (g *generator) fieldDoc(t reflect.Type, f reflect.StructField) string {
	if len(f.Index) == 0 {
		return ""
	}
	owner := t
	if len(f.Index) > 1 {
		owner = t.FieldByIndex(f.Index[:len(f.Index)-1]).Type
	}
	return goName.ReplaceAllStringFunc(g.src.docs[typeName(owner)+"."+f.Name], func(word string) string {
		other, _ := t.FieldByName(word)
		name, _, _ := strings.Cut(cmp.Or(other.Tag.Get("path"), other.Tag.Get("query"), other.Tag.Get("json")), ",")
		if name == "" || name == "-" {
			return word
		}
		return "`" + name + "`"
	})
}

func described(o object, description string) object {
	if description != "" {
		o["description"] = description
	}
	return o
}

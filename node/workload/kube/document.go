package kube

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"
)

// doc is a mapping of the Compose file.
type doc map[string]any

// in returns the mapping at a dotted path, which it creates if necessary, and the path's last key.
func (d doc) in(path string) (doc, string) {
	key, rest, deeper := strings.Cut(path, ".")
	if !deeper {
		return d, key
	}
	if d[key] == nil {
		d[key] = doc{}
	}
	return d[key].(doc).in(rest)
}

// put sets the value at a dotted path, unless the value is zero or empty.
func (d doc) put(path string, value any) {
	if v := reflect.ValueOf(value); !v.IsZero() && (v.Kind() != reflect.Map || v.Len() > 0) {
		d, key := d.in(path)
		d[key] = value
	}
}

// add appends a value to the list at a dotted path, unless the list has it. A list that is too long for Compose is
// not searched.
func (d doc) add(path string, value any) {
	d, key := d.in(path)
	const longest = 500
	list, _ := d[key].([]any)
	equal := func(v any) bool { return reflect.DeepEqual(v, value) }
	if len(list) > longest || !slices.ContainsFunc(list, equal) {
		d[key] = append(list, value)
	}
}

// render returns the text of a Compose file.
func (d doc) render() (string, error) {
	var out strings.Builder
	for _, key := range []string{"name", "x-piccolo", "services", "volumes", "secrets", "configs"} {
		if d[key] == nil {
			continue
		}
		section := escaped(doc{key: d[key]})
		text, err := yaml.Dump(section, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
		if err != nil {
			return "", err
		}
		out.Write(text)
	}
	return out.String(), nil
}

// escaped returns a copy of a value in which Compose substitutes no variables.
func escaped(value any) any {
	switch v := value.(type) {
	case string:
		v = strings.ReplaceAll(v, "$", "$$")
		if strings.TrimLeft(v, " \t\n") != v { // the encoder's block style does not always preserve these
			return &yaml.Node{Kind: yaml.ScalarNode, Value: v, Style: yaml.DoubleQuotedStyle}
		}
		return v
	case doc:
		out := doc{}
		for key, item := range v {
			out[key] = escaped(item)
		}
		return out
	case []any, []string:
		out := []any{}
		for _, item := range reflect.ValueOf(v).Seq2() {
			out = append(out, escaped(item.Interface()))
		}
		return out
	}
	return value
}

// seconds formats a duration. It returns "" for 0.
func seconds(n int) string {
	if n == 0 {
		return ""
	}
	return (time.Duration(n) * time.Second).String()
}

// size formats a number of bytes. It returns "" for 0.
func size(bytes float64) string {
	switch n := int64(bytes); {
	case n == 0:
		return ""
	case n%(1<<20) == 0:
		return fmt.Sprintf("%dm", n>>20)
	default:
		return fmt.Sprint(n)
	}
}

func rounded(x float64) float64 { return math.Round(x*1000) / 1000 }

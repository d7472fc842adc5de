package kube

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"

	"piccolo.io/piccolo/node/workload/compose"
)

// field is a value in a manifest: nil if absent, or a string, a list or a mapping. Reading a string marks it as used.
type field struct {
	of    *object
	path  string
	value any
}

func (f field) set() bool { return f.value != nil }

// as returns the field's value, and reports an error if it has another type.
func as[T any](f field, want string) T {
	v, ok := f.value.(T)
	if !ok && f.set() {
		f.fail("must be %s", want)
	}
	return v
}

func (f field) get(keys ...string) field {
	for _, key := range keys {
		f = field{f.of, strings.TrimPrefix(f.path+"."+key, "."), as[map[string]any](f, "a mapping")[key]}
	}
	return f
}

func (f field) keys() []string { return slices.Sorted(maps.Keys(as[map[string]any](f, "a mapping"))) }

func (f field) list() (out []field) {
	for i, v := range as[[]any](f, "a list") {
		out = append(out, field{f.of, fmt.Sprintf("%s[%d]", f.path, i), v})
	}
	return out
}

func (f field) text(keys ...string) string {
	f = f.get(keys...)
	f.use()
	return as[string](f, "a single value")
}

func (f field) texts() (out []string) {
	for _, item := range f.list() {
		out = append(out, item.text())
	}
	return out
}

// number returns standard if the key is absent.
func (f field) number(key string, standard int) int {
	if f = f.get(key); !f.set() {
		return standard
	}
	n, err := strconv.ParseInt(f.text(), 0, 32)
	if err != nil || n < 0 {
		f.fail("must be a whole number")
	}
	return int(n)
}

// flag accepts the booleans of YAML 1.1, as Kubernetes does.
func (f field) flag(key string) bool {
	switch strings.ToLower(f.text(key)) {
	case "true", "yes", "on", "y":
		return true
	case "false", "no", "off", "n", "":
	default:
		f.get(key).fail("must be true or false")
	}
	return false
}

// quantity returns an amount such as 250m or 64Mi, or 0 if it is absent.
func (f field) quantity() float64 {
	text := f.text()
	digits := strings.TrimRight(text, "mkKMGTi")
	n, err := strconv.ParseFloat(digits, 64)
	scale := map[string]float64{"": 1, "m": 1e-3, "k": units.KB, "M": units.MB, "G": units.GB, "T": units.TB,
		"Ki": units.KiB, "Mi": units.MiB, "Gi": units.GiB, "Ti": units.TiB}[text[len(digits):]]
	n *= scale
	inRange := n >= 0 && n < 1<<60 // false for NaN
	if f.set() && (err != nil || scale == 0 || !inRange) {
		f.fail("must be a quantity such as 250m or 64Mi")
		return 0
	}
	return n
}

// use marks the field and everything below it as used.
func (f field) use() { f.of.used[f.path] = true }

// ignore marks keys that need no equivalent.
func (f field) ignore(keys ...string) {
	for _, key := range keys {
		f.get(key).use()
	}
}

// implied marks a key as used if it has one of the values that Piccolo's behavior matches.
func (f field) implied(key string, values ...string) {
	if text, _ := f.get(key).value.(string); slices.Contains(values, text) {
		f.ignore(key)
	}
}

// unused returns the outermost fields that have a value of which nothing was used, and whether anything was used.
func (f field) unused() (out []field, touched bool) {
	if f.of.used[f.path] {
		return nil, true
	}
	var children []field
	switch f.value.(type) {
	case string:
		return []field{f}, false
	case []any:
		children = f.list()
	default:
		for _, key := range f.keys() {
			children = append(children, f.get(key))
		}
	}
	for _, child := range children {
		below, used := child.unused()
		out = append(out, below...)
		touched = touched || used
	}
	if !touched && len(out) > 1 {
		return []field{f}, false
	}
	return out, touched
}

// note reports a difference that the user must review.
func (f field) note(format string, args ...any) { f.report(&f.of.notes, format, args...) }

// fail reports a problem that prevents the conversion.
func (f field) fail(format string, args ...any) { f.report(&f.of.errors, format, args...) }

// maxFindings limits the notes, and the errors, of one object.
const maxFindings = 1000

func (f field) report(to *[]compose.Finding, format string, args ...any) {
	f.use()
	found := compose.Finding{
		File:    f.of.file,
		Line:    f.of.line,
		Key:     strings.TrimSpace(f.of.id() + " " + f.path),
		Message: fmt.Sprintf(format, args...),
	}
	if len(*to) < maxFindings && !slices.Contains(*to, found) {
		*to = append(*to, found)
	}
}

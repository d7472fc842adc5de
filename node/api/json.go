package api

import (
	"encoding/json"
	"reflect"
	"strings"
)

// JSON encodes v in the API's canonical form, in which arrays and maps are never null. It does not modify v, so
// concurrent reads are safe.
func JSON(v any) ([]byte, error) {
	if v == nil {
		return []byte("null"), nil
	}
	return json.Marshal(filled(reflect.ValueOf(v)).Addr().Interface())
}

// filled returns a copy of v without nil slices and maps.
func filled(v reflect.Value) reflect.Value {
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
	fill(own)
	return own
}

// fill replaces nil slices and maps in v, which must be settable. It copies referenced values before changing them and
// skips types that implement json.Marshaler.
func fill(v reflect.Value) {
	if _, own := v.Addr().Interface().(json.Marshaler); own {
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			v.Set(filled(v.Elem()).Addr())
		}
	case reflect.Struct:
		for i := range v.NumField() {
			// omitzero on a slice keeps nil apart from empty, as for an egress list, where empty denies everything.
			f := v.Type().Field(i)
			nilSlice := f.Type.Kind() == reflect.Slice && v.Field(i).IsNil()
			absent := nilSlice && strings.HasSuffix(f.Tag.Get("json"), ",omitzero")
			if f.IsExported() && !absent {
				fill(v.Field(i))
			}
		}
	case reflect.Slice:
		if v.IsNil() || holdsMore(v.Type().Elem().Kind()) {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
			for i := range v.Len() {
				fill(v.Index(i))
			}
		}
	case reflect.Map:
		if v.IsNil() || holdsMore(v.Type().Elem().Kind()) {
			own := reflect.MakeMapWithSize(v.Type(), v.Len())
			for key, value := range v.Seq2() {
				own.SetMapIndex(key, filled(value))
			}
			v.Set(own)
		}
	}
}

// holdsMore reports whether a value of this kind can contain a nil slice or map.
func holdsMore(k reflect.Kind) bool {
	switch k {
	case reflect.Pointer, reflect.Struct, reflect.Slice, reflect.Map, reflect.Interface:
		return true
	}
	return false
}

package rest

import (
	"cmp"
	"net/http"
	"reflect"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

// bind fills the request that in points to from the path, the query and the body.
func (c call) bind(s *op.Spec, in any) (err error) {
	for _, p := range s.Params() {
		switch v := p.Of(reflect.ValueOf(in).Elem()); p.In {
		case op.InPath:
			v.SetString(c.PathValue(p.Name))
		case op.InQuery:
			err = c.bindQuery(p, v)
		case op.InBody:
			err = decodeJSON(c, v.Addr().Interface())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c call) bindQuery(p op.Param, v reflect.Value) (err error) {
	query := c.URL.Query()
	text := cmp.Or(query.Get(p.Name), p.Field.Tag.Get("default"))
	want := ""
	switch into := v.Addr().Interface().(type) {
	case *bool:
		*into, err = flag(c.Request, p.Name)
		return err
	case *[]string:
		*into = query[p.Name]
	case *time.Duration:
		*into, err = time.ParseDuration(text)
		want = "a duration such as 24h"
	case *time.Time:
		*into, err = time.Parse(time.RFC3339, text)
		want = "a time such as 2026-05-04T12:00:00Z"
	case *int, *int64:
		var n int64
		n, err = strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
		want = "an integer"
	case *uint16:
		var n uint64
		n, err = strconv.ParseUint(text, 10, 16)
		*into = uint16(n)
		want = "an integer between 0 and 65535"
	default:
		v.SetString(text)
	}
	if err != nil && text != "" { // an absent parameter is zero
		return api.Invalidf("parameter %s: %q is not %s", p.Name, topology.Shorten(text), want)
	}
	return nil
}

// flag parses a boolean query parameter. A parameter without a value is true.
func flag(r *http.Request, name string) (bool, error) {
	q := r.URL.Query()
	if !q.Has(name) {
		return false, nil
	}
	text := q.Get(name)
	if text == "" {
		return true, nil
	}
	v, err := strconv.ParseBool(text)
	if err != nil {
		return false, api.Invalidf("parameter %s: %q is not a boolean: use 1 or 0", name, topology.Shorten(text))
	}
	return v, nil
}

package rest

import (
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/topology"
)

// declaredRoutes returns a route for each operation of the service and its features.
func (h *Handler) declaredRoutes() (routes []route) {
	for _, s := range h.opts.Service.Router.Specs() {
		r := route{method: s.Method(), path: s.Path(), leader: s.ServedBy == op.Leader, open: s.Is(op.Public)}
		for _, p := range s.Params() {
			if p.In == op.InQuery {
				r.query = append(r.query, p.Name)
			}
		}
		r.do = func(c call) error {
			in := reflect.New(s.In)
			if err := c.bind(s, in.Interface()); err != nil {
				return err
			}
			return h.run(c, s, in.Elem().Interface())
		}
		routes = append(routes, r)
	}
	return routes
}

// run performs an operation and writes its result.
func (h *Handler) run(c call, s *op.Spec, in any) error {
	out, err := h.opts.Service.Router.Run(c.Context(), s.ID, c.principal, in)
	switch {
	case err != nil:
		return err
	case s.Out == reflect.TypeFor[op.None]():
		c.w.WriteHeader(http.StatusNoContent)
		return nil
	case s.Creates():
		c.w.Header().Set("Location", c.URL.Path+"/"+url.PathEscape(s.CreatedID(out)))
		return c.json(http.StatusCreated, out)
	}
	return c.json(http.StatusOK, out)
}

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
	text, want := query.Get(p.Name), ""
	if text == "" {
		text = p.Field.Tag.Get("default")
	}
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
	default:
		v.SetString(text)
	}
	if err != nil && text != "" { // an absent parameter is zero
		return api.Invalidf("parameter %s: %q is not %s", p.Name, topology.Shorten(text), want)
	}
	return nil
}

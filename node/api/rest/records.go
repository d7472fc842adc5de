package rest

import (
	"context"
	"net/http"
	"net/url"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
)

// recordRoutes returns the routes that have no declaration.
func (h *Handler) recordRoutes() []route {
	s := h.opts.Service
	return []route{
		{method: "GET", path: "/api/v1/expected-nodes", do: plainCall(s.ListExpectedNodes)},
		{method: "PUT", path: "/api/v1/expected-nodes", do: withBody(s.ExpectNode)},
		{method: "DELETE", path: "/api/v1/expected-nodes/{name}", do: actOn("name", s.DeleteExpectedNode)},
		{method: "GET", path: "/api/v1/silences", do: plainCall(s.ListSilences)},
		{method: "POST", path: "/api/v1/silences", do: creating(s.AddSilence, func(x alerting.Silence) string { return x.ID })},
		{method: "DELETE", path: "/api/v1/silences/{id}", do: actOn("id", s.RemoveSilence)},
	}
}

// plainCall responds with the result of an operation.
func plainCall[T any](do func(context.Context, auth.Principal) (T, error)) func(call) error {
	return func(c call) error {
		value, err := do(c.Context(), c.principal)
		return answer(c, value, err)
	}
}

// withBody is like plainCall for an operation that takes the JSON body.
func withBody[In, Out any](do func(context.Context, auth.Principal, In) (Out, error)) func(call) error {
	return func(c call) error {
		var in In
		if err := decodeJSON(c, &in); err != nil {
			return err
		}
		out, err := do(c.Context(), c.principal, in)
		return answer(c, out, err)
	}
}

// creating is like withBody for an operation that creates a resource. It responds with 201 and a Location header.
func creating[In, Out any](do func(context.Context, auth.Principal, In) (Out, error), id func(Out) string) func(call) error {
	return func(c call) error {
		var in In
		if err := decodeJSON(c, &in); err != nil {
			return err
		}
		created, err := do(c.Context(), c.principal, in)
		if err != nil {
			return err
		}
		c.w.Header().Set("Location", c.URL.Path+"/"+url.PathEscape(id(created)))
		return c.json(http.StatusCreated, created)
	}
}

// actOn responds with 204 to an operation with a path parameter.
func actOn(part string, do func(context.Context, auth.Principal, string) error) func(call) error {
	return func(c call) error { return noContent(c, do(c.Context(), c.principal, c.PathValue(part))) }
}

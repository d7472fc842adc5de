package rest

import (
	"time"

	"piccolo.io/piccolo/node/api/op"
)

// Routes lists "METHOD /path" of every route, for the tests from outside.
func (h *Handler) Routes() []string {
	var out []string
	for _, r := range h.all() {
		out = append(out, r.method+" "+r.path)
	}
	return out
}

// Changes lists the parameters of every route that changes something.
func (h *Handler) Changes() map[string][]string {
	out := map[string][]string{}
	for _, r := range h.all() {
		if r.method != "GET" {
			out[r.method+" "+r.path] = r.query
		}
	}
	return out
}

// SetCallTimeout makes the tests of it short. Before Run.
func (s *Server) SetCallTimeout(d time.Duration) { s.call = d }

// SetHeaderTimeout makes the tests of it short. Before Run.
func (s *Server) SetHeaderTimeout(d time.Duration) { s.head = d }

func (h Handler) all() []route {
	h.own = &op.Router{}
	return h.routes()
}

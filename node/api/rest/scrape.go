package rest

import (
	"net/http"

	"piccolo.io/piccolo/node/api"
)

// scrape forwards an app's metrics, always as plain text regardless of the content.
func (h *Handler) scrape(c call) error {
	out := &lazyText{w: c.w}
	r := api.ScrapeRequest{Node: c.PathValue("id"), Instance: c.PathValue("instance"), To: out}
	_, err := api.Scrape.Run(c.Context(), h.opts.Service.Router, c.principal, r)
	switch {
	case err == nil:
		_, _ = out.Write(nil) // fails only if the client is gone
	case out.begun:
		panic(http.ErrAbortHandler) // the only way to signal a partial response to Prometheus
	}
	return err
}

// lazyText delays the headers until the first write, so that an earlier error gets a normal error response.
type lazyText struct {
	w     http.ResponseWriter
	begun bool
}

func (t *lazyText) Write(b []byte) (int, error) {
	if !t.begun {
		t.begun = true
		t.w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	}
	return t.w.Write(b)
}

package console

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"path"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

// SessionPath is the endpoint for signing in and out.
const SessionPath = "/api/v1/console/session"

// maxRelayed limits concurrent relayed requests, so that a sub's own connections still fit within the master's
// per-address limit.
const maxRelayed = 32

// relayTimeout is how long a request waits for a free slot, and the timeout for each write of the response.
const relayTimeout = 10 * time.Second

// relay returns a reverse proxy to a master. It preserves the Host header so that the master can check the origin.
func relay(via http.RoundTripper, lost func(error) error) http.Handler {
	return &httputil.ReverseProxy{
		Transport:     via,
		FlushInterval: -1,
		ErrorLog:      log.New(io.Discard, "", 0),
		Rewrite:       func(*httputil.ProxyRequest) {},
		ErrorHandler:  func(w http.ResponseWriter, r *http.Request, err error) { refuse(w, r, lost(err)) },
	}
}

// refuse writes err as a problem document, or as plain text if the browser requested a static file.
func refuse(w http.ResponseWriter, r *http.Request, err error) {
	p := api.ProblemOf(api.Classify(err), 0, r.URL.Path)
	w.Header().Set("Cache-Control", "no-store")
	if isFile(r) {
		http.Error(w, fmt.Sprintf("Cannot open the console: %s.\n\nWhat to do: %s.", p.Detail, p.Hint), p.Status)
		return
	}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", api.ProblemType)
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // fails only if the client is gone
}

func isFile(r *http.Request) bool {
	return r.URL.Path == "/" || strings.HasPrefix(path.Clean(r.URL.Path)+"/", Path)
}

// OnSub serves the console on a sub by forwarding browser requests to a master. via must not present a client
// certificate. Requests with a node certificate are handled by nodes instead.
func OnSub(name string, via http.RoundTripper, nodes http.Handler) http.Handler {
	master := relay(via, func(error) error {
		return api.Unavailablef("%s is a sub and cannot reach a master", name).
			WithHint("its containers keep running; try again in a moment, or run `piccolo status` on %s for details",
				name)
	})
	slots := make(chan struct{}, maxRelayed)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, noCookie := r.Cookie(CookieName)
		switch {
		case r.TLS != nil && len(r.TLS.PeerCertificates) > 0:
			nodes.ServeHTTP(w, r)
			return
		case noCookie != nil && !isFile(r) && r.URL.Path != SessionPath:
			refuse(w, r, &api.Error{
				Kind:    api.KindUnauthenticated,
				Err:     auth.ErrUnauthenticated,
				Message: name + " is a sub and serves only the console",
				Hint:    "sign in at " + Path + ", or send the request to a master",
			})
			return
		}
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			r = r.Clone(r.Context())
			r.Header.Del("Authorization") // tokens must be sent directly to a master
			master.ServeHTTP(timedWriter{w}, r)
		case <-time.After(relayTimeout):
			refuse(w, r, api.Unavailablef("%s is already forwarding %d requests", name, maxRelayed).
				WithHint("close some pages, or open the console on a master"))
		case <-r.Context().Done():
		}
	})
}

// timedWriter sets a deadline on each write, so that a client cannot hold a slot by not reading.
type timedWriter struct{ http.ResponseWriter }

func (w timedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w timedWriter) Write(p []byte) (int, error) {
	rc := http.NewResponseController(w.ResponseWriter)
	_ = rc.SetWriteDeadline(time.Now().Add(relayTimeout)) // all of a node's servers support deadlines
	n, err := w.ResponseWriter.Write(p)
	if err == nil {
		err = rc.Flush()
	}
	_ = rc.SetWriteDeadline(time.Time{}) // a stream may be idle between writes
	return n, err
}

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

// SessionPath is where a browser signs in and out.
const SessionPath = "/api/v1/console/session"

// maxRelayed requests at a time leave a sub room for its own connections within what a master takes from one address.
const maxRelayed = 32

// relayPatience is how long a request waits for its place, and a piece of an answer for its reader.
const relayPatience = 10 * time.Second

// relay passes requests on to a master. They keep their Host, so that the master judges their origin.
func relay(via http.RoundTripper, lost func(error) error) http.Handler {
	return &httputil.ReverseProxy{
		Transport: via, FlushInterval: -1, ErrorLog: log.New(io.Discard, "", 0), Rewrite: func(*httputil.ProxyRequest) {},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) { refuse(w, r, lost(err)) },
	}
}

// refuse answers the page with a problem document, and a person who has typed the address with a text.
func refuse(w http.ResponseWriter, r *http.Request, err error) {
	p := api.ProblemOf(api.Classify(err), 0, r.URL.Path)
	w.Header().Set("Cache-Control", "no-store")
	if isFile(r) {
		http.Error(w, fmt.Sprintf("The console cannot be opened: %s.\n\nWhat to do: %s.", p.Detail, p.Hint), p.Status)
		return
	}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", api.ProblemType)
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // a reader that is gone needs no answer
}

func isFile(r *http.Request) bool {
	return r.URL.Path == "/" || strings.HasPrefix(path.Clean(r.URL.Path)+"/", Path)
}

// OnSub serves the console on a node that is no master, by passing browsers' requests on. via must show the master no
// certificate. What has the certificate of a node goes to nodes.
func OnSub(name string, via http.RoundTripper, nodes http.Handler) http.Handler {
	master := relay(via, func(error) error {
		return api.Unavailablef("%s is a sub, and reaches no master now", name).
			WithHint("its containers go on; try again in a moment, or run `piccolo status` on %s, which tells why", name)
	})
	room := make(chan struct{}, maxRelayed)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, noCookie := r.Cookie(CookieName)
		switch {
		case r.TLS != nil && len(r.TLS.PeerCertificates) > 0:
			nodes.ServeHTTP(w, r)
			return
		case noCookie != nil && !isFile(r) && r.URL.Path != SessionPath:
			refuse(w, r, &api.Error{Kind: api.KindUnauthenticated, Err: auth.ErrUnauthenticated,
				Message: name + " is a sub, which serves only the console", Hint: "sign in at " + Path + ", or ask a master"})
			return
		}
		select {
		case room <- struct{}{}:
			defer func() { <-room }()
			r = r.Clone(r.Context())
			r.Header.Del("Authorization") // tokens are for the masters' own ports
			master.ServeHTTP(timedWriter{w}, r)
		case <-time.After(relayPatience):
			refuse(w, r, api.Unavailablef("%s passes on %d requests already", name, maxRelayed).WithHint("close some pages, or open the console of a master"))
		case <-r.Context().Done():
		}
	})
}

// timedWriter ends an answer that its reader does not take, so that nobody keeps a place by not reading.
type timedWriter struct{ http.ResponseWriter }

func (w timedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w timedWriter) Write(p []byte) (int, error) {
	rc := http.NewResponseController(w.ResponseWriter)
	_ = rc.SetWriteDeadline(time.Now().Add(relayPatience)) // each server of a node has deadlines
	n, err := w.ResponseWriter.Write(p)
	if err == nil {
		err = rc.Flush()
	}
	_ = rc.SetWriteDeadline(time.Time{}) // a stream may be quiet
	return n, err
}

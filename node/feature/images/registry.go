package images

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// Fetch ensures that a blob is in the store.
type Fetch func(ctx context.Context, digest string) error

// registry serves one image read-only over the OCI distribution protocol. It fetches blobs on demand.
type registry struct {
	store *Store
	fetch Fetch
	// The manifest with the digest root is served as name:tag.
	name, tag, root string
}

// ServeHTTP handles GET and HEAD requests.
func (g *registry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		refuse(w, http.StatusMethodNotAllowed, "UNSUPPORTED", "this registry is read-only")
		return
	}
	if r.URL.Path == "/v2/" {
		w.WriteHeader(http.StatusOK)
		return
	}
	rest, ok := strings.CutPrefix(r.URL.Path, "/v2/"+g.name+"/")
	kind, what, _ := strings.Cut(rest, "/")
	if what == g.tag && kind == "manifests" {
		what = g.root
	}
	if !ok || kind != "manifests" && kind != "blobs" || !workload.ValidDigest(what) {
		refuse(w, http.StatusNotFound, "NAME_UNKNOWN", "this registry serves only one image")
		return
	}
	g.serve(w, r, what, kind == "manifests")
}

func (g *registry) serve(w http.ResponseWriter, r *http.Request, digest string, isManifest bool) {
	defer g.store.Hold(digest)()
	if err := g.fetch(r.Context(), digest); err != nil {
		code := http.StatusBadGateway
		if errors.Is(err, ErrNotFound) {
			code = http.StatusNotFound
		}
		refuse(w, code, "BLOB_UNKNOWN", err.Error())
		return
	}
	mediaType := "application/octet-stream"
	if isManifest {
		b, err := g.store.Read(digest, workload.MaxManifest)
		var m manifest
		if err == nil {
			m, err = readManifest(b)
		}
		if err != nil {
			refuse(w, http.StatusNotFound, "MANIFEST_UNKNOWN", err.Error())
			return
		}
		mediaType = string(m.MediaType)
	}
	f, _, err := g.store.Open(digest)
	if err != nil {
		refuse(w, http.StatusNotFound, "BLOB_UNKNOWN", err.Error())
		return
	}
	defer func() { _ = f.Close() }() // read-only
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set("Docker-Content-Digest", digest)
	w.Header().Set("Etag", `"`+digest+`"`)
	http.ServeContent(w, r, "", time.Time{}, f)
}

// refuse writes an error in the registry error format.
func refuse(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"errors":[{"code":%q,"message":%q}]}`, code, message)
}

// lend serves one image as ref on a random loopback port until end is called. The name is random so that other local
// users cannot guess it.
func lend(store *Store, fetch Fetch, digest string, logger *slog.Logger) (ref string, end func(), err error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return "", nil, fmt.Errorf("start a temporary registry for Podman: %w", err)
	}
	g := &registry{store: store, fetch: fetch, name: strings.ToLower(rand.Text()) + "/image", tag: "lent", root: digest}
	server := &http.Server{Handler: g, ReadHeaderTimeout: 5 * time.Second, ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug)}
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			logger.Warn("temporary registry for Podman stopped", "error", err)
		}
	})
	return fmt.Sprintf("%s/%s:%s", l.Addr(), g.name, g.tag), func() {
		_ = server.Close()
		serving.Wait()
	}, nil
}

package images

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/workload/imageref"
)

// Fetch ensures that a blob is in the store.
type Fetch func(ctx context.Context, digest string) error

// registry serves one image read-only over the OCI distribution protocol. It fetches blobs on demand.
type registry struct {
	store *Store
	fetch Fetch
	// manifest returns the manifest with a digest.
	manifest func(ctx context.Context, digest string) ([]byte, error)
	// requested has the digests that Podman has asked for as its keys.
	requested sync.Map
	// The manifest with the digest root is served as name:tag.
	name, tag, root string
	// held means that the caller holds the blobs. A request's own hold can outlast the pull, and keep them
	// from being dropped.
	held bool
	// interrupted is set once a layer was cut short. From then on, only complete blobs are served.
	interrupted atomic.Bool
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
	if !ok || kind != "manifests" && kind != "blobs" || !imageref.ValidDigest(what) {
		refuse(w, http.StatusNotFound, "NAME_UNKNOWN", "this registry serves only one image")
		return
	}
	g.requested.Store(what, nil)
	w.Header().Set("Docker-Content-Digest", what)
	if kind == "manifests" {
		g.serveManifest(w, r, what)
	} else {
		g.serveBlob(w, r, what)
	}
}

func (g *registry) serveManifest(w http.ResponseWriter, r *http.Request, digest string) {
	b, err := g.manifest(r.Context(), digest)
	if err != nil {
		refuseFetch(w, err)
		return
	}
	m, err := readManifest(b)
	if err != nil {
		refuse(w, http.StatusNotFound, "MANIFEST_UNKNOWN", err.Error())
		return
	}
	w.Header().Set("Content-Type", string(m.MediaType))
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(b))
}

func (g *registry) serveBlob(w http.ResponseWriter, r *http.Request, digest string) {
	if !g.held {
		defer g.store.Hold(digest)()
	}
	fetching, done := context.WithCancel(r.Context())
	fetched := make(chan error, 1)
	go func() {
		defer done()
		fetched <- g.fetch(r.Context(), digest)
	}()
	if r.Method == http.MethodGet && !g.interrupted.Load() && g.stream(fetching, w, digest) {
		<-fetched
		return
	}
	if err := <-fetched; err != nil {
		refuseFetch(w, err)
		return
	}
	f, _, err := g.store.Open(digest)
	if err != nil {
		refuse(w, http.StatusNotFound, "BLOB_UNKNOWN", err.Error())
		return
	}
	defer func() { _ = f.Close() }() // read-only
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Etag", `"`+digest+`"`)
	http.ServeContent(w, r, "", time.Time{}, f)
}

// stream sends a blob while it is being fetched. It reports false, and sends nothing, if ctx is done before the
// download begins.
func (g *registry) stream(ctx context.Context, w http.ResponseWriter, digest string) bool {
	g.store.awaitWrite(ctx, digest)
	f, size, err := g.store.Follow(digest)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // read-only
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	if _, err := io.Copy(w, f); err != nil {
		g.interrupted.Store(true)
	}
	return true
}

// refuseFetch reports that a manifest or blob could not be fetched.
func refuseFetch(w http.ResponseWriter, err error) {
	code := http.StatusBadGateway
	if errors.Is(err, ErrNotFound) {
		code = http.StatusNotFound
	}
	refuse(w, code, "BLOB_UNKNOWN", err.Error())
}

// refuse writes an error in the registry error format.
func refuse(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"errors":[{"code":%q,"message":%q}]}`, code, message)
}

// lend serves the image as ref on a random loopback port until end is called. The name is random so that other local
// users cannot guess it.
func (g *registry) lend(logger *slog.Logger) (ref string, end func(), err error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return "", nil, fmt.Errorf("start a temporary registry for Podman: %w", err)
	}
	g.name = strings.ToLower(rand.Text()) + "/image"
	g.tag = "lent"
	server := &http.Server{
		Handler:           g,
		ReadHeaderTimeout: 5 * time.Second,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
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

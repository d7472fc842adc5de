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
	"time"

	"piccolo.io/piccolo/node/workload"
)

// Fetch makes sure that a blob is in the store.
type Fetch func(ctx context.Context, digest string) error

// registry is the read-only half of the OCI distribution protocol for one image
// under one name, with blobs that are brought when they are asked for.
type registry struct {
	store *Store
	fetch Fetch
	// name and tag under which root can be asked for.
	name, tag, root string
}

// ServeHTTP answers GET and HEAD.
func (g *registry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		refuse(w, http.StatusMethodNotAllowed, "UNSUPPORTED", "only reading is served here")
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
		refuse(w, http.StatusNotFound, "NAME_UNKNOWN", "there is only one image here")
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
	defer func() { _ = f.Close() }() // only read
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set("Docker-Content-Digest", digest)
	w.Header().Set("Etag", `"`+digest+`"`)
	http.ServeContent(w, r, "", time.Time{}, f)
}

// refuse answers as registries do.
func refuse(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"errors":[{"code":%q,"message":%q}]}`, code, message)
}

// lend opens the registry for one image on a random port and under a random name
// of this machine, until end is called. The image's name there is ref. Nobody else
// on the machine can guess it.
func lend(store *Store, fetch Fetch, digest string, logger *slog.Logger) (ref string, end func(), err error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return "", nil, fmt.Errorf("lend an image to Podman: %w", err)
	}
	g := &registry{store: store, fetch: fetch, name: strings.ToLower(rand.Text()) + "/image", tag: "lent", root: digest}
	server := &http.Server{Handler: g, ReadHeaderTimeout: 5 * time.Second, ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug)}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			logger.Warn("an image that is lent to Podman is served no longer", "error", err)
		}
	}()
	return fmt.Sprintf("%s/%s:%s", l.Addr(), g.name, g.tag), func() {
		_ = server.Close()
		<-ended
	}, nil
}

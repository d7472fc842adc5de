package rest

import (
	"cmp"
	"errors"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"os"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// blob serves a blob and supports Range requests.
func (h *Handler) blob(c call) error {
	digest := c.PathValue("digest")
	f, err := api.GetBlob.Run(c.Context(), h.opts.Service.Router, c.principal, digest)
	if err != nil {
		return err
	}
	sendBlob(c.w, c.Request, digest, f, h.opts.WriteTimeout)
	return nil
}

// sendBlob serves f and closes it.
func sendBlob(w http.ResponseWriter, r *http.Request, digest string, f io.ReadSeekCloser, timeout time.Duration) {
	defer func() { _ = f.Close() }() // read-only
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Etag", `"`+digest+`"`)
	paced := &pacedWriter{ResponseWriter: w, rc: http.NewResponseController(w), timeout: timeout}
	http.ServeContent(paced, r, "", time.Time{}, f)
}

// writeBlob receives a chunk of a blob. If the upload is interrupted, the received data is kept.
func (h *Handler) writeBlob(c call) error {
	contentType := c.Header.Get("Content-Type")
	if media, _, err := mime.ParseMediaType(contentType); err != nil || media != "application/octet-stream" {
		unsupported := api.Invalidf("unsupported content type %q", topology.Shorten(c.Header.Get("Content-Type"))).
			WithHint("send application/octet-stream")
		return &statusError{http.StatusUnsupportedMediaType, unsupported}
	}
	var at [2]int64
	for n, name := range []string{"offset", "size"} {
		var err error
		if at[n], err = strconv.ParseInt(c.URL.Query().Get(name), 10, 64); err != nil || at[n] < 0 {
			return api.Invalidf("parameter %s: %q is not a number of bytes",
				name, topology.Shorten(c.URL.Query().Get(name)))
		}
	}
	rc := http.NewResponseController(c.w)
	_ = rc.SetWriteDeadline(time.Time{})
	body := &pacedReader{r: c.Body, rc: rc, timeout: h.opts.BodyTimeout}
	chunk := api.BlobChunk{Digest: c.PathValue("digest"), Offset: at[0], Size: at[1], Body: body}
	u, err := api.WriteBlob.Run(c.Context(), h.opts.Service.Router, c.principal, chunk)
	_ = rc.SetWriteDeadline(time.Now().Add(h.opts.WriteTimeout))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		stalled := api.Invalidf("the blob upload stalled for %s", h.opts.BodyTimeout)
		return &statusError{http.StatusRequestTimeout, stalled}
	}
	return answer(c, u, err)
}

// pacedReader sets a deadline on each read, so a sender may be slow but must not stall.
type pacedReader struct {
	r       io.Reader
	rc      *http.ResponseController
	timeout time.Duration
}

func (p *pacedReader) Read(b []byte) (int, error) {
	if err := p.rc.SetReadDeadline(time.Now().Add(p.timeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	return p.r.Read(b)
}

// BlobsOptions configures a BlobsHandler.
type BlobsOptions struct {
	// Upload reports how much of a blob is stored locally. Open opens a complete blob.
	Upload func(digest string) api.BlobUpload
	Open   func(digest string) (io.ReadSeekCloser, error)
	// Member reports whether a node belongs to the cluster.
	Member func(id string) bool
	Logger *slog.Logger
}

// blobTimeout is the timeout for each write of a response.
const blobTimeout = 10 * time.Second

// BlobsHandler serves only image blobs, to other nodes of the cluster. It uses the same paths and responses as Handler.
type BlobsHandler struct {
	opts BlobsOptions
	mux  *http.ServeMux
}

// NewBlobsHandler validates the options and returns a BlobsHandler.
func NewBlobsHandler(o BlobsOptions) (*BlobsHandler, error) {
	if o.Upload == nil || o.Open == nil || o.Member == nil {
		return nil, errors.New("rest: Upload, Open and Member are required")
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	h := &BlobsHandler{opts: o, mux: http.NewServeMux()}
	h.mux.HandleFunc(api.GetBlob.Route, h.blob)
	h.mux.HandleFunc(api.GetBlobUpload.Route, h.upload)
	return h, nil
}

// ServeHTTP serves requests from cluster nodes and rejects all others.
func (h *BlobsHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h.admit(r); err != nil {
		writeError(w, r, err)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(blobTimeout))
	h.mux.ServeHTTP(w, r)
}

func (h *BlobsHandler) admit(r *http.Request) error {
	if r.TLS == nil {
		return auth.ErrUnauthenticated
	}
	peer, err := pki.PeerID(*r.TLS)
	if err != nil {
		return errors.Join(auth.ErrUnauthenticated, err)
	}
	if !h.opts.Member(peer.ID) {
		return &api.Error{
			Kind:    api.KindDenied,
			Message: "node " + peer.ID + " is not a known member of the cluster",
			Err:     auth.ErrDenied,
		}
	}
	return nil
}

func (h *BlobsHandler) blob(w http.ResponseWriter, r *http.Request) {
	digest := r.PathValue("digest")
	if !imageref.ValidDigest(digest) {
		writeError(w, r, api.Invalidf("invalid digest %q: must be sha256: followed by 64 hex digits",
			topology.Shorten(digest)))
		return
	}
	f, err := h.opts.Open(digest)
	if err != nil {
		writeError(w, r, err)
		return
	}
	h.opts.Logger.Debug("sending blob to another node", "digest", digest, "from", r.RemoteAddr)
	sendBlob(w, r, digest, f, blobTimeout)
}

func (h *BlobsHandler) upload(w http.ResponseWriter, r *http.Request) {
	if err := (call{w: w}).json(http.StatusOK, h.opts.Upload(r.PathValue("digest"))); err != nil {
		writeError(w, r, err)
	}
}

// saveBackup streams a backup. An error before the first byte gets a normal error response. A later error aborts the
// connection, and the trailing checksum is then missing.
func (h *Handler) saveBackup(c call) error {
	// Taking the snapshot has no timeout; the caller can cancel it.
	rc := http.NewResponseController(c.w)
	_ = rc.SetWriteDeadline(time.Time{})
	b, err := api.SaveBackup.Run(c.Context(), h.opts.Service.Router, c.principal, op.None{})
	if err != nil {
		return err
	}
	defer func() { _ = b.Close() }() // read-only
	c.w.Header().Set("Content-Type", "application/octet-stream")
	c.w.WriteHeader(http.StatusOK)
	if _, err := b.Write(&pacedWriter{ResponseWriter: c.w, rc: rc, timeout: h.opts.WriteTimeout}); err != nil {
		h.opts.Logger.Warn("backup download aborted", "by", c.principal.String(), "from", c.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
	return nil
}

// pacedWriter sets a deadline on each write, so a client may be slow but must not stall.
type pacedWriter struct {
	http.ResponseWriter
	rc      *http.ResponseController
	timeout time.Duration
}

func (p *pacedWriter) Write(b []byte) (int, error) {
	if err := p.rc.SetWriteDeadline(time.Now().Add(p.timeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	return p.ResponseWriter.Write(b)
}

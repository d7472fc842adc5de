package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/workload"
)

// After a failover, blobs that the new master lacks are uploaded again.
func TestPushResumesAfterFailover(t *testing.T) {
	b := newBench(t)
	blob := b.blob()
	here, sent, asked := false, 0, 0
	f, mux := b.daemon, http.NewServeMux()
	upload := func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(api.BlobUpload{Digest: blob.Digest, Complete: here})
	}
	mux.HandleFunc("GET /api/v1/blobs/{digest}/upload", upload)
	mux.HandleFunc("PATCH /api/v1/blobs/{digest}", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		here = true
		sent++
		upload(w, r)
	})
	mux.HandleFunc("PUT /api/v1/images", func(w http.ResponseWriter, _ *http.Request) {
		if asked++; asked == 1 { // a failover
			here = false
			f.refuse(w, api.Conflictf("its blob is not here"))
			return
		}
		_ = json.NewEncoder(w).Encode(api.ImageStatus{})
	})
	b.serveWith(mux)
	p := &imagecmd.Pusher{Session: newApp(Streams{Out: io.Discard, Err: io.Discard}, Environment{}).Session, Conn: b.client(), Pause: time.Millisecond, Detach: true}
	if _, err := p.Send(t.Context(), "app:1", archive.Image{Digest: blob.Digest, Blobs: []archive.Blob{blob}}); err != nil || sent != 2 || asked != 2 {
		t.Errorf("sent %d times, asked for the name %d times: %v", sent, asked, err)
	}
}

func (b *bench) blob() archive.Blob {
	const content = "hello"
	return archive.Blob{
		Blob: workload.Blob{Digest: fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))), Size: int64(len(content))}, Path: b.write("blob", content),
	}
}

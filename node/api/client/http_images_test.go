package client_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/host/runtest"
)

// halfReader breaks off.
type halfReader struct{ r io.Reader }

var errCable = errors.New("the cable is out")

func (h halfReader) Read(p []byte) (int, error) {
	n, err := h.r.Read(p)
	if errors.Is(err, io.EOF) {
		err = errCable
	}
	return n, err
}

// TestBlobTransfersResume also checks that a node may read blobs but not write them.
func TestBlobTransfersResume(t *testing.T) {
	t.Parallel()
	c := start(t)
	s, socket, _ := c.Serve()
	h, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	content := bytes.Repeat([]byte("layer "), 200_000)
	sum := sha256.Sum256(content)
	digest, size := "sha256:"+hex.EncodeToString(sum[:]), int64(len(content))
	if _, err := h.WriteBlob(t.Context(), digest, 0, size, halfReader{bytes.NewReader(content[:500_000])}); err == nil {
		t.Error("half of a blob is taken for all")
	}
	var e *api.Error
	if _, err = h.WriteBlob(t.Context(), digest, size-3, size, bytes.NewReader(content[size-3:])); !errors.As(err, &e) || e.Kind != api.KindConflict {
		t.Errorf("at a wrong offset: %v", err)
	}
	runtest.Until(t, "the resumed upload", func() bool { // it conflicts until the server has closed the first one
		u, err := h.BlobUpload(t.Context(), digest)
		if err != nil || u.Complete || u.Offset > 500_000 {
			t.Fatalf("upload = %+v, %v, want it incomplete at an offset of at most 500000", u, err)
		}
		if u.Offset > 0 {
			u, err = h.WriteBlob(t.Context(), digest, u.Offset, size, bytes.NewReader(content[u.Offset:]))
		}
		return err == nil && u.Complete
	})
	node, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + s.Addr().String(), TLS: c.ClientTLS(c.board)})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	for _, offset := range []int64{0, 1, 700_000, size - 1} {
		body, whole, err := node.Blob(t.Context(), digest, offset)
		if err != nil || whole != size {
			t.Fatalf("from %d: %d, %v", offset, whole, err)
		}
		got, err := io.ReadAll(body)
		if err = errors.Join(err, body.Close()); err != nil || !bytes.Equal(got, content[offset:]) {
			t.Errorf("from %d: %d bytes, %v", offset, len(got), err)
		}
	}
	if _, _, err := node.Blob(t.Context(), "sha256:"+strings.Repeat("0", 64), 0); !errors.As(err, &e) || e.Kind != api.KindNotFound {
		t.Errorf("a missing one: %v", err)
	}
	if _, err := node.WriteBlob(t.Context(), digest, 0, size, bytes.NewReader(content)); !errors.As(err, &e) || e.Kind != api.KindDenied {
		t.Errorf("a node writes: %v", err)
	}
	if _, err := node.PutImage(t.Context(), "app:1", digest); !errors.As(err, &e) || e.Kind != api.KindDenied {
		t.Errorf("a node names an image: %v", err)
	}
	stranger, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + s.Addr().String(), TLS: c.ClientTLS(nil)})
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	if _, _, err := stranger.Blob(context.Background(), digest, 0); !errors.As(err, &e) || e.Kind != api.KindUnauthenticated {
		t.Errorf("a stranger reads: %v", err)
	}
}

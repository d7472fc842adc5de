package distribution_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"testing"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/feature/images/distribution"
)

// The response must not be mistaken for that of a server other than Piccolo.
func TestOffsetPastTheBlobIsReportedAsItsEnd(t *testing.T) {
	t.Parallel()
	_, socket, _ := featuretest.Start(t).Serve()
	c, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	b := []byte("a layer")
	sum, size := sha256.Sum256(b), int64(len(b))
	digest := "sha256:" + hex.EncodeToString(sum[:])
	if _, err := c.WriteBlob(t.Context(), digest, 0, size, bytes.NewReader(b)); err != nil {
		t.Fatal(err)
	}
	s := distribution.SourceOf(c)
	for _, offset := range []int64{size, size + 1} {
		if _, _, err := s.Blob(t.Context(), digest, offset); !errors.Is(err, images.ErrOffset) {
			t.Errorf("from %d of %d: %v, want ErrOffset", offset, size, err)
		}
	}
}

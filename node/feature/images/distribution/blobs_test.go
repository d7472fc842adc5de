package distribution

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/workload"
)

// layer is a blob of 1000 bytes, each n another one.
func layer(n byte) (digest string, content []byte) {
	content = bytes.Repeat([]byte{n}, 1000)
	sum := sha256.Sum256(content)
	return "sha256:" + hex.EncodeToString(sum[:]), content
}

// The push fails at the first layer that does not fit, and does not evict the earlier ones.
func TestOversizedPushIsRefused(t *testing.T) {
	t.Parallel()
	s, err := images.Open(images.Options{Dir: t.TempDir(), Limit: 3000, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	k := &Images{store: s, fetch: images.NewFetcher(s, nil, slog.New(slog.DiscardHandler))}
	var layers []string
	for n := range byte(4) {
		d, b := layer(n)
		layers = append(layers, d)
		u, err := k.WriteBlob(layers[n], 0, 1000, bytes.NewReader(b))
		if fits := n < 3; fits != u.Complete || fits != (err == nil) || !fits && !isKind(err, api.KindTooLarge) {
			t.Errorf("layer %d: %+v, %v", n, u, err)
		}
	}
	for n, d := range layers[:3] {
		if !k.Upload(d).Complete {
			t.Errorf("layer %d is gone", n)
		}
	}
}

// index is a master that knows images.
type index struct {
	Master
	images []workload.Image
}

func (i *index) Images() []workload.Image { return i.images }

func (i *index) add(digest string) {
	i.images = append(i.images, workload.Image{Ref: "app:1", Digest: digest, Blobs: []workload.Blob{{Digest: digest, Size: 1000}}})
}

// slowMaster sends a blob once send is closed.
type slowMaster struct {
	content []byte
	send    chan struct{}
}

func (slowMaster) Name() string      { return "slow" }
func (slowMaster) Unreachable() bool { return false }

func (m slowMaster) Blob(context.Context, string, int64) (io.ReadCloser, int64, error) {
	<-m.send
	return io.NopCloser(bytes.NewReader(m.content)), int64(len(m.content)), nil
}

// The master is still fetching other images, which do not fit beside the pushed one.
func TestFetchDoesNotEvictAPushedImage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := images.Open(images.Options{Dir: t.TempDir(), Limit: 1500, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		old, content := layer(1)
		far := slowMaster{content, make(chan struct{})}
		known := &index{}
		known.add(old)
		k := &Images{store: s, master: known, changed: make(chan struct{}, 1)}
		k.fetch = images.NewFetcher(s, func(string) []images.Source { return []images.Source{far} }, slog.New(slog.DiscardHandler))
		whole := make(chan bool)
		go func() { whole <- k.gather(t.Context()) }()
		synctest.Wait()
		pushed, content := layer(2)
		if _, err := k.WriteBlob(pushed, 0, 1000, bytes.NewReader(content)); err != nil {
			t.Fatal(err)
		}
		known.add(pushed)
		k.Wake()
		synctest.Wait()
		close(far.send)
		if !<-whole || !k.Upload(old).Complete || !k.Upload(pushed).Complete {
			t.Errorf("there are %v, want %s and %s", s.Digests(), old, pushed)
		}
		if len(k.changed) == 0 {
			t.Error("what else the pushed image is made of is not fetched")
		}
	})
}

package images

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/podman"
)

// halfWritten writes the first half of b. finish supplies the rest and returns the result of the write.
func halfWritten(t *testing.T, s *Store, digest string, b []byte) (finish func(rest io.Reader) error) {
	t.Helper()
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := s.Write(digest, 0, int64(len(b)), r)
		done <- err
	}()
	_, err := w.Write(b[:len(b)/2])
	must(t, err)
	synctest.Wait()
	return func(rest io.Reader) error {
		_, err := io.Copy(w, rest)
		_ = w.CloseWithError(err)
		return <-done
	}
}

// A follower gets data before the write ends, and reaches the end only of a verified blob.
func TestFollowerReadsABlobDuringItsWrite(t *testing.T) {
	b := content(1, 200_000)
	for name, c := range map[string]struct {
		rest io.Reader
		want error
	}{
		"complete": {bytes.NewReader(b[100_000:]), nil},
		"corrupt":  {bytes.NewReader(content(2, 100_000)), ErrDigest},
		"broken":   {broken{}, errBroken},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := newStore(t, 1<<20)
			finish := halfWritten(t, s, digestOf(b), b)
			f, size, err := s.Follow(digestOf(b))
			must(t, err)
			defer f.Close()
			got := make([]byte, size)
			_, err = io.ReadFull(f, got[:100_000])
			must(t, err)
			rest := make(chan error, 1)
			go func() {
				_, err := io.ReadFull(f, got[100_000:])
				rest <- err
			}()
			synctest.Wait()
			if err := finish(c.rest); !errors.Is(err, c.want) {
				t.Errorf("%s: write: %v", name, err)
			}
			if err := <-rest; c.want == nil && !bytes.Equal(got, b) || c.want != nil && !errors.Is(err, errInterrupted) {
				t.Errorf("%s: read: %v", name, err)
			}
		})
	}
}

// A node gets a blob from a neighbor that is still downloading it, without using the uplink.
func TestNodeFollowsANeighborsDownload(t *testing.T) {
	b := content(1, 400_000)
	for _, name := range []string{"follows", "older", "interrupted", "corrupt"} {
		synctest.Test(t, func(t *testing.T) {
			v := newVillage(t, 2, b)
			first, second := v.boards[0], v.boards[1]
			first.stalled, first.older = true, name == "older" // stalled reports that the blob is coming
			v.shares.Ask("here", digestOf(b), sharerOf(0), nil)
			sent := b
			if name == "corrupt" {
				sent = content(2, len(b))
			}
			finish := halfWritten(t, first.store, digestOf(b), sent)
			fetched := make(chan error, 1)
			go func() { fetched <- second.fetcher.Fetch(t.Context(), digestOf(b), nil) }()
			synctest.Wait()
			if have := second.store.Partial(digestOf(b)); (have == 0) != first.older {
				t.Errorf("%s: %d bytes arrived early", name, have)
			}
			switch name {
			case "interrupted":
				_ = finish(broken{})
				time.Sleep(time.Second) // on the test's own clock
				_, err := first.store.Write(digestOf(b), 200_000, 400_000, bytes.NewReader(b[200_000:]))
				must(t, err)
			case "corrupt":
				_ = finish(bytes.NewReader(b[200_000:]))
				time.Sleep(time.Second) // on the test's own clock
				_, err := first.store.Write(digestOf(b), 0, 400_000, bytes.NewReader(b))
				must(t, err)
			default:
				must(t, finish(bytes.NewReader(b[200_000:])))
			}
			must(t, <-fetched)
			if v.sent.Load() != 0 || len(second.fetcher.shuns()) != 0 || !bytes.Equal(read(t, second.store, digestOf(b)), b) {
				t.Errorf("%s: %d bytes from the master, shunned %v", name, v.sent.Load(), second.fetcher.shuns())
			}
		})
	}
}

// pausing is a source whose first download of a large blob pauses until resume is closed, and ends with corrupt data.
type pausing struct {
	*peer
	resume chan struct{}
	paused bool
}

func (p *pausing) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	body, size, err := p.peer.Blob(ctx, digest, offset)
	if size > followStep && !p.paused {
		p.paused = true
		body = io.NopCloser(io.MultiReader(io.LimitReader(body, followStep), io.LimitReader(p, size-followStep)))
	}
	return body, size, err
}

func (p *pausing) Read(b []byte) (int, error) {
	<-p.resume
	clear(b)
	return len(b), nil
}

// eager is an engine whose first pull only downloads one layer, and closes resume when the response begins.
type eager struct {
	*engine
	layer  string
	resume chan struct{}
	first  error
}

func (e *eager) Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(string)) (podman.Image, error) {
	if e.first != nil {
		return e.engine.Pull(ctx, ref, o, progress)
	}
	begun := sync.OnceFunc(func() { close(e.resume) })
	defer begun()
	host, name, _ := strings.Cut(strings.TrimSuffix(ref, ":lent"), "/")
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	response, err := client.Get("http://" + host + "/v2/" + name + "/blobs/" + e.layer)
	if err != nil {
		return podman.Image{}, err
	}
	defer response.Body.Close()
	begun()
	_, e.first = io.Copy(io.Discard, response.Body)
	return podman.Image{}, e.first
}

// TestPullFollowsTheDownload checks that Podman gets a layer during its download, and that an interruption fails no pull.
func TestPullFollowsTheDownload(t *testing.T) {
	r := newRig(t)
	layer, err := random.Layer(followStep+1000, types.DockerLayer)
	must(t, err)
	hash, err := layer.Digest()
	must(t, err)
	image, err := mutate.AppendLayers(picture(t, "arm64"), layer)
	must(t, err)
	e := &eager{engine: r.engine, layer: hash.String(), resume: make(chan struct{})}
	r.opts.Engine = e
	source := &pausing{peer: r.peer, resume: e.resume}
	r.opts.Fetcher.sources = func(string) []Source { return []Source{source} }
	_, err = r.Pull(t.Context(), "app:1@"+spread(t, r.peer, image), podman.PullOptions{}, nil)
	if err != nil || !errors.Is(e.first, io.ErrUnexpectedEOF) {
		t.Errorf("pull: %v; first attempt: %v", err, e.first)
	}
}

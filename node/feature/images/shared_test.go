package images

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
)

// sharingSite returns neighbors that share ref, an image with four blobs. Its registry sends blobs through serve.
func sharingSite(t *testing.T, nodes int, serve func(http.ResponseWriter, *http.Request, []byte)) (rigs []*rig, ref string) {
	host, origin, server := shop(t)
	registry := server.Config.Handler
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && path.Base(path.Dir(r.URL.Path)) == "blobs" {
			whole, blob := r.Clone(r.Context()), httptest.NewRecorder()
			whole.Header.Del("Range")
			if registry.ServeHTTP(blob, whole); blob.Code == http.StatusOK {
				serve(w, r, blob.Body.Bytes())
				return
			}
		}
		registry.ServeHTTP(w, r)
	})
	index := mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: picture(t, "arm64"), Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "arm64"}}})
	tag, err := name.NewTag(host + "/app:1")
	must(t, err)
	must(t, remote.WriteIndex(tag, index, remote.WithTransport(server.Client().Transport), remote.WithAuth(&authn.Basic{Username: "eve", Password: "hunter2"})))
	must(t, os.WriteFile(filepath.Join(origin.Config, "registries.conf"), []byte("[[registry]]\nprefix='images.example'\nlocation='"+host+"'\n"), 0o600))
	for _, b := range newVillage(t, nodes).boards {
		r := newRig(t)
		b.store, b.fetcher = r.store, r.opts.Fetcher
		b.fetcher.neighbourPause = time.Millisecond
		r.opts.Origin, r.opts.Sharing = origin, func(string) NearFunc { return townHall{b}.Near }
		rigs = append(rigs, r)
	}
	digest, err := index.Digest()
	must(t, err)
	return rigs, "images.example/app:1@" + digest.String()
}

func serveContent(w http.ResponseWriter, r *http.Request, blob []byte) {
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob))
}

func TestSiteDownloadsEachLayerOnce(t *testing.T) {
	var downloads atomic.Int64
	rigs, ref := sharingSite(t, 5, func(w http.ResponseWriter, r *http.Request, blob []byte) {
		downloads.Add(1)
		serveContent(w, r, blob)
	})
	var pulls sync.WaitGroup
	for _, r := range rigs {
		pulls.Go(func() {
			if _, err := r.Pull(t.Context(), ref, podman.PullOptions{}, nil); err != nil || !slices.Equal(r.engine.all(), []string{imageref.Local(ref)}) {
				t.Errorf("names %v, error %v", r.engine.all(), err)
			}
			if stored := r.store.Digests(); len(stored) != 4 {
				t.Errorf("stored %v, want four blobs and no manifest", stored)
			}
		})
	}
	if pulls.Wait(); downloads.Load() != 4 {
		t.Errorf("%d downloads of 4 blobs", downloads.Load())
	}
}

func TestSharedLayersYield(t *testing.T) {
	rigs, ref := sharingSite(t, 1, serveContent)
	s := rigs[0].store
	_, err := rigs[0].Pull(t.Context(), ref, podman.PullOptions{}, nil)
	must(t, err)
	for _, digest := range s.Digests() {
		s.Claim(digest) // as a neighbor's query does
	}
	pushed := put(t, s, content(1, int(s.opts.Limit)-8000))
	if s.DropShared(); !slices.Equal(s.Digests(), []string{pushed}) {
		t.Errorf("stored %v, want only the pushed blob", s.Digests())
	}
}

func TestSharedDownloadResumes(t *testing.T) {
	rigs, ref := sharingSite(t, 1, func(w http.ResponseWriter, r *http.Request, blob []byte) {
		if r.Header.Get("Range") != "" {
			serveContent(w, r, blob)
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(blob)))
		_, _ = w.Write(blob[:len(blob)/2])
	})
	_, err := rigs[0].Pull(t.Context(), ref, podman.PullOptions{}, nil)
	must(t, err)
}

func TestPodmanPullsWhatCannotBeShared(t *testing.T) {
	for _, cause := range []string{"signature policy", "refused layer", "unknown image"} {
		t.Run(cause, func(t *testing.T) {
			rigs, ref := sharingSite(t, 1, func(w http.ResponseWriter, r *http.Request, blob []byte) {
				if cause == "refused layer" {
					w.WriteHeader(http.StatusForbidden)
					return
				}
				serveContent(w, r, blob)
			})
			r := rigs[0]
			switch cause {
			case "signature policy":
				must(t, os.WriteFile(filepath.Join(r.opts.Origin.Config, "policy.json"), []byte(`{"transports":{"docker":{"images.example":[{"type":"sigstoreSigned"}]}}}`), 0o600))
			case "unknown image":
				ref = strings.Replace(ref, "/app", "/other", 1)
			}
			if _, err := r.Pull(t.Context(), ref, podman.PullOptions{}, nil); !errors.Is(err, podman.ErrNoRegistry) {
				t.Errorf("got %v, want Podman's own error", err)
			}
			r.engine.remote[registryRef(ref)] = podman.Image{ID: "direct"}
			if got, err := r.Pull(t.Context(), ref, podman.PullOptions{}, nil); err != nil || got.ID != "direct" {
				t.Errorf("got %+v, %v", got, err)
			}
		})
	}
}

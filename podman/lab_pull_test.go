//go:build lab

package podman_test

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

const (
	manifestType = "application/vnd.oci.image.manifest.v1+json"
	indexType    = "application/vnd.oci.image.index.v1+json"
	configType   = "application/vnd.oci.image.config.v1+json"
	layerType    = "application/vnd.oci.image.layer.v1.tar"
)

// registry is as much of one as a pull needs.
type registry struct {
	mu        sync.Mutex
	blobs     map[string][]byte // by digest
	manifests map[string]descriptor
	user      string // wanted when not empty, with the password "secret"
	asked     int    // for manifests
	stall     chan struct{}
}

type descriptor struct {
	MediaType string         `json:"mediaType"`
	Digest    string         `json:"digest"`
	Size      int            `json:"size"`
	Platform  map[string]any `json:"platform,omitempty"`
}

func (r *registry) blob(kind string, content []byte) descriptor {
	sum := sha256.Sum256(content)
	d := "sha256:" + hex.EncodeToString(sum[:])
	r.blobs[d] = content
	return descriptor{MediaType: kind, Digest: d, Size: len(content)}
}

func (r *registry) object(t *testing.T, kind string, o any) descriptor {
	t.Helper()
	b, err := json.Marshal(o)
	if err != nil {
		t.Fatal(err)
	}
	return r.blob(kind, b)
}

// image makes one with a single file for a kind of machine.
func (r *registry) image(t *testing.T, architecture string) descriptor {
	t.Helper()
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	name := "for-" + architecture
	err := errors.Join(w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: 1}), func() error { _, err := w.Write([]byte("x")); return err }(), w.Close())
	if err != nil {
		t.Fatal(err)
	}
	files := r.blob(layerType, layer.Bytes())
	config := r.object(t, configType, map[string]any{
		"architecture": architecture, "os": "linux", "created": time.Now(), "config": map[string]any{"Cmd": []string{"/" + name}},
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{files.Digest}},
	})
	m := r.object(t, manifestType, map[string]any{
		"schemaVersion": 2, "mediaType": manifestType, "config": config, "layers": []descriptor{files},
	})
	m.Platform = map[string]any{"os": "linux", "architecture": architecture}
	return m
}

func (r *registry) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	if user, password, _ := q.BasicAuth(); r.user != "" && (user != r.user || password != "secret") {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		http.Error(w, `{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}`, http.StatusUnauthorized)
		return
	}
	parts := strings.Split(strings.TrimPrefix(q.URL.Path, "/v2/"), "/")
	var d descriptor
	switch {
	case q.URL.Path == "/v2/":
		return
	case len(parts) == 3 && parts[1] == "manifests":
		r.asked++
		d = r.manifests[parts[0]+":"+parts[2]]
		if d.Digest == "" {
			d = descriptor{MediaType: manifestType, Digest: parts[2]}
		}
	case len(parts) == 3 && parts[1] == "blobs":
		d = descriptor{MediaType: "application/octet-stream", Digest: parts[2]}
		if r.stall != nil {
			close(r.stall)
			r.stall = nil
			r.mu.Unlock()
			<-q.Context().Done()
			r.mu.Lock()
			return
		}
	}
	content, found := r.blobs[d.Digest]
	if !found {
		http.Error(w, `{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}`, http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", d.MediaType)
	w.Header().Set("Docker-Content-Digest", d.Digest)
	w.Header().Set("Content-Length", fmt.Sprint(len(content)))
	_, _ = w.Write(content)
}

func TestRealPull(t *testing.T) {
	for name, root := range roots(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := podmantest.NewReal(t, root)
			conf := filepath.Join(r.Root(), "etc/containers/registries.conf.d/elsewhere.conf")
			text := "[[registry]]\nprefix = \"shop.example\"\nlocation = \"127.0.0.1:5000\"\ninsecure = true\n"
			if err := errors.Join(os.MkdirAll(filepath.Dir(conf), 0o755), os.WriteFile(conf, []byte(text), 0o644)); err != nil {
				t.Fatal(err)
			}
			reg := &registry{blobs: map[string][]byte{}, manifests: map[string]descriptor{}}
			server := &http.Server{Handler: reg}
			l := r.Listen(t, "127.0.0.1:5000")
			done := make(chan struct{})
			go func() { defer close(done); _ = server.Serve(l) }()
			t.Cleanup(func() { server.Close(); <-done })
			pulling(t, engine(t, r.Socket(), podman.Timeouts{}), reg)
		})
	}
}

// pulling tests Pull against a registry at 127.0.0.1:5000.
func pulling(t *testing.T, e *podman.Engine, reg *registry) {
	const at = "127.0.0.1:5000/"
	info, err := e.Info(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	other := map[bool]string{true: "arm64", false: "amd64"}[info.Host.Arch == "amd64"]
	mine, its := reg.image(t, info.Host.Arch), reg.image(t, other)
	reg.manifests["app:1"], reg.manifests["other:1"] = mine, its
	reg.manifests["both:1"] = reg.object(t, indexType, map[string]any{"schemaVersion": 2, "mediaType": indexType, "manifests": []descriptor{its, mine}})
	reg.manifests["strange:1"] = reg.object(t, indexType, map[string]any{"schemaVersion": 2, "mediaType": indexType, "manifests": []descriptor{its}})
	plain := false
	pull := func(ref string, o podman.PullOptions) (podman.Image, error) {
		o.TLSVerify = &plain
		return e.Pull(t.Context(), at+ref, o, nil)
	}
	var lines []string
	image, err := e.Pull(t.Context(), at+"app:1", podman.PullOptions{TLSVerify: &plain}, func(line string) { lines = append(lines, line) })
	if err != nil || image.Digest != mine.Digest || !slices.Contains(image.Names, at+"app:1") || image.Architecture != info.Host.Arch || len(lines) == 0 {
		t.Fatalf("pulled %+v, %v, said %q", image, err, lines)
	}
	asked := reg.asked
	if again, err := pull("app:1", podman.PullOptions{}); err != nil || again.ID != image.ID || reg.asked != asked {
		t.Errorf("an image that is here is asked for again: %+v, %v", again, err)
	}
	if again, err := pull("app:1", podman.PullOptions{Policy: podman.PullAlways}); err != nil || again.ID != image.ID || reg.asked == asked {
		t.Errorf("always: %+v, %v, asked %d times", again, err, reg.asked-asked)
	}
	if byDigest, err := pull("app@"+mine.Digest, podman.PullOptions{}); err != nil || byDigest.ID != image.ID {
		t.Errorf("by digest: %+v, %v", byDigest, err)
	}
	if right, err := pull("both:1", podman.PullOptions{}); err != nil || right.ID != image.ID {
		t.Errorf("of two platforms: %+v, %v", right, err)
	}
	if asWished, err := pull("both:1", podman.PullOptions{Platform: "linux/" + other}); err != nil || asWished.Architecture != other {
		t.Errorf("of two platforms %s: %+v, %v", other, asWished, err)
	}
	refusals(t, pull)
	if left, err := e.Image(t.Context(), at+"other:1"); !errors.Is(err, podman.ErrImageNotFound) {
		t.Errorf("the image for another platform stays: %+v, %v, want ErrImageNotFound", left, err)
	}
	reg.mu.Lock()
	reg.manifests["app:1"] = its
	reg.mu.Unlock()
	if _, err := pull("app:1", podman.PullOptions{Policy: podman.PullAlways}); !errors.Is(err, podman.ErrWrongPlatform) {
		t.Errorf("a new image for another platform: %v, want ErrWrongPlatform", err)
	}
	if kept, err := e.Image(t.Context(), at+"app:1"); err != nil || kept.ID != image.ID {
		t.Errorf("the name has not gone back to the image that runs here: %+v, %v", kept, err)
	}
	if _, err := e.Pull(t.Context(), at+"app:3", podman.PullOptions{}, nil); !errors.Is(err, podman.ErrBadTLS) {
		t.Errorf("no TLS: %v, want ErrBadTLS", err)
	}
	logins(t, reg, at, pull, func(ref string, o podman.PullOptions) (podman.Image, error) { return e.Pull(t.Context(), ref, o, nil) })
	stalls(t, e, reg, at)
}

func refusals(t *testing.T, pull func(string, podman.PullOptions) (podman.Image, error)) {
	for what, x := range map[string]struct {
		ref  string
		o    podman.PullOptions
		want error
	}{
		"no such tag":             {"app:2", podman.PullOptions{}, podman.ErrImageNotFound},
		"no such repository":      {"none:1", podman.PullOptions{}, podman.ErrImageNotFound},
		"another platform":        {"other:1", podman.PullOptions{}, podman.ErrWrongPlatform},
		"only another platform":   {"strange:1", podman.PullOptions{}, podman.ErrWrongPlatform},
		"not the wanted platform": {"app:1", podman.PullOptions{Platform: "linux/riscv64"}, podman.ErrWrongPlatform},
	} {
		_, err := pull(x.ref, x.o)
		t.Logf("%s: %v", what, err)
		if !errors.Is(err, x.want) || podman.Hint(x.want) != "" && !strings.Contains(err.Error(), "try: ") {
			t.Errorf("%s: %v, want %v with advice", what, err, x.want)
		}
	}
}

func logins(t *testing.T, reg *registry, at string, pull, elsewhere func(string, podman.PullOptions) (podman.Image, error)) {
	reg.mu.Lock()
	reg.user, reg.manifests["private:1"] = "user", reg.manifests["both:1"]
	reg.mu.Unlock()
	host := strings.TrimSuffix(at, "/")
	with := func(host, password string) podman.PullOptions {
		return podman.PullOptions{Logins: map[string]podman.Login{host: {Username: "user", Password: password}}}
	}
	for _, o := range []podman.PullOptions{{}, with(host, "guess"), with("elsewhere.example", "secret")} {
		if _, err := pull("private:1", o); !errors.Is(err, podman.ErrUnauthorized) || strings.Contains(err.Error(), "guess") {
			t.Errorf("login %+v: %v, want ErrUnauthorized", o, err)
		}
	}
	if _, err := pull("private:1", with(host, "secret")); err != nil {
		t.Errorf("the right login: %v", err)
	}
	if _, err := elsewhere("shop.example/private:1", with(host, "secret")); err != nil {
		t.Errorf("the login of the place that registries.conf names: %v", err)
	}
	reg.mu.Lock()
	reg.user = ""
	reg.mu.Unlock()
}

// stalls: a registry that sends nothing more does not hold a caller that has gone.
func stalls(t *testing.T, e *podman.Engine, reg *registry, at string) {
	stall := make(chan struct{})
	reg.mu.Lock()
	reg.manifests["slow:1"], reg.stall = reg.image(t, "s390x"), stall
	reg.mu.Unlock()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-stall
		cancel()
	}()
	plain := false
	_, err := e.Pull(ctx, at+"slow:1", podman.PullOptions{TLSVerify: &plain, Platform: "linux/s390x"}, nil)
	if !errors.Is(err, context.Canceled) || errors.Is(err, podman.ErrDown) {
		t.Errorf("a caller that has gone: %v, want context.Canceled", err)
	}
}

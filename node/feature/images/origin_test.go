package images

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	distribution "github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/scripts/budget"
)

// shop is a registry with a password and a certificate of its own.
func shop(t *testing.T) (host string, origin Origin, server *httptest.Server) {
	t.Helper()
	h := distribution.New(distribution.Logger(log.New(io.Discard, "", 0)))
	server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "eve" || password != "hunter2" {
			w.Header().Set("WWW-Authenticate", `Basic realm="shop"`)
			http.Error(w, `{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}`, http.StatusUnauthorized)
			return
		}
		h.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	host = strings.TrimPrefix(server.URL, "https://")
	origin = Origin{Config: t.TempDir(), Login: func(_ context.Context, of string) (string, string, error) {
		if of != host {
			t.Errorf("the credentials for %s are asked for", of)
		}
		return "eve", "hunter2", nil
	}}
	certs := filepath.Join(origin.Config, "certs.d", host)
	must(t, os.MkdirAll(certs, 0o700))
	must(t, os.WriteFile(filepath.Join(certs, "ca.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	return host, origin, server
}

func TestNameResolvesAtARegistryWithTLSAndLogin(t *testing.T) {
	host, origin, server := shop(t)
	arm, amd := picture(t, "arm64"), picture(t, "amd64")
	index := mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: arm, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "arm64"}}},
		mutate.IndexAddendum{Add: amd, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "amd64"}}})
	options := []remote.Option{remote.WithTransport(server.Client().Transport), remote.WithAuth(&authn.Basic{Username: "eve", Password: "hunter2"})}
	tag := func(tag string) name.Tag {
		r, err := name.NewTag(host + "/app:" + tag)
		must(t, err)
		return r
	}
	must(t, remote.WriteIndex(tag("both"), index, options...))
	must(t, remote.Write(tag("arm"), arm, options...))
	resolve := func(tag string) (workload.Image, error) {
		r, err := imageref.Parse(host + "/app:" + tag)
		must(t, err)
		return origin.Resolve(t.Context(), r)
	}
	digest, err := index.Digest()
	must(t, err)
	got, err := resolve("both")
	if err != nil || got.Digest != digest.String() || got.Ref != host+"/app:both" || got.Registry != host || !slices.Equal(got.Platforms, []string{"linux/arm64", "linux/amd64"}) {
		t.Errorf("an index: %+v, %v", got, err)
	}
	if digest, err = arm.Digest(); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(got.Builds["arm64"], []string{digest.String()}) {
		t.Errorf("the index has the builds %v", got.Builds)
	}
	asked := ""
	origin.Proxy = func(r *http.Request) (*url.URL, error) { asked = r.URL.Host; return nil, nil }
	if got, err = resolve("arm"); err != nil || got.Digest != digest.String() || !slices.Equal(got.Platforms, []string{"linux/arm64"}) || asked != host {
		t.Errorf("one image: %+v, %v; the proxy for %q was looked up", got, err, asked)
	}
	if _, err = resolve("none"); !errors.Is(err, ErrNotFound) {
		t.Errorf("no such tag: %v, want ErrNotFound", err)
	}
	must(t, remote.Write(tag("arm").Repo("a").Tag("1"), arm, options...))
	short, err := imageref.Parse(host + "/a:1")
	must(t, err)
	if got, err = origin.Resolve(t.Context(), short); err != nil || got.Digest != digest.String() {
		t.Errorf("a name of one letter: %+v, %v", got, err)
	}
	good := origin.Login
	origin.Login = func(context.Context, string) (string, string, error) { return "eve", "guess0", nil }
	if _, err = resolve("arm"); err == nil || !strings.Contains(err.Error(), "access denied: authentication required") || strings.Contains(err.Error(), "guess0") {
		t.Errorf("a wrong password: %v", err)
	}
	origin.Login = good
	must(t, os.RemoveAll(filepath.Join(origin.Config, "certs.d")))
	if _, err = resolve("arm"); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("untrusted certificate: error = %v, want a refusal", err)
	}
	plain := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s %s without TLS", r.Method, r.URL) }))
	defer plain.Close()
	bare, err := imageref.Parse(strings.TrimPrefix(plain.URL, "http://") + "/app:arm")
	must(t, err)
	if _, err = (Origin{Config: origin.Config, Login: func(context.Context, string) (string, string, error) { return "eve", "hunter2", nil }}).Resolve(t.Context(), bare); err == nil {
		t.Error("a registry without TLS was asked")
	}
	must(t, os.WriteFile(filepath.Join(origin.Config, "registries.conf"), []byte("[[registry]]\nlocation = \""+host+"\"\ninsecure = true\n"), 0o600))
	if _, err = resolve("arm"); err != nil {
		t.Errorf("where registries.conf trusts it: %v", err)
	}
	server.Close()
	if _, err = resolve("arm"); err == nil || errors.Is(err, ErrNotFound) {
		t.Errorf("no registry: %v", err)
	}
}

// TestUnchangedTagCostsNoPull: Docker Hub counts each GET of a manifest, and no HEAD.
func TestUnchangedTagCostsNoPull(t *testing.T) {
	host, origin, server := shop(t)
	tag, err := name.NewTag(host + "/app:1")
	must(t, err)
	r, err := imageref.Parse(tag.String())
	must(t, err)
	var pulls atomic.Int64
	origin.Proxy = func(r *http.Request) (*url.URL, error) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			pulls.Add(1)
		}
		return nil, nil
	}
	for n, arch := range []string{"arm64", "amd64"} {
		must(t, remote.Write(tag, picture(t, arch), remote.WithTransport(server.Client().Transport), remote.WithAuth(&authn.Basic{Username: "eve", Password: "hunter2"})))
		got, err := origin.Resolve(t.Context(), r)
		if err != nil || got.Digest == r.Digest || !slices.Equal(got.Platforms, []string{"linux/" + arch}) {
			t.Fatalf("new content: %+v, %v", got, err)
		}
		r.Digest = got.Digest
		if got, err = origin.Resolve(t.Context(), r); err != nil || got.Digest != r.Digest || pulls.Load() != int64(n+1) {
			t.Errorf("the same content: %+v, %v, after %d pulls", got, err, pulls.Load())
		}
	}
}

// The mirror never gets the registry's login.
func TestMirrorIsTriedBeforeTheRegistry(t *testing.T) {
	host, origin, server := shop(t)
	image := picture(t, "arm64")
	tag, err := name.NewTag(host + "/app:1")
	must(t, err)
	must(t, remote.Write(tag, image, remote.WithTransport(server.Client().Transport), remote.WithAuth(&authn.Basic{Username: "eve", Password: "hunter2"})))
	asked := 0
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, _, ok := r.BasicAuth(); ok {
			t.Error("the mirror was given a login")
		}
		if asked++; strings.Contains(r.URL.Path, "manifests") {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="mirror"`) // without it no login is sent
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer mirror.Close()
	login := origin.Login
	origin.Login = func(ctx context.Context, of string) (string, string, error) {
		if of != host {
			return "", "", nil
		}
		return login(ctx, of)
	}
	must(t, os.WriteFile(filepath.Join(origin.Config, "registries.conf"), fmt.Appendf(nil,
		"[[registry]]\nlocation = %q\n[[registry.mirror]]\nlocation = %q\ninsecure = true\n", host, strings.TrimPrefix(mirror.URL, "http://")), 0o600))
	r, err := imageref.Parse(host + "/app:1")
	must(t, err)
	if got, err := origin.Resolve(t.Context(), r); err != nil || asked == 0 || got.Registry != host || !slices.Equal(got.Platforms, []string{"linux/arm64"}) {
		t.Errorf("the mirror was asked %d times: %+v, %v", asked, got, err)
	}
}

// registries.conf can replace the registry in an image's name with another location.
func TestReplacementRegistryGetsOnlyItsOwnLogin(t *testing.T) {
	var sent []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, _, ok := r.BasicAuth(); ok {
			sent = append(sent, user)
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="other"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer server.Close()
	host := strings.TrimPrefix(server.URL, "http://")
	logins := map[string]string{"reg.lan": "eve"}
	origin := Origin{Config: t.TempDir(), Login: func(_ context.Context, of string) (string, string, error) { return logins[of], "hunter2", nil }}
	must(t, os.WriteFile(filepath.Join(origin.Config, "registries.conf"), fmt.Appendf(nil,
		"[[registry]]\nprefix = \"reg.lan\"\nlocation = %q\ninsecure = true\n", host), 0o600))
	r, err := imageref.Parse("reg.lan/app:1")
	must(t, err)
	if _, err := origin.Resolve(t.Context(), r); err == nil || !strings.Contains(err.Error(), "access denied") || len(sent) > 0 {
		t.Errorf("without a login of its own: %v; it was sent that of %q", err, sent)
	}
	logins[host] = "mallory"
	if _, err := origin.Resolve(t.Context(), r); err == nil || len(sent) == 0 || slices.Contains(sent, "eve") {
		t.Errorf("with a login of its own: %v; it was sent that of %q", err, sent)
	}
}

func TestShortNamesAreCompletedAsInPodman(t *testing.T) {
	dir := t.TempDir()
	full := func(text string) string {
		t.Helper()
		c, err := readRegistries(dir)
		must(t, err)
		r, err := imageref.Parse(text)
		must(t, err)
		out, err := c.full(r)
		if err != nil {
			return err.Error()
		}
		return out
	}
	for text, want := range map[string]string{"redis:7": "docker.io/library/redis:7", "grafana/loki": "docker.io/grafana/loki:latest", "ghcr.io/x/y:1": "ghcr.io/x/y:1", "10.0.0.1:5000/a:2": "10.0.0.1:5000/a:2"} {
		if got := full(text); got != want {
			t.Errorf("%s is %s, want %s", text, got, want)
		}
	}
	must(t, os.Mkdir(filepath.Join(dir, "registries.conf.d"), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "registries.conf.d", "short.conf"), []byte("[aliases]\n\"fedora\" = \"registry.fedoraproject.org/fedora\"\n"), 0o600))
	if got := full("fedora:40"); got != "registry.fedoraproject.org/fedora:40" {
		t.Errorf("an alias: %s", got)
	}
	must(t, os.WriteFile(filepath.Join(dir, "registries.conf"), []byte("unqualified-search-registries = [\"reg.lan\", \"docker.io\"]\n"), 0o600))
	if got := full("redis:7"); !strings.Contains(got, "add the registry to the name") {
		t.Errorf("searched elsewhere first: %s", got)
	}
	must(t, os.WriteFile(filepath.Join(dir, "registries.conf"), []byte("aliases ="), 0o600))
	if _, err := readRegistries(dir); err == nil || !strings.Contains(err.Error(), "registries.conf") {
		t.Errorf("a broken file: %v", err)
	}
}

func TestPullNeedsLoginsForConfiguredLocations(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "registries.conf"), []byte(`
unqualified-search-registries = ["docker.io"]
[[registry]]
prefix = "shop.example"
location = "registry.lan:5000/shop"
[[registry]]
location = "docker.io"
[[registry.mirror]]
location = "mirror.lan"
[[registry.mirror]]
location = "exact.lan"
pull-from-mirror = "digest-only"
`), 0o600))
	digest, config := digestOf([]byte("x")), &RegistryConfig{Dir: dir}
	for ref, want := range map[string][]string{
		"shop.example/app:1":           {"registry.lan:5000"},
		"shop.example/app:1@" + digest: {"registry.lan:5000"},
		"redis:7":                      {"mirror.lan", "docker.io"},
		"redis:7@" + digest:            {"mirror.lan", "exact.lan", "docker.io"},
		"redis@" + digest:              {"mirror.lan", "exact.lan", "docker.io"},
		"ghcr.io/x/y:1":                {"ghcr.io"},
	} {
		r, err := imageref.Parse(ref)
		must(t, err)
		if got := config.Hosts(r); !slices.Equal(got, want) {
			t.Errorf("%s is pulled from %v, want %v", ref, got, want)
		}
	}
	if again := config.parses - 1; again > budget.RegistryConfigParses {
		t.Errorf("the unchanged file was parsed %d more times", again)
	}

	r, err := imageref.Parse("ghcr.io/x/y:1")
	must(t, err)
	dropIn := filepath.Join(dir, "registries.conf.d", "own.conf")
	must(t, os.Mkdir(filepath.Dir(dropIn), 0o700))
	for _, host := range []string{"a.lan", "b.lan", "ghcr.io"} {
		must(t, os.WriteFile(dropIn, fmt.Appendf(nil, "[[registry]]\nprefix = 'ghcr.io'\nlocation = %q\n", host), 0o600))
		if host == "ghcr.io" {
			must(t, os.Remove(dropIn))
		}
		if got := config.Hosts(r); !slices.Equal(got, []string{host}) {
			t.Errorf("after an edit, the image is pulled from %v, want %s", got, host)
		}
	}
}

func TestRetryAfterIsReportedWithoutARetry(t *testing.T) {
	host, origin, server := shop(t)
	var methods atomic.Value
	methods.Store("")
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/manifests/") {
			methods.Store(methods.Load().(string) + r.Method)
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	})
	_, err := origin.Resolve(t.Context(), imageref.Ref{Name: host + "/web", Tag: "1", Digest: "sha256:0"})
	if retry, ok := errors.AsType[*RetryError](err); !ok || retry.After.Hours() != 1 || methods.Load() != "HEAD" {
		t.Errorf("got %v after the requests %s, want a delay of an hour after one HEAD", err, methods.Load())
	}
}

func TestShortRateLimitIsOutlasted(t *testing.T) {
	host, origin, server := shop(t)
	tag, err := name.NewTag(host + "/app:1")
	must(t, err)
	login := remote.WithAuth(&authn.Basic{Username: "eve", Password: "hunter2"})
	must(t, remote.Write(tag, picture(t, "arm64"), remote.WithTransport(server.Client().Transport), login))
	var refusals atomic.Int64
	var retryAfter atomic.Value
	registry := server.Config.Handler
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.URL.Path, "/manifests/") || refusals.Add(-1) < 0 {
			registry.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Retry-After", retryAfter.Load().(string))
		w.WriteHeader(http.StatusTooManyRequests)
	})
	for _, test := range []struct {
		retryAfter string
		refusals   int64
		want       error
	}{
		{"1", 1, nil},
		{"0", 1, nil},
		{"1.16676ms", 2, nil},
		{"", 1, nil},
		{"0", maxAttempts, errRateLimit},
		{"60", 1, errRateLimit},
	} {
		refusals.Store(test.refusals)
		retryAfter.Store(test.retryAfter)
		got, err := origin.Resolve(t.Context(), imageref.Ref{Name: host + "/app", Tag: "1"})
		if !errors.Is(err, test.want) || (got.Digest == "") != (test.want != nil) {
			t.Errorf("%d times Retry-After %q: got %q, %v, want the error %v", test.refusals, test.retryAfter, got.Digest, err, test.want)
		}
	}
}

func TestOnlyBlobsMayBeLarge(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v2/a/blobs/moved":
			http.Redirect(w, r, "/cdn", http.StatusTemporaryRedirect)
			return
		case "/v2/a/blobs/missing":
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = w.Write(make([]byte, workload.MaxManifest+1))
	}))
	defer server.Close()
	client := http.Client{Transport: transport.NewRetry(guarded{&http.Transport{DisableKeepAlives: true}, &url.URL{}, true, new(atomic.Int64)})}
	for path, want := range map[string]bool{"/token": false, "/v2/a/blobs/missing": false, "/v2/a/blobs/here": true, "/v2/a/blobs/moved": true} {
		response, err := client.Get(server.URL + path)
		must(t, err)
		_, err = io.Copy(io.Discard, response.Body)
		if response.Body.Close(); (err == nil) != want {
			t.Errorf("%s: got %v", path, err)
		}
	}
}

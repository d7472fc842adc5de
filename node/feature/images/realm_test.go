package images

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	distribution "github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"piccolo.io/piccolo/node/workload/imageref"
)

// withTokenService returns app:1 with its digest, at a registry whose token service is on another port. realm returns
// what the registry announces, given the token service's URL. The origin fails the test instead of contacting any
// other server.
func withTokenService(t *testing.T, realm func(service string) string) (Origin, imageref.Ref) {
	t.Helper()
	service := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		switch {
		case r.URL.Path == "/moved":
			http.Redirect(w, r, "https://127.0.0.2/jwt/auth", http.StatusFound)
		case user == "eve" && password == "hunter2" && strings.HasPrefix(r.Host, "127.0.0.1:"):
			fmt.Fprint(w, `{"token": "granted"}`)
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	t.Cleanup(service.Close)
	images := distribution.New(distribution.Logger(log.New(io.Discard, "", 0)))
	registry := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, _, _ := r.BasicAuth()
		switch {
		case user == "builder" || r.Header.Get("Authorization") == "Bearer granted":
			images.ServeHTTP(w, r)
			return
		case strings.HasPrefix(r.UserAgent(), "builder"):
			w.Header().Set("WWW-Authenticate", `Basic realm="builds"`)
		default:
			w.Header().Set("WWW-Authenticate", `Bearer realm="`+realm(service.URL)+`",service="container_registry"`)
		}
		w.WriteHeader(http.StatusUnauthorized)
	}))
	t.Cleanup(registry.Close)

	host := strings.TrimPrefix(registry.URL, "https://")
	tag, err := name.NewTag(host + "/app:1")
	must(t, err)
	image := picture(t, "arm64")
	must(t, remote.Write(tag, image, remote.WithTransport(registry.Client().Transport), remote.WithUserAgent("builder"),
		remote.WithAuth(&authn.Basic{Username: "builder", Password: "secret"})))
	digest, err := image.Digest()
	must(t, err)

	origin := Origin{Config: t.TempDir()}
	origin.Login = func(context.Context, string) (string, string, error) { return "eve", "hunter2", nil }
	origin.Proxy = func(r *http.Request) (*url.URL, error) {
		if server := "https://" + r.URL.Host; server != registry.URL && server != service.URL {
			t.Errorf("a request was about to go to %s", r.URL)
			return nil, http.ErrNotSupported
		}
		return nil, nil
	}
	certs := filepath.Join(origin.Config, "certs.d", host)
	must(t, os.MkdirAll(certs, 0o700))
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: registry.Certificate().Raw})
	must(t, os.WriteFile(filepath.Join(certs, "ca.crt"), ca, 0o600))
	return origin, imageref.Ref{Name: host + "/app", Tag: "1", Digest: digest.String()}
}

func TestTokenServiceMayUseAnotherPortOfTheRegistry(t *testing.T) {
	origin, ref := withTokenService(t, func(service string) string { return service + "/jwt/auth" })
	got, err := origin.Resolve(t.Context(), imageref.Ref{Name: ref.Name, Tag: ref.Tag})
	if err != nil || got.Digest != ref.Digest {
		t.Errorf("resolve: got %s, %v, want %s", got.Digest, err, ref.Digest)
	}
	shared, err := origin.upstream(t.Context(), ref)
	if err != nil {
		t.Fatalf("connect for a shared download: %v", err)
	}
	shared.close()
}

func TestTokenServiceMayNotUseAnotherPrivateAddress(t *testing.T) {
	const private = "is a private or link-local address"
	for _, test := range []struct{ name, realm, want string }{
		{"another address", "https://127.0.0.2/jwt/auth", private},
		{"the registry's address as the user", "https://127.0.0.1:1@127.0.0.2/jwt/auth", private},
		{"a redirect", "https://SERVICE/moved", private},
		{"no TLS", "http://SERVICE/jwt/auth", "not allowed for a secure registry"},
	} {
		t.Run(test.name, func(t *testing.T) {
			origin, ref := withTokenService(t, func(service string) string {
				return strings.Replace(test.realm, "SERVICE", strings.TrimPrefix(service, "https://"), 1)
			})
			if _, err := origin.Resolve(t.Context(), ref); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want an error with %q", err, test.want)
			}
		})
	}
}

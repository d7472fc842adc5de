//go:build lab && long

package web

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// identityProvider is an OpenID Connect provider that signs in every visitor as its current user.
type identityProvider struct {
	*httptest.Server
	user   atomic.Value
	logins atomic.Int32
}

func startIdentityProvider(t *testing.T) *identityProvider {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	runtest.OK(t, err)
	mux := http.NewServeMux()
	p := &identityProvider{Server: httptest.NewServer(mux)}
	t.Cleanup(p.Close)
	type object = map[string]any
	encode := base64.RawURLEncoding.EncodeToString
	answer := func(w http.ResponseWriter, value object) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(value)
	}
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, object{"issuer": p.URL, "authorization_endpoint": p.URL + "/authorize", "token_endpoint": p.URL + "/token", "jwks_uri": p.URL + "/keys"})
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, object{"keys": []object{{"kty": "RSA", "n": encode(key.N.Bytes()), "e": "AQAB"}}})
	})
	mux.HandleFunc("/authorize", func(w http.ResponseWriter, r *http.Request) {
		p.logins.Add(1)
		query := url.Values{"code": {"code"}, "state": {r.FormValue("state")}}
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?"+query.Encode(), http.StatusFound)
	})
	mux.HandleFunc("/token", func(w http.ResponseWriter, _ *http.Request) {
		user := p.user.Load()
		claims, _ := json.Marshal(object{"iss": p.URL, "aud": "piccolo", "sub": user, "email": user, "email_verified": true, "exp": time.Now().Add(time.Hour).Unix()})
		token := encode([]byte(`{"alg":"RS256"}`)) + "." + encode(claims)
		sum := sha256.Sum256([]byte(token))
		signature, _ := rsa.SignPKCS1v15(nil, key, crypto.SHA256, sum[:])
		answer(w, object{"access_token": "access", "token_type": "Bearer", "expires_in": 3600, "id_token": token + "." + encode(signature)})
	})
	return p
}

// startOAuth2Proxy runs oauth2-proxy on loopback, with the flags that the manual shows.
func startOAuth2Proxy(t *testing.T, issuer string) (_ []Instance, stop func()) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	runtest.OK(t, err)
	runtest.OK(t, l.Close())
	proxy := exec.Command("oauth2-proxy", "--http-address="+l.Addr().String(), "--reverse-proxy", "--upstream=static://202",
		"--set-xauthrequest", "--skip-provider-button", "--redirect-url=https://auth.example.test/oauth2/callback",
		"--cookie-domain=.example.test", "--whitelist-domain=.example.test",
		"--provider=oidc", "--oidc-issuer-url="+issuer, "--client-id=piccolo", "--client-secret=secret",
		"--email-domain=example.test", "--cookie-secret="+strings.Repeat("x", 32))
	proxy.Stdout, proxy.Stderr = t.Output(), t.Output()
	if err := proxy.Start(); err != nil {
		t.Fatalf("%v: see docs/dev/testing.md", err)
	}
	stop = func() {
		_ = proxy.Process.Kill()
		_ = proxy.Wait()
	}
	t.Cleanup(stop)
	runtest.Until(t, "oauth2-proxy answers", func() bool {
		status, _, _ := sendRaw(l.Addr().String(), "/ping", "auth")
		return status == http.StatusOK
	})
	return at(l), stop
}

func TestSingleSignOnWithOAuth2Proxy(t *testing.T) {
	provider := startIdentityProvider(t)
	login, stopLogin := startOAuth2Proxy(t, provider.URL)
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "PRIVATE %s%s for %s", r.Host, r.RequestURI, r.Header.Values("X-Auth-Request-Email"))
	}))
	defer service.Close()
	access := workload.WebAccess{ForwardAuth: workload.ForwardAuth{Address: "http://auth.sso:4180/", Headers: "X-Auth-Request-Email"}}
	private := Route{To: at(service.Listener), Login: login, Web: workload.Web{Access: access}}
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	s.Set(map[string]Route{"auth.example.test": {To: login}, "wiki.example.test": private, "shop.example.test": private})
	front := httptest.NewTLSServer(s)
	defer front.Close()

	newBrowser := func(user string) *http.Client {
		provider.user.Store(user)
		jar, _ := cookiejar.New(nil)
		dialFront := func(context.Context, string, string) (net.Conn, error) {
			return tls.Dial("tcp", front.Listener.Addr().String(), &tls.Config{InsecureSkipVerify: true})
		}
		return &http.Client{Jar: jar, Transport: &http.Transport{DialTLSContext: dialFront, DisableKeepAlives: true}}
	}
	visit := func(browser *http.Client, address string, status int, want string) {
		t.Helper()
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		r.Header.Set("X-Auth-Request-Email", "boss@example.test")
		answer, err := browser.Do(r)
		runtest.OK(t, err)
		defer answer.Body.Close()
		page, _ := io.ReadAll(answer.Body)
		leaks := status != http.StatusOK && strings.Contains(string(page), "PRIVATE")
		if answer.StatusCode != status || !strings.Contains(string(page), want) || leaks {
			t.Errorf("%s: got %d %.200q, want %d %q", address, answer.StatusCode, page, status, want)
		}
	}

	visit(newBrowser("eve@elsewhere.test"), "https://wiki.example.test/", http.StatusForbidden, "")
	ann := newBrowser("ann@example.test")
	visit(ann, "https://wiki.example.test/page?a=b", http.StatusOK, "PRIVATE wiki.example.test/page?a=b for [ann@example.test]")
	visit(ann, "https://shop.example.test/", http.StatusOK, "PRIVATE shop.example.test/ for [ann@example.test]")
	if n := provider.logins.Load(); n != 2 {
		t.Errorf("the provider has seen %d logins, want one for each user", n)
	}

	// oauth2-proxy answers 200 at /ping, which must not admit a request for that path of a website.
	stranger := newBrowser("eve@elsewhere.test")
	visit(stranger, "https://wiki.example.test/ping", http.StatusForbidden, "")

	stopLogin()
	visit(ann, "https://wiki.example.test/", http.StatusServiceUnavailable, "is closed")
}

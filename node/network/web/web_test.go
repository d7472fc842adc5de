package web

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// at returns the instance that a listener stands for.
func at(l net.Listener) []Instance {
	return []Instance{{Address: netip.MustParseAddrPort(l.Addr().String())}}
}

// fromLAN returns a request from a client with a private address.
func fromLAN(ctx context.Context, url string) *http.Request {
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	r.RemoteAddr = "10.0.0.2:40000"
	return r
}

// through sends a request for a host by way of a proxy.
func through(t *testing.T, proxy, method, host, path string, body io.Reader) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, proxy+path, body)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	r.Header.Set("X-Forwarded-For", "6.6.6.6") // any client can set this header
	answer, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer, string(text)
}

func TestProxyForwardsRequestsAndUpgrades(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/chat" { // any protocol after an upgrade
			c, rw, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			fmt.Fprint(rw, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: chat\r\n\r\n")
			rw.Flush()
			line, _ := rw.ReadString('\n')
			fmt.Fprintf(rw, "heard %s", line)
			rw.Flush()
			return
		}
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%s %s%s from %s, %d bytes", r.Method, r.Host, r.URL.RequestURI(), r.Header.Get("X-Forwarded-For"), n)
	}))
	defer service.Close()
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	gone := at(closed)
	closed.Close()
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	to := at(service.Listener)
	s.Set(map[string]Route{"shop.example.org": {To: to}, "gone.example.org": {To: gone}})
	front := httptest.NewServer(s)
	defer front.Close()

	for _, c := range []struct {
		host, path, body, want string
		code                   int
	}{
		{"shop.example.org", "/a%2Fb?c=d;e", "", "PUT shop.example.org/a%2Fb?c=d;e from 127.0.0.1, 0 bytes", 200},
		{"SHOP.example.org.:80", "/", strings.Repeat("x", 20<<20), "from 127.0.0.1, 20971520 bytes", 200},
		{"gone.example.org", "/", "", "is not responding", 502},
		{"evil.example.org", "/", "", "No app", 404},
		{"", "/", "", "No app", 404},
	} {
		answer, text := through(t, front.URL, "PUT", c.host, c.path, strings.NewReader(c.body))
		if answer.StatusCode != c.code || !strings.Contains(text, c.want) {
			t.Errorf("%s%s: %d %q, want %d %q", c.host, c.path, answer.StatusCode, text, c.code, c.want)
		}
	}

	c, err := net.Dial("tcp", front.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	fmt.Fprint(c, "GET /chat HTTP/1.1\r\nHost: shop.example.org\r\nConnection: Upgrade\r\nUpgrade: chat\r\n\r\n")
	from := bufio.NewReader(c)
	answer, err := http.ReadResponse(from, nil)
	if err != nil || answer.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("response to the upgrade = %v, %v, want status 101", answer, err)
	}
	fmt.Fprint(c, "hello\n")
	if line, err := from.ReadString('\n'); err != nil || line != "heard hello\n" {
		t.Errorf("reply = %q, %v, want `heard hello`", line, err)
	}
}

// TestBurstsReuseConnections checks that a second burst of requests uses the connections of the first.
func TestBurstsReuseConnections(t *testing.T) {
	const burst = 128
	var opened, arrived atomic.Int32
	complete := []chan struct{}{make(chan struct{}), make(chan struct{})}
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		n := arrived.Add(1)
		all := complete[(n-1)/burst]
		if n%burst == 0 {
			close(all)
		}
		select {
		case <-all:
		case <-r.Context().Done():
		}
	}))
	service.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			opened.Add(1)
		}
	}
	service.Start()
	defer service.Close()
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	s.Set(map[string]Route{"shop": {To: at(service.Listener)}})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range complete {
		opened.Store(0)
		var requests sync.WaitGroup
		for range burst {
			requests.Go(func() {
				w := httptest.NewRecorder()
				if s.ServeHTTP(w, fromLAN(ctx, "http://shop/")); w.Code != http.StatusOK {
					t.Errorf("status %d, want StatusOK", w.Code)
				}
			})
		}
		requests.Wait()
	}
	if n := opened.Load(); n >= burst/2 { // on a busy machine, net/http discards some connections
		t.Errorf("the second burst opened %d connections for %d requests", n, burst)
	}
}

// TestListensWhileHostsExist: the proxy presents each host's certificate, and redirects HTTP to HTTPS if that is
// trusted.
func TestListensWhileHostsExist(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s by %s", r.Header.Get("X-Forwarded-Proto"), r.Proto)
	}))
	defer service.Close()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()
	trouble := make(chan error, 10)
	s := New(Options{
		HTTP: free.Addr().String(), HTTPS: taken.Addr().String(), Logger: slog.New(slog.DiscardHandler), OnListen: func(err error) { trouble <- err },
		Certificate: func(_ context.Context, w workload.Web) ([]byte, error) { return selfSigned(t, w.Host), nil },
	})
	runtest.Run(t, "server", s.Run)
	route := Route{To: at(service.Listener), Web: workload.Web{Host: "shop.example.org", Certificate: "1", Trusted: true}}
	s.Set(map[string]Route{"shop.example.org": route})
	if err := <-trouble; !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("with a port that is taken: %v", err)
	}
	taken.Close()
	for err := range trouble { // it tries again
		if err == nil {
			break
		}
	}
	client := &http.Client{
		Transport: &http.Transport{
			ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(c tls.ConnectionState) error { return c.PeerCertificates[0].VerifyHostname("shop.example.org") }},
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				to := free.Addr().String()
				if strings.HasSuffix(address, ":443") {
					to = taken.Addr().String()
				}
				return (&net.Dialer{}).DialContext(ctx, network, to)
			},
		},
	}
	defer client.CloseIdleConnections()
	answer, err := client.Get("http://shop.example.org/a?b=c")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if text, err := io.ReadAll(answer.Body); err != nil || string(text) != "https by HTTP/1.1" || answer.Request.URL.String() != "https://shop.example.org/a?b=c" || answer.ProtoMajor != 2 {
		t.Errorf("response from %s over %s = %q, %v, want `https by HTTP/1.1` from https://shop.example.org/a?b=c over HTTP/2", answer.Request.URL, answer.Proto, text, err)
	}
	if _, err := client.Get("https://other.example.org/"); err == nil {
		t.Error("a host without a certificate is served")
	}
	s.Set(nil)
	<-trouble
	if c, err := net.Dial("tcp", free.Addr().String()); err == nil {
		c.Close()
		t.Error("it listens without a host")
	}
}

func selfSigned(t *testing.T, host string) []byte {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Error(err)
		return nil
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{host}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, err2 := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(err, err2); err != nil {
		t.Error(err)
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
}

func TestOnlyTrustedProxiesMaySetForwardedHeaders(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Values("X-Forwarded-Proto"), r.Header.Values("X-Forwarded-For"), r.Header.Values("X-Real-IP"))
	}))
	defer service.Close()
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	s.Set(map[string]Route{"shop": {To: at(service.Listener), Web: workload.Web{Trusted: true, TrustedProxies: "10.0.0.2,10.1.0.0/16"}}})
	s.certificates = map[string]certificate{"shop": {}}
	for _, c := range []struct{ name, peer, url, proto, chain, want string }{
		{"a proxy that ends TLS", "10.0.0.2", "http://shop/", "https", "192.0.2.7", "[https] [192.0.2.7] [192.0.2.7]"},
		{"two proxies and a forged entry", "10.0.0.2", "http://shop/", "https", "10.1.0.9, 192.0.2.7, 10.1.0.1", "[https] [192.0.2.7] [192.0.2.7]"},
		{"a proxy without headers", "10.0.0.2", "https://shop/", "", "", "[https] [10.0.0.2] [10.0.0.2]"},
		{"a proxy's client without TLS", "10.0.0.2", "https://shop/", "http", "192.0.2.7", "Temporary Redirect"},
		{"another machine", "10.0.0.3", "https://shop/", "http", "192.0.2.7", "[https] [10.0.0.3] [10.0.0.3]"},
		{"another machine without TLS", "10.0.0.3", "http://shop/", "https", "", "Temporary Redirect"},
	} {
		r, w := httptest.NewRequest("GET", c.url, nil), httptest.NewRecorder()
		r.RemoteAddr = c.peer + ":40000"
		r.Header.Set("X-Forwarded-Proto", c.proto)
		r.Header.Set("X-Forwarded-For", c.chain)
		if s.ServeHTTP(w, r); !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: %q, want %q", c.name, w.Body, c.want)
		}
	}
}

// gRPC, and any request for a host with H2C, reaches a service that speaks only HTTP/2.
func TestGRPCAndH2CRequestsAreForwardedAsHTTP2(t *testing.T) {
	h2c := new(http.Protocols)
	h2c.SetUnencryptedHTTP2(true)
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		if r.URL.Path == "/missing" { // gRPC's response without a body
			w.Header().Set("Grpc-Status", "5")
			return
		}
		fmt.Fprint(w, r.Proto)
		_ = http.NewResponseController(w).Flush()
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	}))
	service.Config.Protocols = h2c
	service.Start()
	defer service.Close()
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	to := at(service.Listener)
	s.Set(map[string]Route{"plain": {To: to}, "h2c": {To: to, Web: workload.Web{H2C: true}}})
	f := s.open()
	defer f.close()
	if err := f.serve(t.Context(), &f.http, "127.0.0.1:0", f.server.Serve); err != nil {
		t.Fatal(err)
	}
	client := &http.Transport{Protocols: h2c}
	defer client.CloseIdleConnections()
	for _, c := range []struct{ host, path, kind, body, status string }{
		{"plain", "/call", "application/grpc+proto", "HTTP/2.0", "0"},
		{"plain", "/missing", "application/grpc", "", "5"},
		{"h2c", "/page", "text/plain", "HTTP/2.0", "0"},
	} {
		r := httptest.NewRequestWithContext(t.Context(), "POST", "http://"+f.http.Addr().String()+c.path, nil)
		r.Host = c.host
		r.Header.Set("Content-Type", c.kind)
		answer, err := client.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(answer.Body)
		answer.Body.Close()
		if err != nil || string(body) != c.body || answer.Trailer.Get("Grpc-Status") != c.status {
			t.Errorf("%s%s: %s %q, trailers %v, %v", c.host, c.path, answer.Status, body, answer.Trailer, err)
		}
	}
}

func TestRoutesByPath(t *testing.T) {
	s, routes := New(Options{Logger: slog.New(slog.DiscardHandler)}), map[string]Route{}
	s.forward = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "to "+r.Context().Value(target{}).(*request).route.Web.Path)
	})
	challenge := &workload.Challenge{Token: "token", Response: "proof"}
	for _, w := range []workload.Web{
		{Host: "shop"}, {Host: "shop", Path: "/api"}, {Host: "shop", Path: "/api/v2"}, {Host: "rpc", Path: "/api", Challenge: challenge},
	} {
		routes[w.Host+w.Path] = Route{Web: w}
	}
	s.Set(routes)
	const none = "No service is configured for this path.\n"
	for url, want := range map[string]string{
		"shop/": "to ", "shop/apix": "to ", "shop/api": "to /api", "shop/api/?a=b": "to /api", "shop/api/v22": "to /api", "shop/api/v2/x": "to /api/v2",
		"rpc/": none, "rpc/api/../admin": none, "rpc/api/%2e%2e/admin": none, "rpc/admin/../api": none,
		"rpc" + workload.ChallengePath + "token": "proof",
	} {
		w := httptest.NewRecorder()
		if s.ServeHTTP(w, fromLAN(t.Context(), "http://"+url)); w.Body.String() != want {
			t.Errorf("%s: %q, want %q", url, w.Body, want)
		}
	}
}

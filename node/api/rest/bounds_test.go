package rest_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/rest"
)

func TestSlowHeadIsCut(t *testing.T) {
	c := start(t)
	s, err := rest.New(rest.Options{Handler: c.Handler(), Listen: "127.0.0.1:0", TLS: c.Main.ServerTLS()})
	must(t, err)
	s.SetHeaderTimeout(2 * time.Second) // it also limits the TLS handshake, which must succeed on a busy machine
	run(t, s)
	conn := rawTLS(t, c, s)
	_, _ = io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: x\r\nX-Slow: ")
	if text, err := io.ReadAll(conn); err != nil || (len(text) > 0 && !strings.HasPrefix(string(text), "HTTP/1.1 408")) {
		t.Errorf("the connection was not ended by the server: %q, %v", text, err)
	}
	// A client that says nothing at all does not even get through the handshake.
	raw, err := net.DialTimeout("tcp", s.Addr().String(), testTimeout)
	must(t, err)
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(testTimeout))
	if _, err := io.ReadAll(raw); err != nil {
		t.Errorf("the silent connection was not ended by the server: %v", err)
	}
}

func run(t *testing.T, s *rest.Server) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestSlowBodyIsCut(t *testing.T) {
	c := start(t)
	h := c.Handler(func(o *rest.HandlerOptions) { o.BodyTimeout = 100 * time.Millisecond })
	s, _, _ := c.Serve(func(o *rest.Options) { o.Handler = h })
	t.Run("HTTP 1.1", func(t *testing.T) {
		conn := rawTLS(t, c, s)
		fmt.Fprintf(conn, "PUT /api/v1/topology HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{", c.Token.Reveal())
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
		isProblem(t, res, 408, api.KindInvalid, "timed out")
		if _, err := io.ReadAll(conn); err != nil {
			t.Errorf("the connection was not ended by the server: %v", err)
		}
	})
	t.Run("unread body", func(t *testing.T) {
		conn := rawTLS(t, c, s)
		fmt.Fprint(conn, "GET /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{")
		if _, err := io.ReadAll(conn); err != nil {
			t.Errorf("the connection was not ended by the server: %v", err)
		}
	})
	t.Run("HTTP 2", func(t *testing.T) {
		body, w := io.Pipe()
		defer w.Close()
		res := tlsCaller(t, c, s, nil, true).admin().ask("PUT", "/api/v1/topology", "", header("Content-Type", "application/json"), func(r *http.Request) { r.Body, r.ContentLength = body, -1 })
		isProblem(t, res, 408, api.KindInvalid, "timed out")
	})
}

func TestHugeHeadIsRefused(t *testing.T) {
	t.Parallel()
	c := start(t)
	s, _, _ := c.Serve()
	forBoth(t, func(t *testing.T, http2 bool) {
		x := tlsCaller(t, c, s, nil, http2)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		res, err := x.do(ctx, "GET", "/healthz", "", header("X-Huge", strings.Repeat("x", 200<<10)))
		if err == nil && res.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("a head of 200 KiB: %s", res.Status)
		}
		if res := x.ask("GET", "/healthz", ""); res.StatusCode != 200 {
			t.Errorf("afterwards: %s", res.Status)
		}
	})
}

func TestConnectionsPerAddressAreLimited(t *testing.T) {
	t.Parallel()
	c := start(t)
	s, _, _ := c.Serve(func(o *rest.Options) { o.MaxConnectionsPerIP = 2 })
	first := rawTLS(t, c, s)
	rawTLS(t, c, s)
	third, err := net.DialTimeout("tcp", s.Addr().String(), testTimeout)
	must(t, err)
	defer third.Close()
	_ = third.SetDeadline(time.Now().Add(testTimeout))
	if n, err := third.Read(make([]byte, 1)); n != 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the third connection was served: %d bytes, %v", n, err)
	}
	must(t, first.Close())
	eventually(t, func() string {
		x := tlsCaller(t, c, s, nil, true)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		res, err := x.do(ctx, "GET", "/healthz", "")
		if err != nil {
			return "after one was closed: " + err.Error()
		}
		_ = res.Body.Close()
		return ""
	})
}

// Anonymous connections cannot lock clients out: the oldest is evicted, and a
// node's connection never is.
func TestAnonymousConnectionsAreEvicted(t *testing.T) {
	t.Parallel()
	forBoth(t, func(t *testing.T, http2 bool) {
		c := start(t)
		s, _, _ := c.Serve(func(o *rest.Options) { o.MaxConnections = 2 })
		node, reused := tlsCaller(t, c, s, c.board, http2), false
		trace := func(r *http.Request) {
			*r = *r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { reused = i.Reused }}))
		}
		read(t, node.ask("GET", "/healthz", ""))
		idle := rawTLS(t, c, s)
		if res := tlsCaller(t, c, s, nil, http2).ask("GET", "/healthz", ""); res.StatusCode != 200 {
			t.Errorf("a third connection: %s", res.Status)
		}
		if _, err := io.ReadAll(idle); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the idle connection is still open")
		}
		if read(t, node.ask("GET", "/healthz", "", trace)); !reused {
			t.Error("the node's connection was closed")
		}
	})
}

func TestRateLimitSparesNodes(t *testing.T) {
	t.Parallel()
	c := start(t)
	s, socket, _ := c.Serve(func(o *rest.Options) { o.Rate, o.Burst = 0.01, 3 })
	x := tlsCaller(t, c, s, nil, true).admin()
	for range 3 {
		if res := x.ask("GET", "/api/v1/nodes", ""); res.StatusCode != 200 {
			t.Fatal(res.Status)
		}
	}
	res := x.ask("GET", "/api/v1/nodes", "")
	isProblem(t, res, 429, api.KindTooMany, "try again")
	if n, err := strconv.Atoi(res.Header.Get("Retry-After")); err != nil || n < 1 || n > 100 {
		t.Errorf("Retry-After %q", res.Header.Get("Retry-After"))
	}
	node := tlsCaller(t, c, s, c.Main, true)
	for range 10 {
		if res := node.ask("GET", "/api/v1/nodes", ""); res.StatusCode != 200 {
			t.Fatalf("a node with its certificate: %s", res.Status)
		}
	}
	local := socketCaller(t, c, socket)
	for range 50 {
		if res := local.ask("GET", "/healthz", ""); res.StatusCode != 200 {
			t.Fatalf("root on the machine: %s", res.Status)
		}
	}
}

// The request is rejected before any work is done per service.
func TestTooManyServicesAreRejected(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := c.Handler()
	var scale, restart []string
	for i := range 90_000 {
		scale = append(scale, fmt.Sprintf(`"s%d":1`, i))
		restart = append(restart, fmt.Sprintf(`"s%d"`, i))
	}
	isProblem(t, ask(t, c, h, "POST", "/api/v1/apps/shop/scale", "{"+strings.Join(scale, ",")+"}"), 400, api.KindInvalid, "too many services (90000): the limit is 100")
	isProblem(t, ask(t, c, h, "POST", "/api/v1/apps/shop/restart", `{"services":[`+strings.Join(restart, ",")+"]}"), 400, api.KindInvalid, "too many services (90000)")
}

// A megabyte of empty objects would be some hundred megabytes of memory.
func TestTooManyObjectsAreRejected(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := c.Handler()
	for _, one := range []string{"{}", "null"} {
		body := `{"name":"shop","services":[` + strings.TrimSuffix(strings.Repeat(one+",", 200_000), ",") + "]}"
		isProblem(t, ask(t, c, h, "PUT", "/api/v1/apps/shop", body), 400, api.KindInvalid, "more than 10000 objects")
	}
}

// What is to be typed can be copied from the document as it is.
func TestProblemsDoNotEscapeAmpersands(t *testing.T) {
	t.Parallel()
	c := start(t)
	if text := read(t, ask(t, c, c.Handler(), "GET", "/api/v1/a&&b", "")); !strings.Contains(text, "/api/v1/a&&b") {
		t.Error(text)
	}
}

// TestValuesThatAreNone: a secret is not emptied by a request that has forgotten its content.
func TestValuesThatAreNone(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := c.Handler()
	for _, x := range []struct{ method, target, body, says string }{
		{"PUT", "/api/v1/secrets/db", `{}`, "the request has no content"},
		{"PUT", "/api/v1/secrets/db", `{"content":null}`, "the request has no content"},
		{"PUT", "/api/v1/configs/conf?dry_run=1", `{}`, "the request has no content"},
		{"PUT", "/api/v1/secrets/db", `{"content":"hunter 2"}`, "the content is not valid base64"},
		{"POST", "/api/v1/apps/shop/scale", `{"web":"2"}`, `field "web" cannot be a string: expected an integer`},
		{"POST", "/api/v1/apps/shop/scale", `{"replicas":{"web":2}}`, `field "replicas" cannot be an object: expected an integer`},
	} {
		isProblem(t, ask(t, c, h, x.method, x.target, x.body), 400, api.KindInvalid, x.says)
	}
	if text := read(t, ask(t, c, h, "PUT", "/api/v1/secrets/db", `{"content":""}`)); !strings.Contains(text, `"bytes":0`) {
		t.Errorf("an empty secret: %s", text)
	}
}

package logship

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func oneLine(text string) []line {
	return []line{{record: &record{Time: time.Unix(1e9, 0), Stream: "stdout", Text: text}, at: cursor{Source: Source{Container: "c", App: "shop", Service: "web"}}}}
}

// pushTo sends one line to a Loki that answers with handler.
func pushTo(t *testing.T, query, credential string, handler http.HandlerFunc) error {
	server := httptest.NewServer(handler)
	defer server.Close()
	l := newLoki(url.URL{Scheme: "http", Host: server.Listener.Addr().String(), RawQuery: query}, credential, nil)
	defer l.close()
	return l.send(t.Context(), "home", "roof", oneLine("hello"))
}

func TestLokiTenantComesFromTheURLOrUser(t *testing.T) {
	for _, x := range []struct{ query, credential, want string }{
		{"", "", "piccolo"}, {"", "anna:pw", "anna"}, {"", "token", ""}, {"tenant=farm", "anna:pw", "farm"},
	} {
		err := pushTo(t, x.query, x.credential, func(_ http.ResponseWriter, r *http.Request) {
			if got := r.Header.Get("X-Scope-OrgID"); got != x.want || r.RequestURI != "/loki/api/v1/push" {
				t.Errorf("%+v: tenant %q at %s", x, got, r.RequestURI)
			}
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// TestOnlyLinesThatLokiRejectsAreDropped: lines are dropped only if they are the cause, and the error has the server's text.
func TestOnlyLinesThatLokiRejectsAreDropped(t *testing.T) {
	for _, x := range []struct {
		status  int
		text    string
		dropped bool
	}{
		{400, "entry for stream '{" + strings.Repeat(`label="value", `, 10) + "}' has timestamp too old: 1970-01-01", true},
		{400, "Max entry size '1024' bytes exceeded", true},
		{400, "Client sent an HTTP request to an HTTPS server.", false},
		{400, "entry for stream '{}' has 7 label names; limit 5", false},
		{401, "no org id", false},
		{403, "wrong password hunter2", false},
	} {
		err := pushTo(t, "", "anna:hunter2", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, x.text, x.status) })
		if err == nil || errors.Is(err, errRejected) != x.dropped || !strings.HasSuffix(err.Error(), strings.ReplaceAll(x.text, "hunter2", "[secret]")) {
			t.Errorf("%+v: error = %v, want the server's text without the secret, and rejected = %t", x, err, x.dropped)
		}
	}
}

// dialServer connects to a syslog server whose one connection is handled by serve.
func dialServer(t *testing.T, config *tls.Config, serve func(io.Reader)) (sink, error) {
	https := httptest.NewTLSServer(nil) // for its certificate
	https.Close()
	config.Certificates = https.TLS.Certificates
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { _ = l.Close(); <-done })
	go func() {
		defer close(done)
		if conn, err := l.Accept(); err == nil {
			serve(conn)
			_ = conn.Close()
		}
	}()
	return dialSyslog(t.Context(), &url.URL{Host: l.Addr().String()}, https.Client().Transport.(*http.Transport).TLSClientConfig)
}

// In TLS 1.3 the refusal of a client arrives after its handshake has succeeded.
func TestSyslogDialReportsRefusalAfterHandshake(t *testing.T) {
	t.Parallel()
	s, err := dialServer(t, &tls.Config{MinVersion: tls.VersionTLS13, ClientAuth: tls.RequireAnyClientCert}, func(in io.Reader) { _, _ = io.Copy(io.Discard, in) })
	if err == nil {
		s.close()
	}
	if err == nil || !strings.Contains(err.Error(), "certificate required") {
		t.Errorf("a client without a certificate: %v", err)
	}
}

func TestSyslogSplitsLongLines(t *testing.T) {
	t.Parallel()
	long, got := strings.Repeat("€", 10_000), make(chan string, 1)
	s, err := dialServer(t, &tls.Config{}, func(conn io.Reader) {
		in, text := bufio.NewReader(conn), ""
		for size := 0; len(text) < len(long); {
			if _, err := fmt.Fscanf(in, "%d", &size); err != nil {
				break
			}
			message, _ := io.ReadAll(io.LimitReader(in, int64(size+1)))
			part, ok := strings.CutPrefix(string(message), " <14>1 2001-09-09T01:46:40.000000Z roof shop/web - stdout - ")
			if !ok || size > 8096 || !utf8.ValidString(part) {
				t.Errorf("a message of %d bytes: %.80q", size, message)
			}
			text += part
		}
		got <- text
		_, _ = io.Copy(io.Discard, in) // until the client closes
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if err := s.send(t.Context(), "home", "roof", oneLine(long)); err != nil {
		t.Fatal(err)
	}
	if text := <-got; text != long {
		t.Errorf("%d of %d bytes arrived", len(text), len(long))
	}
}

package console

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// lateMaster begins each answer at once, and sends its one line after a while.
type lateMaster struct{ after time.Duration }

func (m lateMaster) RoundTrip(r *http.Request) (*http.Response, error) {
	body, w := io.Pipe()
	go func() {
		defer w.Close()
		select {
		case <-time.After(m.after):
			fmt.Fprintln(w, "a line")
		case <-r.Context().Done():
		}
	}()
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: -1, Body: body}, nil
}

// pipes is a listener whose connections have no buffer and keep synctest's time.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if c, open := <-p; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) Close() error { close(p); return nil }
func (pipes) Addr() net.Addr { return &net.UnixAddr{} }

// subWith serves a sub's console. Its get returns when an answer has begun.
func subWith(t *testing.T, master http.RoundTripper) (get func() *http.Response) {
	listener := make(pipes)
	server := &http.Server{Handler: OnSub("board2", master, nil), BaseContext: func(net.Listener) context.Context { return t.Context() }}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return func() *http.Response {
		t.Helper()
		here, there := net.Pipe()
		listener <- there
		fmt.Fprint(here, "GET /ui/ HTTP/1.1\r\nHost: board2\r\n\r\n")
		answer, err := http.ReadResponse(bufio.NewReader(here), nil)
		if err != nil {
			t.Fatal(err)
		}
		return answer
	}
}

func TestStalledReadersLoseTheirPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		get := subWith(t, lateMaster{time.Second})
		for range maxRelayed {
			get()
		}
		time.Sleep(relayTimeout / 2)
		if answer := get(); answer.StatusCode != http.StatusOK {
			t.Errorf("behind readers that take nothing: %s", answer.Status)
		}
	})
}

func TestQuietStreamsKeepTheirPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		get := subWith(t, lateMaster{time.Hour})
		first := get()
		for range maxRelayed - 1 {
			get()
		}
		refused := get()
		if text, _ := io.ReadAll(refused.Body); refused.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(text), "close some pages") {
			t.Errorf("one too many: %s, %s", refused.Status, text)
		}
		if text, err := io.ReadAll(first.Body); string(text) != "a line\n" || err != nil {
			t.Errorf("after a quiet hour: %q, %v", text, err)
		}
	})
}

package podman

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"time"
)

// probe runs an HTTP or TCP check from the host. target is PORT[/PATH].
func probe(ctx context.Context, c Container, kind, target string, timeout time.Duration) (HealthResult, error) {
	address, err := Address(c.PID)
	if errors.Is(err, fs.ErrNotExist) {
		return HealthResult{}, ErrNotRunning
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err == nil {
		port, path, _ := strings.Cut(target, "/")
		err = connectTo(bounded, kind, net.JoinHostPort(address.String(), port), "/"+path)
	}
	if err != nil {
		return HealthResult{TimedOut: bounded.Err() != nil, ExitCode: 1, Output: fmt.Sprintf("%.*s", maxHealthOutput, err)}, ctx.Err()
	}
	return HealthResult{Passed: true}, nil
}

func connectTo(ctx context.Context, kind, address, path string) error {
	if kind == "TCP" {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return err
	}
	request.Header.Set("User-Agent", "piccolo-probe")
	// Use a transport directly, so that no proxy or redirect sends the request elsewhere.
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10}
	defer transport.CloseIdleConnections() // also cancels a pending dial
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	response.Body.Close()
	if response.StatusCode < 200 || response.StatusCode >= 400 {
		return fmt.Errorf("GET %s returned status %d", request.URL.EscapedPath(), response.StatusCode)
	}
	return nil
}

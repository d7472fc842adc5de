package podman

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// probe runs an HTTP, HTTPS or TCP check from the host. The test is KIND PORT[/PATH] [HOST].
func probe(ctx context.Context, c Container, test []string, timeout time.Duration) (HealthResult, error) {
	address, err := c.Address()
	if errors.Is(err, ErrNotRunning) {
		return HealthResult{}, err
	} else if err != nil && c.StartedAt.IsZero() {
		return HealthResult{}, fmt.Errorf("%w: its address is unknown", ErrRejected) // Podman cannot inspect it
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	text, path, _ := strings.Cut(test[1], "/")
	port, invalid := strconv.ParseUint(text, 10, 16) // an image's own health check has not been validated
	host := "localhost:" + text
	if len(test) > 2 {
		host = test[2]
	}
	if err = cmp.Or(err, invalid); err == nil {
		err = connectTo(bounded, test[0], netip.AddrPortFrom(address, uint16(port)).String(), host, "/"+path)
	}
	if err != nil {
		return HealthResult{
			TimedOut: bounded.Err() != nil,
			ExitCode: 1,
			Output:   fmt.Sprintf("%.*s", maxHealthOutput, err),
		}, ctx.Err()
	}
	return HealthResult{Passed: true}, nil
}

func connectTo(ctx context.Context, kind, address, host, path string) error {
	if kind == "TCP" {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.ToLower(kind)+"://"+address+path, nil)
	if err != nil {
		return err
	}
	request.Host = host
	request.Header.Set("User-Agent", "piccolo-probe")
	// Use a transport directly, so that no proxy or redirect sends the request elsewhere.
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10}
	name, _, _ := strings.Cut(host, ":")
	// Such services sign their own certificates.
	transport.TLSClientConfig = &tls.Config{ServerName: name, InsecureSkipVerify: true}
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

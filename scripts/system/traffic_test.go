//go:build lab

package system

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// attempt is one request of a probe.
type attempt struct {
	began, ended time.Time
	err          error
}

// probe repeats a request until it is stopped, and records the results.
type probe struct {
	name string
	stop func()

	mu       sync.Mutex
	attempts []attempt // in the order in which they ended
}

// probe starts a request at each interval. Requests overlap, so one that hangs does not hide when the service is back.
func (c *cluster) probe(name string, interval time.Duration, request func(ctx context.Context, n int) error) *probe {
	running, cancel := context.WithCancel(c.t.Context())
	var requests sync.WaitGroup
	open := make(chan struct{}, 10) // so that requests do not pile up on a busy machine
	p := &probe{name: name, stop: func() { cancel(); requests.Wait() }}
	requests.Go(func() {
		for n := 0; lab.Sleep(running, interval) == nil; n++ {
			select {
			case open <- struct{}{}:
			default:
				continue
			}
			requests.Go(func() {
				defer func() { <-open }()
				ctx, cancel := context.WithTimeout(c.t.Context(), soon)
				defer cancel()
				began := time.Now()
				err := request(ctx, n)
				p.mu.Lock()
				defer p.mu.Unlock()
				p.attempts = append(p.attempts, attempt{began, time.Now(), err})
			})
		}
	})
	c.t.Cleanup(p.stop)
	return p
}

// since returns the finished attempts that began after t.
func (p *probe) since(t time.Time) (all, failed []attempt) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.attempts {
		if a.began.After(t) {
			all = append(all, a)
			if a.err != nil {
				failed = append(failed, a)
			}
		}
	}
	return all, failed
}

// steady returns an error unless the last five requests began after t and succeeded.
func (p *probe) steady(t time.Time) error {
	all, _ := p.since(t)
	if len(all) < 5 {
		return fmt.Errorf("%s: only %d requests have ended", p.name, len(all))
	}
	for _, a := range all[len(all)-5:] {
		if a.err != nil {
			return fmt.Errorf("%s: %w", p.name, a.err)
		}
	}
	return nil
}

// longestGap returns the longest time after t between two successful requests.
func (p *probe) longestGap(t time.Time) (gap time.Duration) {
	all, _ := p.since(t)
	for _, a := range all {
		if a.err == nil {
			gap, t = max(gap, a.ended.Sub(t)), a.ended
		}
	}
	return gap
}

// website returns a function that gets a path of a host by HTTPS at the cluster's address.
func (c *cluster) website(host string) func(ctx context.Context, path string) (string, error) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(c.Board(1).Exec("cat", dataDir+"/ca.crt")))
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{RootCAs: roots},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return c.Dial(ctx, "tcp", sharedAddress+":443")
		},
	}}
	return func(ctx context.Context, path string) (string, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+host+path, nil)
		if err != nil {
			return "", err
		}
		response, err := client.Do(request)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err == nil && response.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", response.Status, strings.TrimSpace(string(body)))
		}
		return string(body), err
	}
}

// publish sends n with QoS 1 to the broker at the cluster's address, and returns nil once the broker has acknowledged it.
func (c *cluster) publish(ctx context.Context, topic string, n int) error {
	conn, err := c.Dial(ctx, "tcp", sharedAddress+":1883")
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	const connect = "\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00" // 3.1.1, clean session, no client ID
	const connack, puback = "\x20\x02\x00\x00", "\x40\x02\x00\x01"
	body := string(binary.BigEndian.AppendUint16(nil, uint16(len(topic)))) + topic + "\x00\x01" + strconv.Itoa(n)
	if _, err := io.WriteString(conn, connect+string([]byte{0x32, byte(len(body))})+body); err != nil {
		return err
	}
	answer := make([]byte, len(connack+puback))
	if _, err := io.ReadFull(conn, answer); err != nil {
		return err
	}
	if !bytes.Equal(answer, []byte(connack+puback)) {
		return fmt.Errorf("the broker answered % x", answer)
	}
	return nil
}

package logship

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
)

// syslog sends RFC 5424 messages over TLS, with RFC 5425 framing.
type syslog struct {
	conn *tls.Conn
	tcp  *net.TCPConn
}

const (
	// ackPause is the interval for polling whether the server has acknowledged all data. The kernel has no event for
	// it.
	ackPause = 20 * time.Millisecond
	// refusalWait plus the duration of the handshake is how long to wait for the server to reject a new session.
	refusalWait = time.Second
	// maxSyslogMessage is below both the 8,192 bytes that RFC 5425 recommends and rsyslog's default limit of 8,096.
	maxSyslogMessage = 8000
)

func dialSyslog(ctx context.Context, u *url.URL, config *tls.Config) (sink, error) {
	began := time.Now()
	address := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6514"))
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	s := syslog{conn: conn.(*tls.Conn)}
	s.tcp = s.conn.NetConn().(*net.TCPConn)
	// In TLS 1.3 the client completes its handshake before the server has verified the client certificate, and the
	// server's kernel acknowledges data written in the meantime. Acceptance is not signaled, so wait for a rejection.
	defer context.AfterFunc(ctx, s.close)()
	if err := s.stillOpen(refusalWait + time.Since(began)); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// stillOpen returns an error if the server closes the connection within d.
func (s syslog) stillOpen(d time.Duration) error {
	if err := s.conn.SetReadDeadline(time.Now().Add(d)); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, s.conn); !errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("the server closed the connection: %w", cmp.Or(err, io.EOF))
	}
	return nil
}

// close discards unacknowledged data, which is resent on the next connection.
func (s syslog) close() {
	// The connection is abandoned either way.
	_ = s.tcp.SetLinger(0)
	_ = s.tcp.Close()
}

func (s syslog) send(ctx context.Context, _, node string, lines []line) error {
	var text bytes.Buffer
	for _, l := range lines {
		// The facility is user; the severities are informational, error and warning.
		priority := cmp.Or(map[string]int{string(podman.StreamErr): 11, streamproto.FromPiccolo: 12}[l.record.Stream], 14)
		src := l.at.Source
		head := fmt.Sprintf("<%d>1 %s %s %.48s %s %s - ",
			priority, l.record.Time.UTC().Format("2006-01-02T15:04:05.000000Z"),
			cmp.Or(node, "-"), src.App+"/"+src.Service, cmp.Or(src.Slot, "-"), l.record.Stream)
		for _, part := range split(l.record.Text, maxSyslogMessage-len(head)) {
			fmt.Fprintf(&text, "%d %s%s", len(head)+len(part), head, part)
		}
	}
	defer context.AfterFunc(ctx, s.close)()
	if _, err := text.WriteTo(s.conn); err != nil {
		return err
	}
	// Syslog has no responses, and a write succeeds even on a broken link, so wait for the TCP acknowledgment.
	for {
		if err := s.stillOpen(ackPause); err != nil {
			return err
		}
		if waiting, err := unacknowledged(s.tcp); err != nil || waiting == 0 {
			return err
		}
	}
}

// split splits valid UTF-8 at character boundaries into parts of at most size bytes. Empty text yields one part.
func split(text string, size int) (parts []string) {
	for len(text) > size {
		end := size
		for end > size-utf8.UTFMax && !utf8.RuneStart(text[end]) {
			end--
		}
		parts = append(parts, text[:end])
		text = text[end:]
	}
	return append(parts, text)
}

// unacknowledged returns the number of written bytes that the peer has not acknowledged yet.
func unacknowledged(c *net.TCPConn) (n int, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.TIOCOUTQ) })
	return n, cmp.Or(closed, err)
}

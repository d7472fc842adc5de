package logship

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// syslog speaks RFC 5424 over TLS, framed as in RFC 5425.
type syslog struct {
	conn *tls.Conn
	tcp  *net.TCPConn
}

// ackPause lies between two looks at whether the server's kernel has all that was written. No event tells it.
const ackPause = 20 * time.Millisecond

func dialSyslog(ctx context.Context, u *url.URL, config *tls.Config) (sink, error) {
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6514")))
	if err != nil {
		return nil, err
	}
	s := syslog{conn: conn.(*tls.Conn)}
	s.tcp = s.conn.NetConn().(*net.TCPConn)
	return s, nil
}

// close drops what has not arrived: it is sent again over the next connection.
func (s syslog) close() {
	_, _ = s.tcp.SetLinger(0), s.tcp.Close() // it is over either way
}

func (s syslog) send(ctx context.Context, _, node string, lines []line) error {
	var text bytes.Buffer
	for _, l := range lines {
		// The facility is user; the severities are informational, error and warning.
		priority := cmp.Or(map[string]int{string(podman.StreamErr): 11, workload.FromPiccolo: 12}[l.record.Stream], 14)
		src := l.at.Source
		message := fmt.Sprintf("<%d>1 %s %s %.48s %s %s - %s",
			priority, l.record.Time.UTC().Format("2006-01-02T15:04:05.000000Z"), cmp.Or(node, "-"), src.App+"/"+src.Service, cmp.Or(src.Slot, "-"), l.record.Stream, l.record.Text)
		fmt.Fprintf(&text, "%d %s", len(message), message)
	}
	defer context.AfterFunc(ctx, s.close)()
	if _, err := text.WriteTo(s.conn); err != nil {
		return err
	}
	// Syslog has no answer. A write over a cut link works too, so only TCP's acknowledgement counts.
	for {
		if err := s.conn.SetReadDeadline(time.Now().Add(ackPause)); err != nil {
			return err
		}
		if _, err := s.conn.Read(make([]byte, 256)); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("the server has ended the connection: %w", err)
		}
		if waiting, err := unacknowledged(s.tcp); err != nil || waiting == 0 {
			return err
		}
	}
}

// unacknowledged counts the bytes that were written and that the other side's kernel does not have yet.
func unacknowledged(c *net.TCPConn) (n int, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.TIOCOUTQ) })
	return n, cmp.Or(closed, err)
}

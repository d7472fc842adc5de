package postgres

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// queryTimeout outlasts any fault, so that a server that acknowledges late is caught doing so.
	queryTimeout = time.Minute
	// protocolVersion is 3.0.
	protocolVersion = 3 << 16
	maxMessage      = 64 << 20
)

// conn speaks enough of PostgreSQL's protocol for simple queries with trust authentication.
type conn struct {
	net.Conn
	in *bufio.Reader
}

// dial connects to the server on a board from inside that board, so network faults do not affect the connection.
func dial(ctx context.Context, h *lab.Host) (*conn, error) {
	pid, err := h.Init()
	if err != nil {
		return nil, err
	}
	raw, err := lab.DialIn(ctx, fmt.Sprintf("/proc/%d/ns/net", pid), "tcp", "127.0.0.1:5432")
	if err != nil {
		return nil, err
	}
	c := &conn{raw, bufio.NewReader(raw)}
	startup := string(binary.BigEndian.AppendUint32(nil, protocolVersion)) + "user\x00postgres\x00\x00"
	if _, err := c.exchange(ctx, nil, startup); err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// query runs the statements in one transaction and returns the first column of the last row. Close c after an error.
func (c *conn) query(ctx context.Context, sql string) (string, error) {
	return c.exchange(ctx, []byte{'Q'}, sql+"\x00")
}

// exchange sends one message and reads until the server is ready for the next, which is after the commit.
func (c *conn) exchange(ctx context.Context, kind []byte, body string) (value string, err error) {
	_ = c.SetDeadline(time.Now().Add(queryTimeout))
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	if _, err := c.Write(append(binary.BigEndian.AppendUint32(kind, uint32(4+len(body))), body...)); err != nil {
		return "", err
	}
	for {
		var head [5]byte
		if _, err := io.ReadFull(c.in, head[:]); err != nil {
			return "", err
		}
		size := binary.BigEndian.Uint32(head[1:]) - 4
		if size > maxMessage {
			return "", fmt.Errorf("message too large: %d bytes", size)
		}
		message := make([]byte, size)
		if _, err := io.ReadFull(c.in, message); err != nil {
			return "", err
		}
		switch head[0] {
		case 'D': // a row: the number of columns, the length of the first, and its text
			value = string(message[min(6, size):])
		case 'E':
			return "", fmt.Errorf("PostgreSQL: %s", strings.ReplaceAll(string(message), "\x00", " "))
		case 'Z':
			return value, nil
		}
	}
}

package web

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// deferPortChoice lets a socket with a fixed source address share its port with connections to other instances, and with
// closed ones. Otherwise a busy website could use up the node's ports.
func deferPortChoice(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) // the connection works without it
	})
}

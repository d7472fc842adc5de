package web

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// deferPortChoice lets a socket with a fixed source address share its port with connections to other instances, and
// with closed ones. Otherwise a busy website could use up the node's ports.
func deferPortChoice(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		// The connection also works without this option.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
	})
}

// ignoreClients makes a TCP listener drop connection requests without refusing them. Handshakes in progress complete.
func ignoreClients(listener syscall.Conn) error {
	const flags, syn = 13, 0x02 // in the TCP header
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flags},
		{Code: unix.BPF_JMP | unix.BPF_JSET, K: syn, Jf: 1},
		{Code: unix.BPF_RET},
		{Code: unix.BPF_RET, K: ^uint32(0)},
	}
	c, err := listener.SyscallConn()
	if err != nil {
		return err
	}
	closed := c.Control(func(fd uintptr) {
		program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program)
	})
	return errors.Join(closed, err)
}

package tunnel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime/debug"
	"syscall"

	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/ipc"

	"piccolo.io/piccolo/node/host/accept"
	"piccolo.io/piccolo/node/host/machine"
)

// Main runs userspace WireGuard on the named interface, for kernels without WireGuard. It returns when ctx is canceled
// or the interface is removed.
func Main(ctx context.Context, name string, log *slog.Logger) error {
	t, err := openTUN(name)
	if err != nil {
		return fmt.Errorf("cannot create interface %s: %w", name, err)
	}
	logger := &device.Logger{
		Verbosef: device.DiscardLogf,
		Errorf:   func(format string, args ...any) { log.Warn(fmt.Sprintf(format, args...)) },
	}
	d := device.NewDevice(t, &socket{}, logger)
	defer d.Close()
	file, err := ipc.UAPIOpen(name)
	if err != nil {
		return fmt.Errorf("cannot open the WireGuard control socket: %w", err)
	}
	defer file.Close()
	l, err := net.FileListener(file) // ipc.UAPIListen stops accepting after the first error
	if err != nil {
		return fmt.Errorf("cannot listen on the WireGuard control socket: %w", err)
	}
	l.(*net.UnixListener).SetUnlinkOnClose(true)
	defer l.Close()
	if err := d.Up(); err != nil {
		return fmt.Errorf("cannot start %s: %w", name, err)
	}
	go accept.Loop(l, func(c net.Conn) { go d.IpcHandle(c) })
	// Startup initialized every library in the binary, but the tunnel needs few of them.
	debug.FreeOSMemory()
	if _, err := machine.ReleaseCode(); err != nil {
		log.Debug("cannot release memory", "error", err)
	}
	select {
	case <-ctx.Done():
	case <-d.Wait():
	}
	return nil
}

// socket is a UDP socket that handles one packet at a time, because batching needs too much memory (see openTUN).
type socket struct{ conn *net.UDPConn }

type endpoint netip.AddrPort

func (endpoint) ClearSrc()             {}
func (endpoint) SrcToString() string   { return "" }
func (endpoint) SrcIP() netip.Addr     { return netip.Addr{} }
func (e endpoint) DstToString() string { return netip.AddrPort(e).String() }
func (e endpoint) DstIP() netip.Addr   { return netip.AddrPort(e).Addr() }
func (e endpoint) DstToBytes() []byte {
	b, _ := netip.AddrPort(e).MarshalBinary() // never fails
	return b
}

func (s *socket) Open(port uint16) ([]conn.ReceiveFunc, uint16, error) {
	// Let routers fragment packets for links with a smaller MTU, as kernel WireGuard does.
	listen := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var failed error
		return errors.Join(raw.Control(func(fd uintptr) {
			failed = allowFragments(fd)
		}), failed)
	}}
	l, err := listen.ListenPacket(context.Background(), "udp", fmt.Sprintf(":%d", port))
	if err != nil {
		return nil, 0, err
	}
	c := l.(*net.UDPConn)
	s.conn = c
	receive := func(packets [][]byte, sizes []int, from []conn.Endpoint) (int, error) {
		n, addr, err := c.ReadFromUDPAddrPort(packets[0])
		if err != nil {
			return 0, err
		}
		sizes[0] = n
		from[0] = endpoint(netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()))
		return 1, nil
	}
	return []conn.ReceiveFunc{receive}, uint16(c.LocalAddr().(*net.UDPAddr).Port), nil
}

func (s *socket) Close() error {
	if s.conn == nil {
		return nil
	}
	return s.conn.Close()
}

func (s *socket) SetMark(uint32) error { return nil }

func (s *socket) Send(packets [][]byte, to conn.Endpoint) error {
	for _, p := range packets {
		if _, err := s.conn.WriteToUDPAddrPort(p, netip.AddrPort(to.(endpoint))); err != nil {
			return err
		}
	}
	return nil
}

func (s *socket) ParseEndpoint(text string) (conn.Endpoint, error) {
	a, err := netip.ParseAddrPort(text)
	return endpoint(a), err
}

func (s *socket) BatchSize() int { return 1 }

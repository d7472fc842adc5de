package lab

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// SwitchNamespace returns the path of the switch's network namespace, which is on the boards' LAN.
func (s Script) SwitchNamespace() string { return "/run/netns/pl-" + s.Name + "-sw" }

// Dial connects from the switch, like a client on the boards' LAN.
func (s Script) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return DialIn(ctx, s.SwitchNamespace(), network, address)
}

// Web returns an HTTP client on the boards' LAN that opens a new connection for each request.
func (s Script) Web(timeout time.Duration) *http.Client {
	return &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true, DialContext: s.Dial}}
}

// DialIn connects from inside a network namespace.
func DialIn(ctx context.Context, namespace, network, address string) (net.Conn, error) {
	return within(namespace, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, address) })
}

// ListenIn opens a TCP port inside a network namespace, so that a test can be a server in the lab.
func ListenIn(namespace, address string) (net.Listener, error) {
	return within(namespace, func() (net.Listener, error) { return net.Listen("tcp", address) })
}

// within makes a socket in a network namespace, where it stays.
func within[T any](namespace string, open func() (T, error)) (socket T, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		// Never unlocked: the thread ends with the goroutine, and nobody else
		// is ever in its namespace.
		runtime.LockOSThread()
		var file *os.File
		if file, err = os.Open(namespace); err != nil {
			return
		}
		defer func() { _ = file.Close() }()
		if err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err != nil {
			err = fmt.Errorf("enter network namespace %s: %w", namespace, err)
			return
		}
		socket, err = open()
	}()
	<-done
	return socket, err
}

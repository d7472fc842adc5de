//go:build !race

package web

import (
	"bytes"
	"log/slog"
	"net"
	"net/http/httptest"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/scripts/budget"
)

// readUntil reads into buffer until the data ends with end. It does not allocate.
func readUntil(c net.Conn, buffer, end []byte) error {
	for have := 0; !bytes.HasSuffix(buffer[:have], end); {
		n, err := c.Read(buffer[have:])
		if err != nil {
			return err
		}
		have += n
	}
	return nil
}

// TestProxyStaysWithinAllocationBudget uses a client and a service that do not allocate, so that it counts only the
// proxy.
func TestProxyStaysWithinAllocationBudget(t *testing.T) {
	request := []byte("GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
	response := []byte("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 6\r\n\r\nhello!")
	service, err := net.Listen("tcp", "127.0.0.1:0")
	runtest.OK(t, err)
	defer service.Close()
	go func() {
		for c, err := service.Accept(); err == nil; c, err = service.Accept() {
			t.Cleanup(func() { c.Close() })
			go func() {
				for buffer := make([]byte, 4096); readUntil(c, buffer, request[len(request)-4:]) == nil; {
					c.Write(response)
				}
			}()
		}
	}()
	s := New(Options{Logger: slog.New(slog.DiscardHandler)})
	s.Set(map[string]Route{"shop": {To: at(service)}})
	front := httptest.NewServer(s)
	defer front.Close()
	c, err := net.Dial("tcp", front.Listener.Addr().String())
	runtest.OK(t, err)
	defer c.Close()
	runtest.OK(t, c.SetDeadline(time.Now().Add(time.Minute)))
	buffer := make([]byte, 4096)
	got := testing.AllocsPerRun(500, func() {
		c.Write(request)
		if err := readUntil(c, buffer, response[len(response)-6:]); err != nil {
			t.Fatal(err)
		}
	})
	t.Logf("%v allocations", got)
	if got > budget.ProxyAllocations {
		t.Errorf("a request takes %v allocations, more than %d", got, budget.ProxyAllocations)
	}
}

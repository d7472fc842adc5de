package storetest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/gofrs/flock"
)

// FreeAddr and FreePort use distinct ranges of ports, both below the ephemeral range.

// FreeAddr returns an unused "IP:port": a random one of 16 million loopback addresses. Other tests may use
// the same port, so a listener on all addresses needs FreePort.
func FreeAddr() string {
	return fmt.Sprintf("127.%d.%d.%d:%d", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254), 18400+rand.IntN(500))
}

// FreePort returns a TCP port that is unused on all addresses. No other test, in this process or another, gets it until
// this one ends.
func FreePort(t testing.TB) int {
	t.Helper()
	for range 200 {
		port := 20000 + rand.IntN(12000)
		lock := flock.New(filepath.Join(os.TempDir(), fmt.Sprintf("piccolo-test-port-%d", port)))
		if held, err := lock.TryLock(); err != nil || !held {
			continue
		}
		t.Cleanup(func() {
			_ = os.Remove(lock.Path())
			_ = lock.Unlock()
		})
		if !canBind(port) {
			continue
		}
		return port
	}
	t.Fatal("found no free port between 20000 and 32000")
	return 0
}

func canBind(port int) bool {
	syscall.ForkLock.RLock() // no child may inherit the socket
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	return syscall.Bind(fd, &syscall.SockaddrInet4{Port: port}) == nil
}

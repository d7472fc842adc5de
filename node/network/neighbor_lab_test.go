//go:build lab

package network

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestStartForgetsACachedMAC(t *testing.T) {
	runtime.LockOSThread() // never unlocked: the thread and its network end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatalf("create a network namespace (needs root): %v", err)
	}
	c, k := newTracked(), &kernel{}
	c.state.Network.Slot = 2
	run(t, "ip link add bridge0 type veth peer name container; ip link set bridge0 up; ip link set container up")
	for n, step := range []struct{ runs, forgets bool }{{false, false}, {true, true}, {true, false}, {false, false}, {true, true}} {
		for _, a := range []any{c.server.Addr(), c.client.Addr()} {
			run(t, fmt.Sprintf("ip neigh replace %s lladdr 02:00:00:00:00:09 dev bridge0 nud stale", a))
		}
		c.runs = step.runs
		if err := forgetNeighbors(k.started(c.state)); err != nil {
			t.Fatal(err)
		}
		got := run(t, "ip neigh")
		if strings.Contains(got, c.server.Addr().String()+" ") == step.forgets || !strings.Contains(got, c.client.Addr().String()+" ") {
			t.Errorf("step %d, %+v:\n%s", n, step, got)
		}
	}
}

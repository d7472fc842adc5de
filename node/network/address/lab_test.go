//go:build lab

package address

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// street is a LAN with two boards, at 10.9.0.1 and 10.9.0.2, and a client at 10.9.0.9, as network
// namespaces.
type street struct {
	t      *testing.T
	prefix string
}

func newStreet(t *testing.T) street {
	t.Helper()
	s := street{t, fmt.Sprintf("adr%d-", os.Getpid())}
	for _, name := range []string{"client", "board1", "board2"} {
		s.ip("netns", "add", s.prefix+name)
		t.Cleanup(func() { s.ip("netns", "del", s.prefix+name) })
		s.ip("-n", s.prefix+name, "link", "set", "lo", "up")
	}
	s.ip("-n", s.prefix+"client", "link", "add", "eth0", "type", "bridge", "forward_delay", "0")
	for i, name := range []string{"board1", "board2"} {
		s.ip("link", "add", "eth0", "netns", s.prefix+name, "type", "veth", "peer", "name", name, "netns", s.prefix+"client")
		s.ip("-n", s.prefix+"client", "link", "set", name, "master", "eth0", "up")
		s.ip("-n", s.prefix+name, "addr", "add", fmt.Sprintf("10.9.0.%d/24", i+1), "dev", "eth0")
		s.ip("-n", s.prefix+name, "link", "set", "eth0", "up")
	}
	s.ip("-n", s.prefix+"client", "addr", "add", "10.9.0.9/24", "dev", "eth0")
	s.ip("-n", s.prefix+"client", "link", "set", "eth0", "up")
	return s
}

func (s street) ip(args ...string) string {
	s.t.Helper()
	out, err := exec.Command("ip", args...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("ip %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// on runs f in the network of a board.
func (s street) on(name string, f func() error) {
	s.t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		there, err := os.Open("/run/netns/" + s.prefix + name)
		if err == nil {
			err = unix.Setns(int(there.Fd()), unix.CLONE_NEWNET)
			there.Close()
		}
		if err == nil {
			err = f()
		}
		done <- err
	}()
	if err := <-done; err != nil {
		s.t.Errorf("run in %s: %v", name, err)
	}
}

// reaches is the hardware address at which the client finds the shared address.
func (s street) reaches() string {
	return strings.TrimSpace(s.ip("-n", s.prefix+"client", "neigh", "show", shop.String()))
}

func (s street) hardware(board string) string {
	text := s.ip("-n", s.prefix+board, "-brief", "link", "show", "eth0")
	return strings.Fields(text)[2]
}

var shop = netip.MustParseAddr("10.9.0.50")

// TestUnansweredAddressMoves: an address moves when no host answers for it any more, and its clients are notified.
func TestUnansweredAddressMoves(t *testing.T) {
	s := newStreet(t)
	plan := workload.ClusterNetwork{
		Nodes:     []workload.NetworkNode{{ID: "board1", Slot: 1}, {ID: "board2", Slot: 2}},
		Addresses: []workload.SharedAddress{{Address: shop, Nodes: []int{1, 2}}},
	}
	look := func(board string, slot int, hears bool) (assigned []netip.Addr) {
		s.on(board, func() error {
			m := New(Options{Hears: func(string) bool { return hears }, OnChange: func() {}, Logger: slog.New(slog.DiscardHandler)})
			own := plan
			own.Slot = slot
			m.SetPlan(&own)
			_, err := m.reconcile(t.Context(), map[netip.Addr]*wait{})
			assigned = m.Assigned()
			return err
		})
		return assigned
	}
	check := func(what string, got []netip.Addr, want bool) {
		t.Helper()
		if (len(got) == 1) != want {
			t.Errorf("%s: it holds %v", what, got)
		}
	}
	s.on("board2", func() error { return Available(t.Context(), shop) })
	check("board1 is the first", look("board1", 1, true), true)
	s.on("board1", func() error { // a daemon that has restarted, and has not read its plan yet
		_, err := New(Options{OnChange: func() {}, Logger: slog.New(slog.DiscardHandler)}).reconcile(t.Context(), nil)
		if have, _ := assignedHere(); !have[shop] {
			t.Error("the address was released before the plan was known")
		}
		return err
	})
	check("board2 hears it", look("board2", 2, true), false)
	s.ip("netns", "exec", s.prefix+"client", "ping", "-c1", "-W5", shop.String())
	if got := s.reaches(); !strings.Contains(got, s.hardware("board1")) {
		t.Errorf("the client reaches it at %q, not at board1", got)
	}
	s.on("board2", func() error {
		if err := Available(t.Context(), shop); err == nil || !strings.Contains(err.Error(), s.hardware("board1")) {
			return fmt.Errorf("the address is held to be free: %v", err)
		}
		return nil
	})
	check("board2 sees no peers, and board1 answers", look("board2", 2, false), false)
	s.ip("-n", s.prefix+"board1", "link", "set", "eth0", "down")
	check("board1 is gone", look("board2", 2, false), true)
	ctx, cancel := context.WithTimeout(t.Context(), runtest.Patience)
	defer cancel()
	for !strings.Contains(s.reaches(), s.hardware("board2")) {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("the client still goes to %q, not to board2", s.reaches())
		}
	}
	check("board1 has no cable", look("board1", 1, false), false)
	s.ip("-n", s.prefix+"board1", "link", "set", "eth0", "up")
	check("board1 is back, and sees no peers yet", look("board1", 1, false), false)
	plan.Addresses = nil
	check("the address is removed", look("board2", 2, true), false)
}

// TestSuccessorHasAddressBeforeRelease: the successor has the address before the stopping holder releases it, and keeps
// it while the plan still names the former holder. A wireless link is promiscuous only while it has the address.
func TestSuccessorHasAddressBeforeRelease(t *testing.T) {
	s := newStreet(t)
	boards, drained := map[string]*Manager{}, false
	reconcile := func(board string) {
		s.on(board, func() error {
			_, err := boards[board].reconcile(t.Context(), map[netip.Addr]*wait{})
			return err
		})
	}
	check := func(when, board string, want bool) {
		t.Helper()
		has := strings.Contains(s.ip("-n", s.prefix+board, "addr", "show", "lo"), shop.String())
		promiscuous := strings.Contains(s.ip("-n", s.prefix+board, "link", "show", "eth0"), "PROMISC")
		if has != want || promiscuous != want {
			t.Errorf("%s: %s has the address: %t, is promiscuous: %t, want %t", when, board, has, promiscuous, want)
		}
	}
	for i, board := range []string{"board1", "board2"} {
		m := New(Options{
			Hears: func(string) bool { return true }, OnChange: func() {}, Logger: slog.New(slog.DiscardHandler),
			Drain: func(context.Context) error { drained = true; return nil },
			Send: func(_ context.Context, to string, message []byte) error {
				if !drained {
					t.Error("the address was offered before the drain")
				}
				boards[to].Receive(message)
				reconcile(to)
				check("during the handover", board, true)
				check("during the handover", to, true)
				return nil
			},
		})
		m.wireless = func(int) bool { return true }
		m.SetPlan(&workload.ClusterNetwork{
			Slot: i + 1, Nodes: []workload.NetworkNode{{ID: "board1", Slot: 1}, {ID: "board2", Slot: 2}},
			Services:  []workload.NetworkService{{Web: &workload.Web{Host: "shop.local"}}},
			Addresses: []workload.SharedAddress{{Address: shop, Nodes: []int{1, 2}}},
		})
		boards[board] = m
		reconcile(board)
	}
	check("at first", "board1", true)
	check("at first", "board2", false)
	s.on("board1", func() error { return boards["board1"].handOver(t.Context()) })
	check("after the stop", "board1", false)
	reconcile("board2")
	reconcile("board1")
	check("after the restart", "board1", false)
	check("after the restart", "board2", true)
}

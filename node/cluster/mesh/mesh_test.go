package mesh

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"runtime"
	"sync"
	"testing"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
)

// Another node sees this one at its new address although it held
// it for alive at the old one, what was set goes along, and followers are notified of
// every member again.
func TestMeshMovesToANewAddressWithItsState(t *testing.T) {
	t.Parallel()
	key := gossip.NewKey()
	at := netip.MustParseAddr("127.0.0.1")
	other, err := gossip.New(gossip.Options{ID: "other", Bind: netip.AddrPortFrom(at, 0), Keyring: gossip.Keyring{Primary: key}})
	if err != nil {
		t.Fatal(err)
	}
	runtest.Run(t, "the other mesh", other.Run)
	<-other.Ready()

	m, err := New(at, func(at netip.Addr) (*gossip.Mesh, error) {
		return gossip.New(gossip.Options{
			ID: "moves", Bind: netip.MustParseAddrPort("0.0.0.0:0"), Advertise: netip.AddrPortFrom(at, 0), Keyring: gossip.Keyring{Primary: key},
			Meta: gossip.Meta{Role: "master", API: netip.AddrPortFrom(at, 7443)},
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := m.SetPeers([]netip.AddrPort{other.Addr()}); err != nil {
		t.Fatal(err)
	}
	joined := make(chan string, 16)
	following := runtest.Run(t, "a follower", func(ctx context.Context) error {
		_ = m.Follow(ctx, func(e gossip.Event) {
			if e.Kind == gossip.Joined {
				joined <- e.Member.ID
			}
		})
		return nil
	})
	stop := runtest.Run(t, "the mesh", m.Run)
	for i, ip := range []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"} {
		to := netip.MustParseAddr(ip)
		if err := m.Move(to); err != nil {
			t.Fatal(err)
		}
		runtest.Eventually(t, "the other one sees it at "+ip, func() string {
			for _, o := range other.Members() {
				if o.ID == "moves" && o.State == gossip.Alive && o.Addr.Addr() == to && o.Meta.API.Addr() == to {
					return ""
				}
			}
			return fmt.Sprintf("it sees %+v", other.Members())
		})
		runtest.Eventually(t, "it sees the other one", func() string {
			if all := m.Members(); len(all) != 1 || all[0].State != gossip.Alive {
				return fmt.Sprintf("it sees %+v", all)
			}
			return ""
		})
		if id := <-joined; id != "other" {
			t.Errorf("move %d: %s joined", i, id)
		}
	}
	var last netip.Addr
	for i := range byte(20) { // each begins while the one before is under way
		last = netip.AddrFrom4([4]byte{127, 0, 0, 11 + i})
		if err := m.Move(last); err != nil {
			t.Fatal(err)
		}
		select {
		case <-joined:
		default:
		}
		runtime.Gosched()
	}
	runtest.Eventually(t, "the other one sees it at the last address", func() string {
		if all := other.Members(); len(all) != 1 || all[0].State != gossip.Alive || all[0].Addr.Addr() != last {
			return fmt.Sprintf("it sees %+v", all)
		}
		return ""
	})
	if err := m.Move(netip.Addr{}); err == nil {
		t.Error("it moves to no address")
	}
	following()
	stop()
}

// A child process shares the old mesh's sockets from fork until exec, so the port can still be in use after Close.
func TestMoveWhileProcessesStart(t *testing.T) {
	keys, port := gossip.Keyring{Primary: gossip.NewKey()}, uint16(0)
	var latest *gossip.Mesh
	at := netip.MustParseAddr("127.0.0.1")
	bind := netip.MustParseAddr("127.0.77.1") // no other test takes a port here
	m, err := New(at, func(at netip.Addr) (_ *gossip.Mesh, err error) {
		latest, err = gossip.New(gossip.Options{ID: "moves", Bind: netip.AddrPortFrom(bind, port), Advertise: netip.AddrPortFrom(at, port), Keyring: keys})
		return latest, err
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	ended := make(chan error, 1)
	wg.Go(func() { ended <- m.Run(ctx) })
	wg.Go(func() {
		for exec.CommandContext(ctx, "true").Run() == nil {
		}
	})
	for i := range 200 {
		select {
		case <-latest.Ready():
		case err := <-ended:
			t.Fatalf("move %d: %v", i, err)
		}
		at, port = at.Next(), latest.Addr().Port()
		if err := m.Move(at); err != nil {
			t.Fatal(err)
		}
	}
}

//go:build lab

package daemon_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/podman/podmantest"
)

// ownNetwork marks the process that TestPluggedAgain starts in a network of its own.
const ownNetwork = "PICCOLO_TEST_OWN_NETWORK"

// TestPluggedAgain: a master whose interface is taken away and is back later keeps its
// address meanwhile, whatever others the machine has, and is found on its network again.
func TestPluggedAgain(t *testing.T) {
	if os.Getenv(ownNetwork) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestPluggedAgain$")
		cmd.Env = append(os.Environ(), ownNetwork+"=yes")
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("in a network of its own (needs root): %v\n%s", err, out)
		}
		return
	}
	const home = "192.168.1.10"
	cable := plug(t, "eth0", home+"/24")
	log := &lines{}
	o := config.Options{
		DataDir: filepath.Join(t.TempDir(), "data"), RunDir: t.TempDir(), PodmanSocket: podmantest.NewFake(t, "").Socket(), PodmanRoot: t.TempDir(),
		Logger: slog.New(slog.NewTextHandler(log, nil)),
	}
	_, err := setup.Init(t.Context(), setup.InitOptions{Options: o, Name: "main"})
	ok(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- daemon.Run(ctx, o) }()
	t.Cleanup(func() { cancel(); ok(t, <-ended) })
	found := func(when string) {
		t.Helper()
		eventually(t, "the master is found at "+home+" "+when, func() error {
			ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience/10)
			defer cancel()
			at := netip.Addr{}
			err := mdns.Browse(ctx, func(m mdns.Master) { at = m.API.Addr(); cancel() })
			if err == nil && at.String() != home {
				err = fmt.Errorf("it is at %s", at)
			}
			return err
		})
	}
	found("at first")
	ok(t, netlink.LinkDel(cable))
	plug(t, "wlan0", "10.42.0.1/24")
	eventually(t, "the master has seen it", func() error {
		if all := log.String(); !strings.Contains(all, "address disappeared") {
			return errors.New(all)
		}
		return nil
	})
	plug(t, "eth0", home+"/24")
	found("when it is plugged in again")
}

// plug adds an interface with a carrier.
func plug(t *testing.T, name, address string) netlink.Link {
	t.Helper()
	link := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: name + "-far"}
	ok(t, netlink.LinkAdd(link))
	far, err := netlink.LinkByName(link.PeerName)
	ok(t, err)
	addr, err := netlink.ParseAddr(address)
	ok(t, errors.Join(err, netlink.LinkSetUp(far), netlink.LinkSetUp(link), netlink.AddrAdd(link, addr)))
	return link
}

//go:build lab

package podman_test

import (
	"errors"
	"fmt"
	"testing"

	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

// TestRealPlacesAgain: Podman keeps some options in other words than those it is asked with. The network or volume of an
// app's first container is that of its second one nonetheless.
func TestRealPlacesAgain(t *testing.T) {
	for name, root := range roots(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := engine(t, podmantest.NewReal(t, root).Socket(), podman.Timeouts{})
			lan := podman.Network{Name: "lan", Driver: "macvlan", DNS: true, Options: map[string]string{"parent": "lo", "macvlan_mode": "bridge"}}
			lan.Subnets = []podman.Subnet{{Subnet: "192.168.7.0/24"}}
			for _, n := range []podman.Network{
				lan,
				{Name: "docker", DNS: true, Options: map[string]string{"com.docker.network.bridge.name": "br-mail", "com.docker.network.driver.mtu": "1400"}},
				{Name: "own", DNS: true, IPv6: true, Options: map[string]string{"isolate": "1"}, Subnets: []podman.Subnet{{Subnet: "10.99.8.7/24"}, {Subnet: "FD00:0::/64"}}},
			} {
				for range 2 {
					if found, err := e.EnsureNetwork(t.Context(), n); err != nil {
						t.Errorf("EnsureNetwork = %+v, %v, want no error", found, err)
					}
				}
			}
			lan.Options["parent"] = "eth7"
			if _, err := e.EnsureNetwork(t.Context(), lan); !errors.Is(err, podman.ErrConflict) {
				t.Errorf("with another parent: %v, want ErrConflict", err)
			}
			options := []string{"uid=1000,GID=1000,mode=0700", "noquota,mode=0700", "noquota", ""}
			if root != "" { // Podman 4.3 wants a file system with project quotas for it, even for a tmpfs
				options = append(options, "size=1m,uid=1000")
			}
			for i, o := range options {
				v := podman.Volume{Name: fmt.Sprint("data", i), Options: map[string]string{"type": "tmpfs", "device": "tmpfs", "o": o}}
				for range 2 {
					if found, err := e.EnsureVolume(t.Context(), v); err != nil {
						t.Errorf("EnsureVolume = %+v, %v, want no error", found, err)
					}
				}
			}
		})
	}
}

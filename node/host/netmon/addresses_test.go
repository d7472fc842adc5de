package netmon

import "testing"

func TestContainerInterfacesAreRecognized(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"podman0": true, "podman12": true, "cni-podman0": true, "docker0": true, "br-0123456789ab": true, "veth12ab": true,
		"eth0": false, "br-lan": false, "br0": false, "wlan0": false, "enp3s0": false} {
		if got := engines.MatchString(name); got != want {
			t.Errorf("%s is a container interface = %v, want %v", name, got, want)
		}
	}
}

package cli

import (
	"testing"

	"piccolo.io/piccolo/node/cli/internal/clustercmd"
	"piccolo.io/piccolo/node/workload"
)

func TestPortListJoinsRanges(t *testing.T) {
	port := func(host, container int, protocol string) workload.PublishedPort {
		return workload.PublishedPort{HostPort: host, ContainerPort: container, Protocol: protocol}
	}
	got := clustercmd.PortList([]workload.PublishedPort{port(10, 20, "udp"), port(11, 21, "udp"), port(12, 22, "udp"), port(13, 23, "tcp"), port(14, 80, "tcp")})
	if want := "10-12/udp, 13/tcp, 14/tcp"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

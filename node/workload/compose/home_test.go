package compose_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

// TestVolumesThatArePathsOfTheBoard: a named volume that binds a path keeps its service
// on the board that has the path, as the path itself does.
func TestVolumesThatArePathsOfTheBoard(t *testing.T) {
	const file = `services:
  disk: {image: a, volumes: ['disk:/data']}
  old: {image: a, volumes: ['disk:/data']}
  everywhere: {image: a, volumes: ['zones:/data']}
  floats: {image: a, volumes: ['floats:/data']}
  share: {image: a, volumes: ['share:/data']}
  plain: {image: a, volumes: ['plain:/data']}
volumes:
  disk: {driver: local, driver_opts: {type: none, o: 'rw,bind', device: /mnt/disk/}}
  zones: {driver_opts: {type: none, o: bind, device: /usr/share/zoneinfo}}
  floats: {driver_opts: {type: none, o: bind, device: /mnt/disk}, x-piccolo: {floating: true}}
  share: {driver_opts: {type: nfs, o: 'addr=10.0.0.9,rw', device: ':/films'}}
  plain: {}
`
	for _, here := range []bool{true, false} {
		r := load(t, compose.Options{Keep: func(_, service string) compose.Home {
			if service == "old" {
				return compose.Home{}
			}
			return compose.Home{Node: "board1", Here: here}
		}}, "compose.yaml", file)
		for _, s := range r.App.Services {
			if want := map[string]string{"disk": "board1"}[s.Name]; s.Placement.Node != want {
				t.Errorf("%s is on %q, want %q", s.Name, s.Placement.Node, want)
			}
		}
		want := "services.disk.volumes: /mnt/disk is on board1, which the service is pinned to; if the path exists on every node, set x-piccolo: {floating: true} on the volume"
		if here {
			want = "services.disk.volumes: /mnt/disk is on this node, so the service is pinned to board1; if the path exists on every node"
		}
		got := texts(r.Warnings)
		if !strings.Contains(got, want) || !strings.Contains(got, "services.old.volumes: /mnt/disk must exist on every node") || len(r.Warnings) != 3 || len(r.Dirs) > 0 {
			t.Errorf("%sto be made: %q", got, r.Dirs)
		}
	}
}

func TestCopiedHostPathNeedNotExistOnEveryNode(t *testing.T) {
	const file = "services: {web: {image: a, volumes: ['/srv/photos:/photos:ro']}}"
	for _, copied := range []bool{false, true} {
		got := texts(load(t, compose.Options{Moves: copied}, "compose.yaml", file).Warnings)
		if strings.Contains(got, "must exist on every node") == copied {
			t.Errorf("copied: %t: got the notes %q", copied, got)
		}
	}
}

// Who publishes a port at 127.0.0.1 is asked on that board, as
// with Docker Compose, so the service stays there.
func TestNodeSpecificAddressPinsTheService(t *testing.T) {
	const file = `services:
  here: {image: a, ports: ["127.0.0.1:8123:8080"]}
  here6: {image: a, ports: ["[::1]:8124:8080"]}
  every: {image: a, ports: ["0.0.0.0:8125:8080", "8126:8080"]}
  other: {image: a, ports: ["192.0.2.7:8127:8080"]}
  chosen: {image: a, ports: ["127.0.0.1:8128:8080"], x-piccolo: {pin: board2}}
`
	r := load(t, compose.Options{Keep: func(_, _ string) compose.Home { return compose.Home{Node: "board1", Here: true} }}, "compose.yaml", file)
	for _, s := range r.App.Services {
		want := map[string]string{"here": "board1", "here6": "board1", "chosen": "board2"}[s.Name]
		if s.Placement.Node != want {
			t.Errorf("%s is on %q, want %q", s.Name, s.Placement.Node, want)
		}
	}
	got := texts(r.Warnings)
	contains(t, texts(r.Warnings),
		"2: services.here.ports: 127.0.0.1 is on this node, so the service is pinned to board1",
		"services.here6.ports",
		"services.other.ports: only a node with the address 192.0.2.7 can run")
	if len(r.Warnings) != 3 {
		t.Errorf("warnings = %s, want 3", got)
	}
	r = load(t, compose.Options{}, "compose.yaml", file)
	if got := texts(r.Warnings); !strings.Contains(got, "services.here.ports: 127.0.0.1 refers to whichever node runs the service; set x-piccolo: {pin: NODE}") {
		t.Errorf("warnings = %s, want one that suggests a pin for 127.0.0.1", got)
	}
}

// A directory of this board is made for a service that is new, and
// not for one that has had it: its disk may be missing.
func TestDirsAreCreatedOnlyForANewService(t *testing.T) {
	const file = `services:
  had: {image: a, volumes: ['/no/such/had:/data']}
  first: {image: a, volumes: ['/no/such/first:/data']}
`
	r := load(t, compose.Options{Keep: func(_, service string) compose.Home {
		return compose.Home{Node: "board1", Here: true, Paths: map[string]string{"/data": map[string]string{"had": "/no/such/had"}[service]}}
	}}, "compose.yaml", file)
	if len(r.Dirs) != 1 || r.Dirs[0] != "/no/such/first" {
		t.Errorf("to be made: %q", r.Dirs)
	}
}

// A service that has files on a board stays with them, also
// where it is deployed from a machine without the board's address or device.
func TestServiceStaysWithItsFilesOnARemoteDeploy(t *testing.T) {
	const file = `services:
  address: {image: a, volumes: ['./data:/data'], ports: ["192.0.2.7:8127:8080"]}
  device: {image: a, volumes: ['./data:/data'], devices: [/dev/no-such-thing]}
`
	for _, c := range []struct {
		home         compose.Home
		node, source string
	}{
		{compose.Home{Node: "board1", Paths: map[string]string{"/data": "/srv/shop/data"}}, "board1", "/srv/shop/data"},
		{compose.Home{Node: "board1", Here: true}, "", ""}, // new: whichever board has them
	} {
		r := load(t, compose.Options{Keep: func(_, _ string) compose.Home { return c.home }}, "compose.yaml", file)
		for _, s := range r.App.Services {
			if s.Placement.Node != c.node || c.source != "" && s.Spec.Mounts[0].Source != c.source {
				t.Errorf("%+v: %s is on %q with %+v", c.home, s.Name, s.Placement.Node, s.Spec.Mounts)
			}
		}
	}
}

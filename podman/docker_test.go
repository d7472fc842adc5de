package podman

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestLowPortsAreAllowedInOwnNamespace(t *testing.T) {
	const key = "net.ipv4.ip_unprivileged_port_start"
	for want, specs := range map[string][]Spec{
		"0":  {{}, {NetworkMode: NetworkNone}},
		"80": {{Sysctls: map[string]string{key: "80"}}},
		"":   {{NetworkMode: NetworkHost}, {NetworkMode: NetworkOf + "a"}}, // the namespace is not the container's own
	} {
		for _, s := range specs {
			s.Name, s.Image = "a", "b"
			if g, err := s.generator(); err != nil || g.Sysctl[key] != want {
				t.Errorf("%+v: got %q, %v, want %q", s, g.Sysctl[key], err, want)
			}
		}
	}
}

func TestTemporaryMountsGetDockerOptions(t *testing.T) {
	for want, s := range map[string]Spec{
		"/dev/shm size=67108864,mode=1777,noexec,notmpcopyup": {ReadOnly: true},
		"/dev/shm size=4096,mode=1777,noexec,notmpcopyup":     {ReadOnly: true, ShmSize: 4096},
		"/dev/shm rbind":              {ReadOnly: true, IPCHost: true},
		"/dev/shm notmpcopyup,noexec": {ReadOnly: true, Mounts: []Mount{{Type: MountTmpfs, Target: "/dev/shm"}}},
		"/tmp notmpcopyup,exec":       {Mounts: []Mount{{Type: MountTmpfs, Target: "/tmp", Options: []string{"exec"}}}},
	} {
		s.Name, s.Image = "a", "b"
		g, err := s.generator()
		ok(t, err)
		if len(g.Mounts) != 1 || g.Mounts[0].Destination+" "+strings.Join(g.Mounts[0].Options, ",") != want {
			t.Errorf("got %+v, want %s", g.Mounts, want)
		}
	}
}

func TestNameServerOverridesUserAnnotation(t *testing.T) {
	own := map[string]string{nameServerAnnotation: "192.0.2.1"}
	for mode, want := range map[string]string{"": "10.0.0.1", NetworkHost: ""} {
		g, err := Spec{Name: "a", Image: "b", NetworkMode: mode, NameServer: "10.0.0.1", Annotations: own, DNS: []string{DockerNameServer}}.generator()
		if got, set := g.Annotations[nameServerAnnotation]; err != nil || !set || got != want || len(g.DNSServers) > 0 {
			t.Errorf("mode %q: got %v, %v, %v", mode, g.Annotations, g.DNSServers, err)
		}
	}
	if own[nameServerAnnotation] != "192.0.2.1" {
		t.Error("the caller's annotations were changed")
	}
}

func TestOnlyVariablesAddedByPodmanAreRemoved(t *testing.T) {
	if got := (Spec{}).podmanVariables([]string{"PATH=/bin"}); !slices.Equal(got, []string{"container", "TERM"}) {
		t.Errorf("variables = %q, want container and TERM", got)
	}
	if got := (Spec{TTY: true}).podmanVariables([]string{"container=docker"}); len(got) > 0 {
		t.Errorf("the image's or the terminal's variable is removed: %q", got)
	}
}

func TestHookMarksTheRoot(t *testing.T) {
	bundle, root := t.TempDir(), t.TempDir()
	marker, outside := filepath.Join(root, ".dockerenv"), filepath.Join(bundle, "outside")
	ok(t, os.WriteFile(filepath.Join(bundle, "config.json"), fmt.Appendf(nil, `{"process":{},"root":{"path":%q}}`, root), 0o644))
	run := func() {
		cmd := exec.Command("sh", "-c", hookScript)
		cmd.Stdin = strings.NewReader(fmt.Sprintf(`{"pid":0,"bundle":%q,"annotations":{%q:""}}`, bundle, nameServerAnnotation))
		ok(t, cmd.Run())
	}
	run()
	ok(t, os.Remove(marker))
	ok(t, os.Symlink(outside, marker))
	run()
	if _, err := os.Stat(outside); err == nil {
		t.Error("the hook followed a link in the image")
	}
}

func TestHookTakesTheRootOnlyFromTheRuntime(t *testing.T) {
	root, other := t.TempDir(), t.TempDir()
	for _, state := range []string{
		fmt.Sprintf(`{"pid":0,"root":%q,"bundle":"/missing","annotations":{"root":%q}}`, root, other),
		fmt.Sprintf(`{"pid":0,"bundle":"/missing","annotations":{"root":%q}}`, other),
	} {
		cmd := exec.Command("sh", "-c", hookScript)
		cmd.Stdin = strings.NewReader(state)
		ok(t, cmd.Run())
	}
	_, err := os.Stat(root + "/.dockerenv")
	ok(t, err)
	if _, err := os.Stat(other + "/.dockerenv"); err == nil {
		t.Error("the hook wrote to the path in an annotation")
	}
}

func TestHookChoosesTheAddressInTheServersSubnet(t *testing.T) {
	const trie = `Main:
  +-- 0.0.0.0/0 3 0 5
     |-- 0.0.0.0
        /0 universe UNICAST
     +-- 10.89.0.0/23 2 0 2
        |-- 10.89.0.0
           /24 link UNICAST
        |-- 10.89.0.250
           /32 host LOCAL
        |-- 10.89.0.255
           /32 link BROADCAST
        |-- 10.89.1.2
           /32 host LOCAL
     |-- 127.0.0.0
        /8 host LOCAL
     |-- 192.168.7.9
        /32 host LOCAL
`
	_, functions, _ := strings.Cut(hookScript, "# field JSON NAME sets value.\n")
	functions, _, _ = strings.Cut(functions, "\nmark\n")
	for server, want := range map[string]string{"10.89.0.1": "10.89.0.250", "10.89.1.1": "10.89.1.2", "192.168.7.254": "192.168.7.9"} {
		cmd := exec.Command("sh", "-c", functions+`nearest "$0"; printf %s "$own"`, server)
		cmd.Stdin = strings.NewReader(trie)
		if got, err := cmd.Output(); err != nil || string(got) != want {
			t.Errorf("server %s: got %q, %v, want %s", server, got, err, want)
		}
	}
}

func TestShutdownAnnotationsCarryStopSignalAndTimeout(t *testing.T) {
	const kill, timeout = "org.systemd.property.KillSignal", "org.systemd.property.TimeoutStopUSec"
	for _, c := range []struct {
		spec        Spec
		imageSignal string
		want        map[string]string
	}{
		{Spec{}, "", nil},
		{Spec{}, "SIGQUIT", map[string]string{kill: "3"}},
		{Spec{StopSignal: "INT", StopTimeout: 2 * time.Hour}, "SIGQUIT", map[string]string{kill: "2", timeout: "uint64 7200000000"}},
		{Spec{StopSignal: "INT", Annotations: map[string]string{kill: "1"}}, "", map[string]string{kill: "1"}},
	} {
		if got := c.spec.shutdownAnnotations(c.spec.Annotations, c.imageSignal); !maps.Equal(got, c.want) {
			t.Errorf("got %v, want %v", got, c.want)
		}
	}
}

func TestHookAcceptsAnyJSONLayout(t *testing.T) {
	for _, layout := range []string{
		`{"pid":0,"root":"ROOT","annotations":{}}`,
		`{ "pid": 0, "root": "ROOT", "annotations": { } }`,
		"{\n\t\"pid\" : 0,\n\t\"root\" : \"ROOT\"\n}\n",
	} {
		for _, slash := range []string{"/", `\/`} {
			root := t.TempDir()
			state := strings.Replace(layout, "ROOT", strings.ReplaceAll(root, "/", slash), 1)
			cmd := exec.Command("sh", "-c", hookScript)
			cmd.Stdin = strings.NewReader(state)
			ok(t, cmd.Run())
			if _, err := os.Stat(root + "/.dockerenv"); err != nil {
				t.Errorf("state %s: got %v, want a marker", state, err)
			}
		}
	}
}

func TestContainerInheritsNoLoopbackNameOfTheNode(t *testing.T) {
	const file = `127.0.0.1 localhost pi1
::1 localhost ip6-localhost
127.0.1.1	pi1.lan pi1
192.168.1.5 NAS db box # printer
fe80::1%eth0 router
not an address
`
	s := Spec{Hostname: "box", ExtraHosts: []string{"db:10.0.0.2"}}
	want := []string{"ip6-localhost:::1", "nas:192.168.1.5"}
	if got := s.inheritedHosts(file); !slices.Equal(got, want) {
		t.Errorf("inherited hosts = %q, want %q", got, want)
	}
}

package podman

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
)

// This file replaces defaults of Podman with Docker's, for which most images are written. `make
// test-compose` compares them.

const (
	// DockerNameServer is the address at which Docker answers a container's DNS queries.
	DockerNameServer = "127.0.0.11"
	// nameServerAnnotation holds Spec.NameServer, and selects the containers that the hook runs for.
	nameServerAnnotation = "io.piccolo.name-server"
	// hookFile is in the only directory that Podman reads hooks from by default.
	hookFile = "/usr/share/containers/oci/hooks.d/piccolo.json"
	// systemSocket belongs to the Podman that reads this machine's hooks.
	systemSocket = "/run/podman/podman.sock"
	// sharedMemory is the default size of /dev/shm.
	sharedMemory = 64 << 20
)

// hookScript creates /.dockerenv, forwards DockerNameServer and edits the hosts file of Podman 4, which the API cannot.
//
//go:embed hook.sh
var hookScript string

// likeDocker must run after the other settings, because it fills only those that the spec leaves open.
func (s Spec) likeDocker(g *createRequest) error {
	g.Annotations = put(maps.Clone(g.Annotations), nameServerAnnotation, "")
	if s.NetworkMode == "" {
		g.Annotations[nameServerAnnotation] = s.NameServer
	}
	if s.NetworkMode == "" || s.NetworkMode == NetworkNone {
		defaults := map[string]string{"net.ipv4.ip_unprivileged_port_start": "0"}
		// The setting below is invalid in a user namespace.
		if groups, _ := os.ReadFile("/proc/self/gid_map"); bytes.Contains(groups, []byte("4294967295")) {
			defaults["net.ipv4.ping_group_range"] = "0 2147483647"
		}
		maps.Copy(defaults, g.Sysctl)
		g.Sysctl = defaults
	}
	if slices.ContainsFunc(s.Mounts, func(m Mount) bool { return m.Target == "/dev/shm" }) {
		return nil
	}
	if s.IPCHost { // Podman's own mount would be noexec, and read-only with the root
		g.Mounts = append(g.Mounts, specs.Mount{
			Type:        "bind",
			Source:      "/dev/shm",
			Destination: "/dev/shm",
			Options:     []string{"rbind"},
		})
		return nil
	}
	if s.ShmSize <= 0 {
		g.ShmSize = new(int64(sharedMemory))
	}
	if s.ReadOnly { // Podman's own mount would be read-only
		size := "size=" + strconv.FormatInt(*g.ShmSize, 10)
		g.Mounts = append(g.Mounts, specs.Mount{
			Type:        "tmpfs",
			Source:      "shm",
			Destination: "/dev/shm",
			Options:     []string{size, "mode=1777", "noexec", "notmpcopyup"},
		})
	}
	return nil
}

// podmanVariables returns the variables that only Podman would set, given the image's own.
func (s Spec) podmanVariables(image []string) []string {
	return slices.DeleteFunc([]string{"container", "TERM"}, func(name string) bool {
		setsName := func(v string) bool { return strings.HasPrefix(v, name+"=") }
		return name == "TERM" && s.TTY || slices.ContainsFunc(image, setsName)
	})
}

// hook returns the contents of hookFile; see oci-hooks(5).
func hook() []byte {
	text, _ := json.Marshal(map[string]any{ // cannot fail
		"version": "1.0.0",
		"hook": specs.Hook{
			Path:    "/bin/sh",
			Args:    []string{"sh", "-c", hookScript},
			Env:     []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
			Timeout: new(60), // Podman blocks other calls meanwhile
		},
		"when": map[string]any{
			"annotations": map[string]string{"^" + regexp.QuoteMeta(nameServerAnnotation) + "$": ".*"},
		},
		"stages": []string{"createRuntime"},
	})
	return text
}

// keepHook installs the hook if it is missing or differs. It only logs a failure, because most containers
// work without it.
func (e *Engine) keepHook(ctx context.Context) {
	if e.socket != systemSocket {
		return
	}
	e.hookMu.Lock()
	defer e.hookMu.Unlock()
	want := hook()
	if found, _ := os.ReadFile(hookFile); bytes.Equal(found, want) {
		return
	}
	// Podman starts no container while a hook is incomplete, so the file must survive a power cut. Base64 hides the
	// dollar signs from systemd.
	script := "umask 022; mkdir -p " + path.Dir(hookFile) + "; cd " + path.Dir(hookFile) + "; echo " +
		base64.StdEncoding.EncodeToString(want) +
		" | base64 -d >.piccolo; sync .piccolo; mv .piccolo " + hookFile
	if err := runOnHost(ctx, "sh", "-ec", script); err != nil && ctx.Err() == nil {
		e.log.Warn("cannot write "+hookFile+", so containers lack /.dockerenv and the name server at "+DockerNameServer,
			"error", err)
	}
}

package podman

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Podman's configuration may name another directory.
func TestNetworkDirsIncludeConfiguredDirectory(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	drop := filepath.Join(root, "etc/containers/containers.conf.d")
	ok(t, os.MkdirAll(drop, 0o755))
	text := "[network]\n# network_config_dir = \"/old\"\n  network_config_dir=\"/data/networks\"\n"
	ok(t, os.WriteFile(filepath.Join(drop, "10-net.conf"), []byte(text), 0o600))
	want := []string{"/etc/containers/networks", "/etc/cni/net.d", "/data/networks"}
	if got := NetworkDirs(root); !slices.Equal(got, want) {
		t.Errorf("they are %v, want %v", got, want)
	}
}

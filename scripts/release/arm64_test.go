//go:build lab && long

package release

import (
	"testing"

	"piccolo.io/piccolo/topology"
)

// TestReleaseOnARM64 is no part of every change: each architecture compiles all libraries once more.
func TestReleaseOnARM64(t *testing.T) {
	t.Setenv("PICCOLO_BIN", "/nonexistent")
	r := &releases{dir: t.TempDir(), made: map[string]string{}}
	r.testARM(t, armBoard{"arm64", []string{"qemu-aarch64-static"}, topology.Platform{OS: "linux", Arch: "arm64"}})
}

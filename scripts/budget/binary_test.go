//go:build lint

package budget

import (
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// TestBinaryStaysWithinBudget runs with lint, which has the build cache. The unit tests may run as a user without it.
func TestBinaryStaysWithinBudget(t *testing.T) {
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		t.Skip("the budgets are for linux/amd64")
	}
	dir := t.TempDir()
	binary := filepath.Join(dir, "piccolo")
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-trimpath", "-ldflags", "-s -w", "-o", binary, "../..")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the binary: %v: %s", err, out)
	}
	check := func(what string, got, limit int) {
		t.Logf("%s: %d of %d", what, got, limit)
		if got == 0 || got > limit {
			t.Errorf("%s: got %d, want 1 to %d: see scripts/budget/budget.go", what, got, limit)
		}
	}
	file, err := os.Stat(binary)
	if err != nil {
		t.Fatal(err)
	}
	check("bytes of the binary", int(file.Size()), BinaryBytes)
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	check("modules", len(info.Deps), BinaryModules)

	help := exec.CommandContext(t.Context(), binary, "--server", "unix://"+filepath.Join(dir, "none"), "--help")
	help.Env = []string{"GODEBUG=inittrace=1", "HOME=" + dir}
	trace, err := help.CombinedOutput()
	if err != nil {
		t.Fatalf("trace the binary's start: %v: %s", err, trace)
	}
	var bytes, allocations, own int
	for line := range strings.Lines(string(trace)) {
		var name string
		var at, took float64
		var b, a int
		if _, err := fmt.Sscanf(line, "init %s @%f ms, %f ms clock, %d bytes, %d allocs", &name, &at, &took, &b, &a); err != nil {
			continue
		}
		bytes, allocations = bytes+b, allocations+a
		if strings.HasPrefix(name, info.Main.Path) {
			own += b
		}
	}
	check("bytes allocated before main", bytes, InitBytes)
	check("allocations before main", allocations, InitAllocations)
	check("bytes allocated before main by this module", own, OwnInitBytes)
}

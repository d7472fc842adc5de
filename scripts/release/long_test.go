//go:build lab && long

package release

import (
	"debug/macho"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/topology"
)

// TestReleaseForOtherMachines is no part of every change: each target compiles all libraries once more.
func TestReleaseForOtherMachines(t *testing.T) {
	t.Setenv("PICCOLO_BIN", "/nonexistent")
	r := &releases{dir: t.TempDir(), made: map[string]string{}}
	for _, board := range []armBoard{
		// The first Raspberry Pi, and the Zero: what runs on an ARM1176 runs on every later 32-bit one.
		{"armv6", []string{"qemu-arm-static", "-cpu", "arm1176"}, topology.Platform{OS: "linux", Arch: "arm", Variant: "v6"}},
		{"arm64", []string{"qemu-aarch64-static"}, topology.Platform{OS: "linux", Arch: "arm64"}},
	} {
		t.Run(board.arch, func(t *testing.T) { r.testARM(t, board) })
	}
	t.Run("Mac", r.testMac)
}

// TestReleaseRareEvents covers the watchdog, newer data, a missing mount, Debian 13 and uninstalling.
func TestReleaseRareEvents(t *testing.T) {
	t.Setenv("PICCOLO_BIN", "/nonexistent")
	r := &releases{dir: t.TempDir(), made: map[string]string{}}
	tarball := r.tarball(t, runtime.GOARCH)
	c := installedCluster(t, tarball)
	c.Board(2).Containers(1)
	c.hung()
	c.newer()
	c.replaced()
	c.unmounted()
	c.trixie(tarball)
	c.uninstalled(tarball)
}

func (r *releases) testMac(t *testing.T) {
	dist, top := t.TempDir(), "piccolo-"+testVersion+"-darwin-arm64"
	r.makeRelease(projectRoot(t), dist, "ARCH="+runtime.GOARCH+",darwin-arm64").must(t)
	expect(t, "checksums", command{dir: dist, args: []string{"sha256sum", "-c", "SHA256SUMS"}}.must(t), top+".tar.gz: OK")
	command{dir: dist, args: []string{"tar", "-xzf", top + ".tar.gz"}}.must(t)
	expect(t, "tarball", command{dir: dist, args: []string{"env", "LC_ALL=C", "ls", "-m", top}}.must(t), "LICENSE, completions, docs, licenses, man, piccolo\n")
	program, err := macho.Open(filepath.Join(dist, top, "piccolo"))
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	if program.Cpu != macho.CpuArm64 || program.Type != macho.TypeExec {
		t.Errorf("the program is %+v", program.FileHeader)
	}
}

// copySource copies the source as it is, with what is not committed yet.
func copySource(t *testing.T, to string) {
	t.Helper()
	const script = `mkdir -p "$1" && cd "$0" && git ls-files -z --cached --others --exclude-standard --deduplicate |
		xargs -0 sh -c 'for f; do [ ! -e "$f" ] || printf "%s\0" "$f"; done' sh | tar -c --null -T - | tar -x -C "$1"`
	command{args: []string{"sh", "-c", script, projectRoot(t), to}}.must(t)
}

// Another directory, time zone, language and umask make no difference, and no tool is needed
// of which a Mac has another kind.
func TestReleaseIsReproducible(t *testing.T) {
	r := &releases{dir: t.TempDir(), made: map[string]string{}}
	first := filepath.Dir(r.tarball(t, runtime.GOARCH))
	copied, tools, dist := filepath.Join(t.TempDir(), "else where"), t.TempDir(), t.TempDir()
	copySource(t, copied)
	for _, name := range []string{"go", "git", "make", "nice", "env"} {
		path, err := exec.LookPath(name)
		if err == nil {
			err = os.Symlink(path, filepath.Join(tools, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	gitDir := strings.TrimSpace(command{args: []string{"git", "rev-parse", "--absolute-git-dir"}}.must(t))
	reproduce := func(what string, variables []string, lacks ...string) {
		again := r.makeRelease(copied, dist, append(variables, "ARCH="+runtime.GOARCH)...)
		again.env = append(again.env, "PATH="+tools, "GIT_DIR="+gitDir, "TZ=Asia/Tokyo", "LC_ALL=C.UTF-8", "GOAMD64=v2")
		again.args = append([]string{"sh", "-c", `umask 077; exec "$@"`, "sh"}, again.args...)
		again.must(t)
		want, have := files(t, first), files(t, dist)
		for _, name := range lacks {
			delete(want, name)
		}
		if names := slices.Sorted(maps.Keys(have)); !slices.Equal(names, slices.Sorted(maps.Keys(want))) {
			t.Errorf("%s there are %q", what, names)
		}
		for name := range want {
			if mode := len("-rw-r--r-- "); have[name] == "" || have[name][mode:] != want[name][mode:] {
				t.Errorf("%s %s differs", what, name)
			}
		}
	}
	write(t, filepath.Join(dist, "piccolo-v0-linux-arm64.tar.gz"), "of an earlier release", 0o644)
	reproduce("with the same key", nil)
	reproduce("with only the public keys", []string{"SIGNING_KEY=", "PUBLIC_KEYS=" + filepath.Join(first, "KEYS")}, "RELEASE.json.minisig", "SHA256SUMS.minisig")
}

// TestGoInstall serves the source as a module from a directory, and its libraries from the module cache.
func TestGoInstall(t *testing.T) {
	const module = "piccolo.io/piccolo"
	dir := t.TempDir()
	source, proxy := filepath.Join(dir, "source"), filepath.Join(dir, "proxy", module, "@v")
	copySource(t, source)
	cache := strings.TrimSpace(command{args: []string{"go", "env", "GOMODCACHE"}}.must(t))
	described := strings.Fields(command{args: []string{"../version"}}.must(t))[0]
	released, _, _ := strings.Cut(described, "+")
	for version, says := range map[string]string{
		"v" + released:                         "piccolo " + released + " linux/",
		"v0.9.1-0.20260131120000-0123456789ab": "commit 0123456789ab, built 2026-01-31T12:00:00Z",
	} {
		write(t, filepath.Join(proxy, "list"), version+"\n", 0o644)
		write(t, filepath.Join(proxy, version+".info"), `{"Version":"`+version+`"}`, 0o644)
		const archive = `cp go.mod "$0/$2.mod" && git init -q && git add -A && git archive --prefix="$1@$2/" -o "$0/$2.zip" "$(git write-tree)"`
		command{dir: source, args: []string{"sh", "-c", archive, proxy, module, version}}.must(t)
		command{dir: dir, env: []string{
			"GOPROXY=file://" + dir + "/proxy,file://" + cache + "/cache/download", "GOSUMDB=off", "GOPRIVATE=", "GONOPROXY=none",
			"GOMODCACHE=" + dir + "/modules", "GOBIN=" + dir, "GOFLAGS=-modcacherw -trimpath", "CGO_ENABLED=0",
		}, args: []string{"nice", "-n", "5", "go", "install", module + "@" + version}}.must(t)
		expect(t, "version", command{args: []string{filepath.Join(dir, "piccolo"), "version", "-o", "wide"}}.must(t), says)
	}
}

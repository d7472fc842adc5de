//go:build lab

package release

import (
	"archive/tar"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/release"
)

const testVersion = "v0.0.1-test"

// releases are the tarballs of one test, each made when it is first needed: a
// build for another architecture takes a minute or more.
type releases struct {
	dir  string
	made map[string]string
}

// makeRelease is `make release` in the source below root, with a key that only the test has.
func (r *releases) makeRelease(root, dist string, variables ...string) command {
	return command{
		dir: root, env: []string{"MAKEFLAGS=", "PUBLIC_KEYS=", "SIGNING_KEY=" + filepath.Join(r.dir, "key")},
		// It compiles for minutes, beside other tests that wait for seconds.
		args: append([]string{"nice", "-n", "5", "make", "release", "VERSION=" + testVersion, "DIST=" + dist}, variables...),
	}
}

// tarball returns the path of the tarball for arch.
func (r *releases) tarball(t *testing.T, arch string) string {
	t.Helper()
	if r.made[arch] == "" {
		dist := filepath.Join(r.dir, arch)
		r.makeRelease(projectRoot(t), dist, "ARCH="+arch).must(t)
		r.made[arch] = filepath.Join(dist, "piccolo-"+testVersion+"-linux-"+arch+".tar.gz")
	}
	return r.made[arch]
}

// program returns the content of the piccolo in the tarball for arch.
func (r *releases) program(t *testing.T, arch string) string {
	t.Helper()
	for _, e := range entries(t, r.tarball(t, arch)) {
		if strings.HasSuffix(e.name, "/piccolo") {
			return string(e.text)
		}
	}
	t.Fatalf("no piccolo in the %s tarball", arch)
	return ""
}

// TestRelease makes real tarballs, looks into them, and installs them on
// boards.
func TestRelease(t *testing.T) {
	// Boards get their piccolo from the tarball, and from nowhere else.
	t.Setenv("PICCOLO_BIN", "/nonexistent")
	r := &releases{dir: t.TempDir(), made: map[string]string{}}
	t.Run("Tarball", r.testTarball)
	t.Run("Signed", r.testSigned)
	t.Run("Systemd", r.testSystemd)
}

type entry struct {
	name string
	mode int64
	text []byte
}

// entries reads a tarball and checks what must be the same for all entries.
func entries(t *testing.T, path string) []entry {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	unzipped, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	var out []entry
	for in := tar.NewReader(unzipped); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out
		}
		if err != nil {
			t.Fatal(err)
		}
		if h.Uid != 0 || h.Gid != 0 || h.Uname != "" || h.Gname != "" {
			t.Errorf("%s belongs to %d:%d (%s:%s)", h.Name, h.Uid, h.Gid, h.Uname, h.Gname)
		}
		text, err := io.ReadAll(in)
		if err != nil {
			t.Fatal(err)
		}
		if h.Typeflag == tar.TypeReg {
			out = append(out, entry{h.Name, h.Mode, text})
		}
	}
}

func (r *releases) testTarball(t *testing.T) {
	arch := runtime.GOARCH
	name := "piccolo-" + testVersion + "-linux-" + arch
	have, sums := map[string]entry{}, ""
	for _, e := range entries(t, r.tarball(t, arch)) {
		inside, ok := strings.CutPrefix(e.name, name+"/")
		if !ok {
			t.Errorf("%s is not below %s", e.name, name)
		}
		have[inside] = e
		if inside != "SHA256SUMS" {
			sums += fmt.Sprintf("%x  %s\n", sha256.Sum256(e.text), inside)
		}
	}
	if !sameLines(sums, string(have["SHA256SUMS"].text)) {
		t.Errorf("SHA256SUMS in the tarball is %s, want %s", have["SHA256SUMS"].text, sums)
	}
	for _, file := range []string{
		"piccolo", "install.sh", "piccolo.service", "podman.service.conf", "networkmanager.conf", "piccolo.yaml", "docs/install.md", "docs/compose.md", "docs/recovery.md", "docs/dev/offline.md", "LICENSE", "RELEASE",
		"docs/examples/README.md", "docs/examples/time/compose.yaml", "docs/examples/time/Containerfile",
		"completions/piccolo.bash", "completions/_piccolo", "completions/piccolo.fish", "licenses/modules.txt",
		"licenses/console/preact/LICENSE", "licenses/console/xterm/LICENSE", "man/piccolo.1",
	} {
		e := have[file]
		want := int64(0o644)
		if file == "piccolo" || file == "install.sh" {
			want = 0o755
		}
		if len(e.text) == 0 || e.mode != want {
			t.Errorf("%s: %d bytes, mode %o, want %o", file, len(e.text), e.mode, want)
		}
	}
	program := write(t, filepath.Join(t.TempDir(), "piccolo"), string(have["piccolo"].text), 0o755)
	expect(t, "version", command{args: []string{program, "version"}}.must(t), "piccolo "+testVersion+" linux/"+arch)
	r.licences(t, program, have)
	checkManPage(t, string(have["man/piccolo.1"].text))

	dist := filepath.Dir(r.tarball(t, arch))
	expect(t, "SHA256SUMS beside the tarball", command{dir: dist, args: []string{"sha256sum", "-c", "SHA256SUMS"}}.must(t), name+".tar.gz: OK")
}

// checkManPage checks that the page has a section for each command in the generated table of docs/commands.md.
func checkManPage(t *testing.T, page string) {
	t.Helper()
	reference, err := os.ReadFile("../../docs/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(reference), "-update -->")
	table, _, _ = strings.Cut(table, "<!-- End")
	rows := regexp.MustCompile("(?m)^\\| `([a-z-]+(?: [a-z][a-z-]*)*)[ `]").FindAllStringSubmatch(table, -1)
	if len(rows) < 100 {
		t.Fatalf("got %d commands from docs/commands.md, want at least 100", len(rows))
	}
	page = strings.ReplaceAll(page, `\-`, "-")
	for _, row := range rows {
		if got := strings.Count(page, ".SS piccolo "+row[1]+"\n"); got != 1 {
			t.Errorf("the man page has %d sections for %q, want 1", got, row[1])
		}
	}
}

// licences checks that every module that the program says it contains has its
// licence in the tarball.
func (r *releases) licences(t *testing.T, program string, have map[string]entry) {
	t.Helper()
	count := 0
	for line := range strings.Lines(command{args: []string{"go", "version", "-m", program}}.must(t)) {
		fields := strings.Fields(line)
		if len(fields) < 3 || fields[0] != "dep" {
			continue
		}
		count++
		expect(t, "list of modules", string(have["licenses/modules.txt"].text), "\n"+fields[1]+" "+fields[2]+"\n")
		found := false
		for name, e := range have {
			base := strings.ToUpper(filepath.Base(name))
			found = found || strings.HasPrefix(name, "licenses/"+fields[1]+"/") && len(e.text) > 100 &&
				(strings.HasPrefix(base, "LICEN") || strings.HasPrefix(base, "COPYING"))
		}
		if !found {
			t.Errorf("no licence of %s", fields[1])
		}
	}
	if count < 20 {
		t.Errorf("the program names %d modules, which cannot be all", count)
	}
	if len(have["licenses/go/LICENSE"].text) == 0 {
		t.Error("no licence of Go")
	}
}

func sameLines(a, b string) bool {
	lines := func(s string) []string { return slices.Sorted(strings.SplitSeq(s, "\n")) }
	return slices.Equal(lines(a), lines(b))
}

// testSigned: minisign itself accepts the signatures, and the program trusts their key and the spare.
func (r *releases) testSigned(t *testing.T) {
	set, err := release.Open(r.tarball(t, runtime.GOARCH))
	if err != nil {
		t.Fatal(err)
	}
	keys := strings.Fields(command{dir: set.Dir, args: []string{"cat", "KEYS"}}.must(t))
	if len(keys) != 2 {
		t.Fatalf("the keys are %q", keys)
	}
	if _, err := release.Verify(set.Raw, set.Signature, keys); err != nil {
		t.Error(err)
	}
	if _, err := set.Check(runtime.GOARCH); err != nil {
		t.Error(err)
	}
	for _, file := range []string{release.ManifestFile, "SHA256SUMS"} {
		expect(t, file, command{dir: set.Dir, args: []string{"minisign", "-VHm", file, "-P", keys[0]}}.must(t), "piccolo "+testVersion)
	}
	said := command{args: []string{filepath.Join(set.Dir, "piccolo"), "version", "-o", "wide"}}.must(t)
	expect(t, "version", said, "trusts releases signed by "+release.KeyID(keys[0])+", "+release.KeyID(keys[1]))
}

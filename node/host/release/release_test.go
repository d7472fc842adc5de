package release_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/releasetest"
)

func refused(t *testing.T, what string, err error, says string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), says) {
		t.Errorf("%s: %v, want an error with %q", what, err, says)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestVerifyAcceptsOnlyTrustedSignatures(t *testing.T) {
	key, other := releasetest.NewKey(t), releasetest.NewKey(t)
	s := releasetest.Write(t, t.TempDir(), releasetest.Options{Version: "v1.2.3", Key: key})
	both := []string{"no key", other.Public, key.Public}
	for name, test := range map[string]struct {
		manifest, signature []byte
		keys                []string
		is                  error
		says                string
	}{
		"trusted":           {s.Raw, s.Signature, both, nil, ""},
		"signature in CRLF": {s.Raw, bytes.ReplaceAll(s.Signature, []byte("\n"), []byte("\r\n")), both, nil, ""},
		"another key":       {s.Raw, s.Signature, []string{other.Public}, release.ErrUntrusted, release.KeyID(key.Public)},
		"no keys":           {s.Raw, s.Signature, nil, release.ErrUntrusted, release.KeyID(key.Public)},
		"changed":           {bytes.Replace(s.Raw, []byte("v1.2.3"), []byte("v1.2.4"), 1), s.Signature, both, release.ErrSignature, "was changed"},
		"no signature":      {s.Raw, nil, both, release.ErrSignature, "is missing"},
		"signature cut off": {s.Raw, s.Signature[:60], both, release.ErrSignature, "is damaged"},
	} {
		m, err := release.Verify(test.manifest, test.signature, test.keys)
		if !errors.Is(err, test.is) || (m.Version == "v1.2.3") != (test.is == nil) {
			t.Errorf("%s: %+v, %v; want %v", name, m, err, test.is)
		} else if test.is != nil {
			refused(t, name, err, test.says)
		}
	}
}

func TestParseRejectsInvalidManifests(t *testing.T) {
	raw := string(releasetest.Write(t, t.TempDir(), releasetest.Options{Version: "v1", Arches: []string{"arm64"}}).Raw)
	for _, test := range []struct{ old, with, says string }{
		{`"version"`, `"of_a_later_release": 1, "version"`, ""},
		{`"arm64":`, `"riscv64":`, ""},
		{`{`, `[`, "is not a valid release manifest"},
		{`"v1"`, `"v1; reboot"`, "invalid version"},
		{`"time"`, `"when"`, "missing time"},
		{`"oldest_format": `, `"oldest_format": 99`, "oldest format 99"},
		{`"store": "`, `"store": "v`, "invalid store version"},
		{`"tarballs"`, `"none"`, "no tarball"},
		{`"arm64":`, `"\u001b":`, "invalid architecture"},
		{`"piccolo-`, `"../piccolo-`, "invalid file name"},
		{`sha256:`, `sha256:0`, "invalid digest"},
		{`"size": `, `"size": -`, "no size"},
	} {
		_, err := release.Parse([]byte(strings.Replace(raw, test.old, test.with, 1)))
		if test.says != "" {
			refused(t, test.with, err, test.says)
		} else if err != nil {
			t.Errorf("with %s: %v, want no error", test.with, err)
		}
	}
}

func TestParseKeyAcceptsExactlyOneMinisignKey(t *testing.T) {
	key := releasetest.NewKey(t).Public
	for _, text := range []string{key, " " + key + "\t\n", "untrusted comment: mine\n" + key + "\n", "\ufeffuntrusted comment: mine\r\n" + key + "\r\n\r\n"} {
		if line, err := release.ParseKey(text); line != key || len(release.KeyID(text)) != 16 {
			t.Errorf("ParseKey(%q) = %q, %v, want %q with a 16-character ID", text, line, err, key)
		}
	}
	for _, text := range []string{"", key[1:], key + "\n" + key, "untrusted comment: " + key, "ssh-ed25519 AAAA"} {
		_, err := release.ParseKey(text)
		refused(t, text, err, "invalid minisign public key")
	}
}

func TestOpenFindsReleaseByDirectoryOrFile(t *testing.T) {
	dir := t.TempDir()
	_, err := release.Open(dir)
	_, gone := release.Open(filepath.Join(dir, "none"))
	if !errors.Is(err, fs.ErrNotExist) || !errors.Is(gone, fs.ErrNotExist) {
		t.Errorf("where no release is: %v, and %v", err, gone)
	}
	tarball := releasetest.Write(t, dir, releasetest.Options{}).Manifest.Tarballs[release.OwnArch()].File
	for _, name := range []string{".", release.ManifestFile, tarball} {
		if s, err := release.Open(filepath.Join(dir, name)); err != nil || s.Dir != dir || len(s.Signature) == 0 {
			t.Errorf("Open(%q) = %+v, %v, want a signed set in %s", name, s, err, dir)
		}
	}
	releasetest.Write(t, dir, releasetest.Options{Version: "v2"})
	_, err = release.Open(filepath.Join(dir, tarball))
	refused(t, "the tarball of another release", err, "is not part of release v2")
}

func TestCheckRejectsMissingOrDamagedTarball(t *testing.T) {
	s := releasetest.Write(t, t.TempDir(), releasetest.Options{Arches: []string{"arm64"}})
	path, err := s.Check("arm64")
	must(t, err)
	_, err = s.Check("armv7")
	refused(t, "another processor", err, "no tarball for armv7, only for arm64: run `make release ARCH=arm64,armv7")
	good, err := os.ReadFile(path)
	must(t, err)
	for says, content := range map[string][]byte{"is truncated": good[:100], "is modified": make([]byte, len(good)), "or corrupt": append(good, 0)} {
		must(t, os.WriteFile(path, content, 0o644))
		_, err = s.Check("arm64")
		refused(t, says, err, says)
	}
	must(t, os.Remove(path))
	_, err = s.Check("arm64")
	refused(t, "removed", err, "is missing")
}

func TestArchDependsOnMachineAndWordSize(t *testing.T) {
	for _, test := range []struct {
		machine string
		bits    int
		want    string
	}{
		{"x86_64", 64, "amd64"}, {"x86_64", 32, ""}, {"aarch64\n", 64, "arm64"}, {"aarch64", 0, "arm64"}, {"aarch64", 32, "armv7"},
		{"armv8l", 32, "armv7"}, {"armv7l", 32, "armv7"}, {"armv6l", 32, "armv6"}, {"mips", 32, ""},
	} {
		if arch, err := release.Arch(test.machine, test.bits); arch != test.want || (err != nil) != (test.want == "") {
			t.Errorf("Arch for %+v = %q, %v, want %q (an error if empty)", test, arch, err, test.want)
		}
	}
}

func TestReleaseForTestsInstalls(t *testing.T) {
	s, root := releasetest.Write(t, t.TempDir(), releasetest.Options{Version: "v7"}), t.TempDir()
	tarball, err := s.Check(release.OwnArch())
	must(t, err)
	if out, err := exec.Command("sh", filepath.Join(s.Dir, "install.sh"), "--destdir", root, tarball).CombinedOutput(); err != nil {
		t.Fatalf("install.sh failed: %v: %s", err, out)
	}
	if out, err := exec.Command(filepath.Join(root, "usr/local/bin/piccolo")).Output(); string(out) != "piccolo v7\n" {
		t.Errorf("the installed program says %q, %v", out, err)
	}
}

func TestCheckMastersAcceptsOnlySupportedFormats(t *testing.T) {
	m := release.Manifest{Version: "v2", Format: 2, OldestFormat: 1}
	for format, suits := range []bool{false, true, true, false} {
		if err := m.CheckMasters("v", format); (err == nil) != suits {
			t.Errorf("masters of format %d: %v", format, err)
		}
	}
}

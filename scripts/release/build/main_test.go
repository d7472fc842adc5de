package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type environment map[string]string

func (e environment) get(name string) string { return e[name] }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func refused(t *testing.T, err error, says string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), says) {
		t.Errorf("%v, want an error with %q", err, says)
	}
}

func TestRefusalsChangeNothing(t *testing.T) {
	t.Chdir("../../..")
	for _, test := range []struct{ flag, name, value, says string }{
		{flag: "-version=v1/../x", says: "invalid version"},
		{flag: "-time=", says: "outside a git checkout"},
		{name: "ARCH", value: "arm64,sparc", says: `ARCH names "sparc"`},
		{name: "ARCH", value: "darwin-arm64", says: "no processor of a board"},
		{name: "SIGNING_KEY", value: "docs/release.key", says: "would be in the repository"},
		{name: "SIGNING_KEY", value: "~/not mounted/release.key", says: "directory of the signing key is not there"},
		{name: "PUBLIC_KEYS", value: "~/none", says: "read the public keys"},
		{name: "PUBLIC_KEYS", value: "go.mod", says: "go.mod, line 1: invalid minisign public key"},
	} {
		home := t.TempDir()
		env := environment{"HOME": home, "DIST": "~/dist", test.name: test.value}
		refused(t, run([]string{"-version=v1", "-time=2026-01-01T00:00:00Z", test.flag}, env.get, io.Discard), test.says)
		if made, _ := os.ReadDir(home); len(made) != 0 {
			t.Errorf("%+v has made %v", test, made)
		}
	}
}

func TestParseTargetsExpandsAndDeduplicates(t *testing.T) {
	for list, want := range map[string]string{
		"":                         "[linux-amd64 linux-arm64 linux-armv7 linux-armv6 darwin-arm64 darwin-amd64]",
		"arm64":                    "[linux-arm64]",
		"armv7, arm64 linux-armv7": "[linux-armv7 linux-arm64]",
		"amd64,darwin-amd64":       "[linux-amd64 darwin-amd64]",
	} {
		if targets, err := parseTargets(list); fmt.Sprint(targets) != want {
			t.Errorf("%q: %v, %v; want %s", list, targets, err, want)
		}
	}
}

func TestTargetOverridesTheEnvironment(t *testing.T) {
	t.Setenv("GOARM", "5")
	t.Setenv("GOARM64", "v9.0")
	for target, want := range map[target]string{
		{"linux", "armv6"}: "linux arm 6", {"linux", "armv7"}: "linux arm 7", {"linux", "arm64"}: "linux arm64 v8.0", {"darwin", "amd64"}: "darwin amd64 v1",
	} {
		out, err := output(target.env(), "go", "env", "GOOS", "GOARCH", "GO"+strings.ToUpper(strings.Fields(want)[1]))
		if have := strings.Join(strings.Fields(string(out)), " "); have != want {
			t.Errorf("%s: %q, %v; want %q", target, have, err, want)
		}
	}
}

// TestSpareKeyReplacesLostSigningKey is the life of a signing key: made, used, lost, and followed by its spare.
func TestSpareKeyReplacesLostSigningKey(t *testing.T) {
	env, log := environment{"HOME": t.TempDir()}, &strings.Builder{}
	path := filepath.Join(env["HOME"], ".config/piccolo/release.key")
	first, err := chooseKeys(env.get, log)
	must(t, err)
	if len(first.public) != 2 || first.public[0] != publicLine(first.private) || !strings.Contains(log.String(), "Move the spare") {
		t.Fatalf("the first use gives %v, and says: %s", first.public, log)
	}
	for _, name := range []string{path, path + spareSuffix} {
		if info, err := os.Stat(name); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}

	spare := filepath.Join(t.TempDir(), "spare")
	text, err := os.ReadFile(path + spareSuffix)
	must(t, err)
	must(t, os.WriteFile(spare, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n")), 0o600))
	must(t, os.Remove(path+spareSuffix))
	log.Reset()
	for _, env := range []environment{env, {"PUBLIC_KEYS": path + publicSuffix}} {
		again, err := chooseKeys(env.get, log)
		if err != nil || !slices.Equal(again.public, first.public) || (again.private == nil) != (env["PUBLIC_KEYS"] != "") || log.Len() != 0 {
			t.Errorf("%v: %v, %v, and it says: %s", env, again.public, err, log)
		}
	}

	must(t, os.Remove(path))
	_, err = chooseKeys(env.get, log)
	refused(t, err, "is gone, and boards would not trust a new one")
	next, err := chooseKeys(environment{"SIGNING_KEY": spare}.get, log)
	must(t, err)
	if publicLine(next.private) != first.public[1] || len(next.public) != 2 || slices.Contains(next.public, first.public[0]) {
		t.Errorf("with the spare of %v the keys are %v", first.public, next.public)
	}

	must(t, os.Rename(spare+spareSuffix, path))
	_, err = chooseKeys(env.get, log)
	refused(t, err, "is not among those")
	must(t, os.WriteFile(path, []byte(first.public[0]), 0o600))
	_, err = chooseKeys(env.get, log)
	refused(t, err, "not a private key")
}

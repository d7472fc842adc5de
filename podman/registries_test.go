package podman

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

// TestPullFollowsRegistriesConf: an image comes from where Podman's registries.conf says, and only a place that is
// called insecure is trusted without a certificate.
func TestPullFollowsRegistriesConf(t *testing.T) {
	dir := t.TempDir()
	const conf = `
[[registry]]
prefix = "a.example"
location = "b.example"
insecure = true
[[registry]]
prefix = "a.example/team"
location = "a.example/team"
[[registry]]
prefix = "*.cloud.example"
insecure = true
[[registry]]
location = "docker.io"
[[registry.mirror]]
location = "mirror.lan:5000"
insecure = true
[[registry]]
location = "bad.example"
blocked = true
`
	ok(t, os.WriteFile(filepath.Join(dir, "registries.conf"), []byte(conf), 0o600))
	for name, want := range map[string]string{
		"a.example/app:1":           "[{b.example/app:1 true}]",
		"a.example/team/app:1":      "[{a.example/team/app:1 false}]",
		"a.example.org/app:1":       "[{a.example.org/app:1 false}]",
		"b.example/app:1":           "[{b.example/app:1 false}]",
		"x.cloud.example/app:1":     "[{x.cloud.example/app:1 true}]",
		"docker.io/library/redis:7": "[{mirror.lan:5000/library/redis:7 true} {docker.io/library/redis:7 false}]",
	} {
		if got, err := Sources(dir, name); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s comes from %v, %v; want %s", name, got, err, want)
		}
	}
	if _, err := Sources(dir, "bad.example/app:1"); !errors.Is(err, ErrBlocked) {
		t.Errorf("a blocked one: %v, want ErrBlocked", err)
	}
	if got, err := Sources(t.TempDir(), "ghcr.io/x/y:1"); err != nil || len(got) != 1 || got[0].Insecure {
		t.Errorf("without the file: %v, %v", got, err)
	}
}

// Podman 4 and 5 also read the first format of the file.
func TestRegistriesConfInItsFirstFormat(t *testing.T) {
	dir := t.TempDir()
	const conf = `
[registries.insecure]
registries = ["nas.lan:5000"]
[registries.block]
registries = ["bad.example"]
`
	ok(t, os.WriteFile(filepath.Join(dir, "registries.conf"), []byte(conf), 0o600))
	for name, insecure := range map[string]bool{"nas.lan:5000/app:1": true, "nas.lan:50001/app:1": false} {
		if got, err := Sources(dir, name); err != nil || len(got) != 1 || got[0] != (Source{name, insecure}) {
			t.Errorf("%s comes from %v, %v; want insecure=%v", name, got, err, insecure)
		}
	}
	if _, err := Sources(dir, "bad.example/app:1"); !errors.Is(err, ErrBlocked) {
		t.Errorf("a blocked one: %v, want ErrBlocked", err)
	}
}

// TestPodmanLoginsAreKept: what 'podman login' has kept is not lost when piccolo adds a login.
func TestPodmanLoginsAreKept(t *testing.T) {
	root := t.TempDir()
	for name, text := range map[string]string{
		"run/containers/0/auth.json": `{"auths": {"a.example": {"auth": "ZXZlOmh1bnRlcjI="}}}`,
		"root/.docker/config.json":   `{"auths": {"a.example": {"auth": "b2xkOm9sZA=="}, "b.example/team": {"auth": "Ym9iOmE6Yg=="}, "c.example": {}}, "credsStore": "x"}`,
	} {
		path := filepath.Join(root, name)
		ok(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600)))
	}
	want := map[string]Login{"a.example": {"eve", "hunter2"}, "b.example/team": {"bob", "a:b"}}
	if got := ownLogins(root); !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

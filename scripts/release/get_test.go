package release

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// publishScript writes release $0 into the current directory. Each binary prints the name of its tarball.
const publishScript = `
	for platform in linux-amd64 linux-arm64 darwin-arm64; do
		top=piccolo-$0-$platform
		mkdir -p $top/man $top/docs
		printf '#!/bin/sh\necho %s\n' $top >$top/piccolo
		chmod +x $top/piccolo
		touch $top/man/piccolo.1
		tar -czf $top.tar.gz $top
		rm -r $top
	done
	touch RELEASE.json KEYS install.sh
	sha256sum * >SHA256SUMS
	touch SHA256SUMS.minisig RELEASE.json.minisig
`

// publish serves a release after running the shell commands in damage on it, and returns its URL. Like an object
// store, the server does not find a file whose plus sign is not encoded.
func publish(t *testing.T, version, damage string) string {
	t.Helper()
	dir := t.TempDir()
	command{dir: dir, args: []string{"sh", "-ec", publishScript + damage, version}}.must(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.RequestURI, "+") {
			http.NotFound(w, r)
			return
		}
		http.FileServer(http.Dir(dir)).ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// get returns the command that runs get.sh on a machine with the given output of `uname -sm`.
func get(t *testing.T, home, machine, url string) command {
	t.Helper()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	return command{
		env:  append(onMachine(t, machine), "HOME="+home, "no_proxy=127.0.0.1"),
		args: []string{"sh", "-c", `sh -s "$0" <get.sh`, url},
	}
}

func TestGetReplacesTheClientAndTheBoardsTarballs(t *testing.T) {
	for machine, platform := range map[string]string{"Linux x86_64": "linux-amd64", "Darwin arm64": "darwin-arm64"} {
		t.Run(platform, func(t *testing.T) {
			home := filepath.Join(t.TempDir(), "my home")
			for _, version := range []string{"1.0.0", "1.0.0+0123abcd"} {
				get(t, home, machine, publish(t, version, "")+"/").must(t)
				client := command{args: []string{home + "/.local/bin/piccolo"}}.must(t)
				expect(t, "the client", client, version+"-"+platform)
				tarballs, _ := filepath.Glob(home + "/.local/share/piccolo/*/*-linux-*")
				if len(tarballs) != 2 {
					t.Errorf("got tarballs %q, want the two of %s", tarballs, version)
				}
				if _, err := os.Stat(home + "/.local/share/man/man1/piccolo.1"); err != nil {
					t.Errorf("the man page is not installed: %v", err)
				}
			}
		})
	}
}

func TestFailedGetKeepsTheInstalledRelease(t *testing.T) {
	const pc = "Linux x86_64"
	home := t.TempDir()
	get(t, home, pc, publish(t, "1", "")).must(t)
	before := files(t, home)
	for name, test := range map[string]struct{ machine, damage, want string }{
		"damaged tarball": {machine: pc, damage: "echo >>piccolo-2-linux-arm64.tar.gz", want: "does not match"},
		"missing tarball": {machine: pc, damage: "rm *-linux-arm64.tar.gz", want: "could not download"},
		"unsigned":        {machine: pc, damage: "rm *.minisig", want: "could not download"},
		"web page":        {machine: pc, damage: "echo '<html>' >SHA256SUMS", want: "is not a Piccolo release"},
		"missing client":  {machine: "Darwin x86_64", want: "has no client for darwin-amd64"},
		"other system":    {machine: "FreeBSD amd64", want: "there is no client for FreeBSD"},
	} {
		t.Run(name, func(t *testing.T) {
			r := get(t, home, test.machine, publish(t, "2", test.damage)).run(t)
			if r.code != 1 {
				t.Errorf("exit code = %d, want 1", r.code)
			}
			expect(t, "the error", r.stderr, test.want)
			if after := files(t, home); !maps.Equal(after, before) {
				t.Errorf("got files %q, want %q", after, before)
			}
		})
	}
}

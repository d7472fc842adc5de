//go:build lab && long

package install

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/scripts/lab"
)

const downloadAddress = "10.77.0.1:8088"

// TestDownloadedRelease uses the output of `make release` from a static web server.
func TestDownloadedRelease(t *testing.T) {
	dist := t.TempDir()
	build := exec.CommandContext(t.Context(), "make", "-C", "../..", "release",
		"ARCH="+runtime.GOARCH, "DIST="+dist, "SIGNING_KEY="+t.TempDir()+"/key", "PUBLIC_KEYS=")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("make release: %v\n%s", err, out)
	}
	set, err := release.Open(dist)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(dist + "/piccolo"); err != nil { // it is not published
		t.Fatal(err)
	}

	t.Run("InstallsThreeBoards", func(t *testing.T) {
		l := newLaptop(t, "trixie", "trixie", "trixie")
		l.downloadClient(set)
		l.withoutGo("piccolo install --masters 3" + l.allLogins())
		l.awaitRelease(set)
		l.contains(l.withoutGo("piccolo status"), set.Manifest.Version)
	})
	t.Run("UpgradesTheLastRelease", func(t *testing.T) {
		l := newLaptop(t, "trixie", "trixie")
		l.startReleasedCluster()
		// The older binary reads the manifest both as the client and as the master.
		master := l.Board(1)
		l.check(os.CopyFS(fmt.Sprintf("/proc/%d/root/root/dist", master.InitPID()), os.DirFS(dist)))
		master.Exec("piccolo", "upgrade", "trust", "/root/dist/KEYS")
		t.Log(master.Exec("piccolo", "upgrade", "/root/dist", "--watch", "3s"))
		l.awaitRelease(set)
	})
}

// downloadClient serves the release, and installs its client with the command from the manual.
func (l *laptop) downloadClient(set *release.Set) {
	listener, err := lab.ListenIn(l.SwitchNamespace(), downloadAddress)
	l.check(err)
	server := &http.Server{Handler: http.FileServer(http.Dir(set.Dir))}
	go func() { _ = server.Serve(listener) }()
	defer server.Close()

	l.check(os.RemoveAll(l.path("dist"))) // the release that newLaptop wrote
	ssh, err := exec.LookPath("ssh")
	l.check(err)
	l.write("tools/ssh", fmt.Sprintf("#!/bin/sh\nexec %s -F %s \"$@\"\n", ssh, l.path("ssh_config")))
	l.check(os.Chmod(l.path("tools/ssh"), 0o700))
	for tool := range strings.FieldsSeq("sh curl tar gzip sed grep sha256sum uname mkdir mktemp rm mv ln") {
		path, err := exec.LookPath(tool)
		l.check(err)
		l.check(os.Symlink(path, l.path("tools/"+tool)))
	}
	url := "http://" + downloadAddress
	l.contains(l.withoutGo("curl -fsSL "+url+"/get.sh | sh -s "+url), "installed piccolo "+set.Manifest.Version+" ")
}

// withoutGo runs a command line with only the client and the tools of downloadClient, and returns its output.
func (l *laptop) withoutGo(line string) string {
	l.t.Helper()
	path := l.path(".local/bin") + ":" + l.path("tools")
	o := l.Switch().Do("setsid", "--wait", "env", "-i", "-C", l.home, "HOME="+l.home, "PATH="+path, "sh", "-c", line)
	l.t.Logf("$ %s\n%s%s", line, o.Err, o.Out)
	if o.Code != 0 {
		l.t.Fatalf("exit code = %d, want 0", o.Code)
	}
	return o.Out
}

// allLogins returns the SSH address of each board, after a space.
func (l *laptop) allLogins() (arguments string) {
	for _, b := range l.Boards() {
		arguments += " " + login(b)
	}
	return arguments
}

// startReleasedCluster runs the last release on all boards, with the first as the master.
func (l *laptop) startReleasedCluster() {
	path, err := exec.Command("../lab/build", "piccolo", "c40c538f").Output()
	l.check(err)
	program, err := os.ReadFile(strings.TrimSpace(string(path)))
	l.check(err)
	master := l.Board(1)
	for _, b := range l.Boards() {
		b.WriteFile("/usr/local/bin/piccolo", string(program))
		b.Exec("chmod", "755", "/usr/local/bin/piccolo")
		b.Containers(0)
		if b == master {
			b.Exec("piccolo", "init")
		} else {
			b.Exec(strings.Fields(master.Exec("piccolo", "token", "create"))[:5]...)
		}
	}
}

// awaitRelease waits until every board is ready with the release, and checks its man page.
func (l *laptop) awaitRelease(set *release.Set) {
	version := set.Manifest.Version
	want := len(l.Boards())
	l.Eventually(time.Minute, "all nodes are ready with "+version, func() error {
		table := l.Board(1).Do("piccolo", "node", "ls").Out
		if strings.Count(table, version) != want || strings.Count(table, " Ready") != want {
			return fmt.Errorf("got:\n%s", table)
		}
		return nil
	})
	for _, b := range l.Boards() {
		l.contains(b.Exec("head", "-n", "1", "/usr/local/share/man/man1/piccolo.1"), version)
	}
}

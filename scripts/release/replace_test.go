package release

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/releasetest"
)

// unpacked is the tree of a release for this machine.
func unpacked(t *testing.T, o releasetest.Options) string {
	t.Helper()
	set := releasetest.Write(t, t.TempDir(), o)
	file := set.Manifest.Tarballs[release.OwnArch()].File
	command{dir: set.Dir, args: []string{"tar", "-xzf", file}}.must(t)
	return filepath.Join(set.Dir, strings.TrimSuffix(file, ".tar.gz"))
}

// withTools is an environment in which these scripts stand in for the programs of their names.
func withTools(t *testing.T, scripts map[string]string) []string {
	t.Helper()
	dir := t.TempDir()
	for name, script := range scripts {
		program, err := exec.LookPath(name)
		if err != nil {
			t.Fatal(err)
		}
		write(t, filepath.Join(dir, name), "#!/bin/sh\nreal="+program+"\n"+script+"\n", 0o755)
	}
	return []string{"PATH=" + dir + ":" + os.Getenv("PATH")}
}

func installer(tree, root string, env []string, args ...string) command {
	return command{env: env, args: append([]string{"sh", filepath.Join(tree, "install.sh"), "--destdir", root}, args...)}
}

const fullCard = `echo Filesystem; echo /dev/card 1000 1000 0 100% /`

func TestInstallChangesAllOrNothing(t *testing.T) {
	root := t.TempDir()
	installer(unpacked(t, releasetest.Options{Version: "v1"}), root, nil).must(t)
	before := files(t, root)
	next := unpacked(t, releasetest.Options{Version: "v2", Time: time.Date(2025, 2, 1, 0, 0, 0, 0, time.UTC)})
	for _, test := range []struct {
		tools map[string]string
		args  []string
		says  string
	}{
		{map[string]string{"df": fullCard}, nil, "not enough space for " + root + "/usr/local/bin/piccolo: it needs N MB and 0 MB are free"},
		{map[string]string{"df": fullCard}, []string{next + ".tar.gz"}, "not enough space for " + os.TempDir()},
		{map[string]string{"sync": `case $1 in */RELEASE.new) echo Input/output error >&2; exit 1; esac`}, nil, "RELEASE, and nothing was changed: Input/output error"},
	} {
		r := installer(next, root, withTools(t, test.tools), test.args...).run(t)
		// The size depends on the manual and on the file system.
		refusal := regexp.MustCompile(`needs [1-9] MB`).ReplaceAllString(r.stderr, "needs N MB")
		expect(t, "refusal", refusal, test.says)
		if r.code != 1 || !maps.Equal(files(t, root), before) {
			t.Errorf("exit code %d, and the files are changed: %t, after: %s", r.code, !maps.Equal(files(t, root), before), r.stderr)
		}
	}
}

func TestInstallSyncsBeforeItRenames(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	env := withTools(t, map[string]string{"sync": `echo "$1" >>` + log, "mv": `grep -qxF "$2" ` + log + ` && exec $real "$@"`})
	installer(unpacked(t, releasetest.Options{}), t.TempDir(), env).must(t)
}

// After a failed upgrade and a power cut the older tree's installer works: on a card that
// is nearly full, with a clock before both releases, and without the program that failed.
func TestInstallRollsBack(t *testing.T) {
	root, ran := t.TempDir(), filepath.Join(t.TempDir(), "ran")
	old := unpacked(t, releasetest.Options{Version: "v1", Time: time.Now().Add(time.Hour)})
	installer(unpacked(t, releasetest.Options{Version: "v2", Time: time.Now().Add(2 * time.Hour), Files: map[string][]byte{
		"piccolo": []byte("#!/bin/sh\ntouch " + ran + "\n"), "piccolo-newer.service": []byte("[Service]\n"),
	}}), root, nil).must(t)
	write(t, filepath.Join(root, "usr/local/share/piccolo/LICENSE.new"), "torn", 0o644)
	expect(t, "going back", installer(old, root, withTools(t, map[string]string{"df": fullCard})).must(t), "previous version: v2")
	now := files(t, root)
	expect(t, "program", now["usr/local/bin/piccolo"], "piccolo v1")
	expect(t, "licence", now["usr/local/share/piccolo/LICENSE"], "Apache")
	if _, err := os.Stat(ran); err == nil {
		t.Error("the installer has run the program that it replaces")
	}

	// The unit that only the newer release had is removed too. The user's own unit stays.
	const theirs = "etc/systemd/system/piccolo-backup.service"
	write(t, filepath.Join(root, theirs), "[Service]\n", 0o644)
	installer(old, root, nil, "--uninstall").must(t)
	if left := files(t, root); len(left) != 1 || left[theirs] == "" {
		t.Errorf("after the removal there are %v", left)
	}
}

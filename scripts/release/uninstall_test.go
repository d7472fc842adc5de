package release

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/unit"
)

// Uninstalling does not notify the cluster, so the script shows the user how to remove the node.
func TestUninstallSuggestsNodeRm(t *testing.T) {
	const (
		sub    = "the cluster still lists this node: if the board will not return, run piccolo node rm board7 on a master"
		master = "any other masters still list this node: if the board will not return, run piccolo node rm board7 on one of them"
	)
	for _, test := range []struct {
		name, text string
		args       []string
		hint       string
	}{
		{"sub", "{\n  \"version\": 1,\n  \"id\": \"n-1\",\n  \"name\": \"board7\",\n  \"role\": \"sub\"\n}\n", nil, sub},
		{"sub, purged", "{\n  \"name\": \"board7\",\n  \"role\": \"sub\"\n}\n", []string{"--purge"}, sub},
		{"master", "{\n  \"name\": \"board7\",\n  \"role\": \"master\"\n}\n", nil, master},
		{"member of nothing", "", nil, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir, root := tree(t, "amd64"), t.TempDir()
			script := []string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}
			env := onMachine(t, "x86_64")
			command{env: env, args: script}.must(t)
			if test.text != "" {
				write(t, filepath.Join(root, "var/lib/piccolo/node.json"), test.text, 0o600)
			}
			said := command{env: env, args: append(append(script, "--uninstall"), test.args...)}.must(t)
			if strings.Contains(said, "piccolo node rm") != (test.hint != "") || !strings.Contains(said, test.hint) {
				t.Errorf("output = %q, want the hint %q", said, test.hint)
			}
		})
	}
}

// TestUninstallAfterLeave: `piccolo leave` has deleted the identity, so none is said to be kept.
func TestUninstallAfterLeave(t *testing.T) {
	dir, root := tree(t, "amd64"), t.TempDir()
	script, env := []string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}, onMachine(t, "x86_64")
	command{env: env, args: script}.must(t)
	write(t, filepath.Join(root, "var/lib/piccolo/lock"), "", 0o600)
	said := command{env: env, args: append(script, "--uninstall")}.must(t)
	if left := files(t, root); strings.Contains(said, "identity") || len(left) != 0 {
		t.Errorf("there are %v after: %s", left, said)
	}
}

// TestNodeWithItsOwnDirectoriesComesBack: what systemd must know of them outlives the
// program, as the node's data do, until it is purged.
func TestNodeWithItsOwnDirectoriesComesBack(t *testing.T) {
	dir, root := tree(t, "amd64"), t.TempDir()
	options := unit.Options{DataDir: "/srv/p1", Config: "/srv/p1.yaml"}
	dropIn := write(t, filepath.Join(root, "etc/systemd/system/piccolo.service.d/machine.conf"), options.DropIn(), 0o644)
	for _, args := range [][]string{{}, {"--uninstall"}, {}} {
		command{env: onMachine(t, "x86_64"), args: append([]string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}, args...)}.must(t)
		if text, err := os.ReadFile(dropIn); err != nil || string(text) != options.DropIn() {
			t.Errorf("after install.sh %q: the drop-in is %q, %v", args, text, err)
		}
	}
	command{env: onMachine(t, "x86_64"), args: []string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root, "--uninstall", "--purge"}}.must(t)
	if left := files(t, root); len(left) != 0 {
		t.Errorf("after the purge there are %v", left)
	}
}

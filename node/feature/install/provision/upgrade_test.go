package provision

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/topology"
)

// fakeSSH reads a script as interpreter does. It answers `node ls` with $NODES, and anything else with an empty object.
const fakeSSH = `#!/bin/sh
read -r marker
read -r script
printf '\n%s\n' "$marker"
case $script in
*"'node' 'ls'"*) echo "$NODES" ;;
*) echo '{}' ;;
esac
`

func TestUpgradeOverSSHRefusesNodeOlderThanVersion1(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(fakeSSH), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	for name, c := range map[string]struct {
		format    int
		installed string
		refusal   string
	}{
		"too old":                       {topology.OldestFormat - 1, "v1", "attic is older than version 1.0"},
		"version 1.0":                   {topology.OldestFormat, "v1", ""},
		"record of the previous binary": {topology.OldestFormat - 1, "v2", ""},
	} {
		t.Setenv("NODES", fmt.Sprintf(`[{"id": "n-1", "name": "attic", "version": "v1", "format": %d}]`, c.format))
		found := &facts{member: &membership{ID: "n-1"}, program: program{Version: c.installed}}
		board := &target{candidate: &candidate{facts: found}, shell: &shell{connection: &connection{}}}
		_, err := new(run).awaitMasters(t.Context(), []*target{board})
		wantError(t, name, err, c.refusal)
	}
}

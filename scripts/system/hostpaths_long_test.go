//go:build lab && long

package system

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// hostPathsApp mounts paths of its project, whose directory the argument spells.
const hostPathsApp = `
services:
  web:
    image: localhost/web:1
    volumes:
      - %[1]s/data:/data
      - %[1]s/conf/app.ini:/app.ini
      - %[1]s/map.bin:/map.bin:ro
    deploy: {update_config: {monitor: 1ms}}
`

// TestHostPathsAreConverted starts with the host paths that release 1.0 has made of a project on a node.
func TestHostPathsAreConverted(t *testing.T) {
	t.Parallel()
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), t: t}}
	f.enrol(1)
	c, one := f.cluster, f.Board(1)
	// The image has no shell, so the test reaches the container's files through its process.
	const root = `root() { echo "/proc/$(podman inspect -f '{{.State.Pid}}' "$(podman ps -q)")/root"; }; `
	run := func(want expectation, script string) {
		t.Helper()
		c.expect(one, want, "sh", "-ec", "mkdir -p /srv/home; cd /srv/home; "+root+script)
	}
	const project = "stat -c '%i %n' * conf/*; cat data/note conf/app.ini"
	run(ok(), "mkdir data conf; echo one | tee data/note conf/app.ini; head -c 400000 /dev/urandom >map.bin")
	one.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(hostPathsApp, "/srv/home"))
	run(ok(), "piccolo deploy; echo row >$(root)/data/rows")

	one.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(hostPathsApp, "."))
	run(ok("up to date", "do not deliver its edits"), "piccolo deploy 2>&1")
	run(ok(), "("+project+") >/root/before; piccolo deploy --convert-paths; ("+project+") | cmp - /root/before")
	run(ok("^row\none\none\n?$"), "cd $(root); cat data/rows data/note app.ini")
	run(ok(), "cmp $(root)/map.bin map.bin")
	run(ok(`/srv/piccolo-apps/home/data`, `\./map.bin .*read-only`), "piccolo volume ls home")
	run(fails(4, "mounts the host path"), "piccolo app rollback home")

	run(ok(), "echo two | tee data/note conf/app.ini; piccolo deploy")
	run(ok("^row\ntwo\ntwo\n?$"), "cd $(root); cat data/rows data/note app.ini")

	// The conflict of a rollback leaves the container alone.
	run(ok(), "echo own >$(root)/data/note; podman ps -q >/root/containers")
	run(fails(4, "nothing was rolled back.*data/note"), "piccolo app rollback home")
	run(ok(), "podman ps -q | cmp - /root/containers")
}

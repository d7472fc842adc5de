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
    x-piccolo: {backup: usb}
`

// containerRoot defines a shell function. The image has no shell, so a test reaches the container's files through its
// process.
const containerRoot = `root() { echo "/proc/$(podman inspect -f '{{.State.Pid}}' "$(podman ps -q)")/root"; }; `

// TestHostPathsAreConverted starts with the host paths that release 1.0 has made of a project on a node.
func TestHostPathsAreConverted(t *testing.T) {
	t.Parallel()
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), t: t}}
	f.enrol(1)
	c, one := f.cluster, f.Board(1)
	run := func(want expectation, script string) {
		t.Helper()
		c.expect(one, want, "sh", "-ec", "mkdir -p /srv/home; cd /srv/home; "+containerRoot+script)
	}
	const project = "stat -c '%i %n' * conf/*; cat data/note conf/app.ini"
	run(ok(), "mkdir data conf; echo one | tee data/note conf/app.ini; head -c 400000 /dev/urandom >map.bin")
	run(ok(), "mkdir /srv/usb; piccolo backup target add usb /srv/usb --node board1")
	one.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(hostPathsApp, "/srv/home"))
	run(ok(), "piccolo deploy; echo row >$(root)/data/rows")

	one.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(hostPathsApp, "."))
	run(ok("up to date", "do not deliver its edits"), "piccolo deploy 2>&1")
	run(ok(), "("+project+") >/root/before; podman ps -q >/root/containers; tar c -C conf -f /root/other.tar .")
	refused := fails(2, "/srv/home/data on node board1 belongs to the project in /srv/home", "deploy --convert-paths")
	run(ok(), "piccolo backup now")
	run(refused, "piccolo volume import home/data /root/other.tar")
	run(refused, "piccolo volume restore home/data --yes")
	run(ok(), "podman ps -q | cmp - /root/containers; piccolo deploy --convert-paths; ("+project+") | cmp - /root/before")
	run(ok("^row\none\none\n?$"), "cd $(root); cat data/rows data/note app.ini")
	run(ok(), "cmp $(root)/map.bin map.bin")
	run(ok(`/srv/piccolo-apps/home/data`, `\./map.bin .*read-only`), "piccolo volume ls home")
	run(fails(4, "mounts the host path"), "piccolo app rollback home")

	// The backup from before the conversion can now be restored.
	run(ok(), "echo later >$(root)/data/rows; piccolo volume restore home/data --yes; grep -x row $(root)/data/rows")

	run(ok(), "echo two | tee data/note conf/app.ini; piccolo deploy")
	run(ok("^row\ntwo\ntwo\n?$"), "cd $(root); cat data/rows data/note app.ini")

	// The conflict of a rollback leaves the container alone.
	run(ok(), "echo own >$(root)/data/note; podman ps -q >/root/containers")
	run(fails(4, "nothing was rolled back.*data/note"), "piccolo app rollback home")
	run(ok(), "podman ps -q | cmp - /root/containers")
}

// TestHostPathInAProjectStaysInItsPlace has the same project on two nodes.
func TestHostPathInAProjectStaysInItsPlace(t *testing.T) {
	t.Parallel()
	const app = `services: {web: {image: localhost/web:1, volumes: ["/srv/home/data:/data"], x-piccolo: {%s}}}`
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie", DataMB: 4096}), t: t}}
	f.enrol(1)
	c, one := f.cluster, f.Board(1)
	run := func(want expectation, script string) {
		t.Helper()
		c.expect(one, want, "sh", "-ec", "cd /srv/home; "+containerRoot+script)
	}
	for _, b := range f.Boards() {
		b.Exec("sh", "-ec", "mkdir -p /srv/home/data; echo one >/srv/home/data/note")
		b.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(app, ""))
	}
	const remember = "podman ps -q >/root/containers; "
	const unchanged = "podman ps -q | cmp - /root/containers; test \"$(echo *)\" = 'compose.yaml data'"
	run(ok(), "piccolo deploy; "+remember)
	run(fails(2, "on node board2 belongs to the project in /srv/home"), "piccolo volume move home/data board2")
	run(ok(), unchanged)

	one.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(app, "copies: 1"))
	run(ok(), "piccolo deploy; echo row >$(root)/data/rows; "+remember)
	one.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(app, ""))
	run(ok("on node board1 belongs to the project in /srv/home"), "! piccolo deploy")
	run(ok(), unchanged)
	run(ok(), "mv data mine; piccolo deploy; grep -x row data/rows")
}

// TestHostPathsOfAChildAreConverted follows the steps in the hint of `deploy --clusters --convert-paths`.
func TestHostPathsOfAChildAreConverted(t *testing.T) {
	t.Parallel()
	const app = `services: {web: {image: localhost/web:1, volumes: ["%s/data:/data"], deploy: {update_config: {monitor: 1ms}}}}`
	c := &children{cluster: start(t, lab.Up(t, 2, lab.Options{}), 1)}
	c.hq, c.farm = c.Board(1), c.Board(2)
	c.adopt(c.farm, "farm", "piccolo")
	c.farm.Load()
	run := func(b *lab.Board, want expectation, script string) {
		t.Helper()
		c.expect(b, want, "sh", "-ec", "mkdir -p /srv/home/data; cd /srv/home; "+containerRoot+script)
	}
	for _, b := range c.Boards() {
		run(b, ok(), "echo one >data/note")
		b.WriteFile("/srv/home/compose.yaml", fmt.Sprintf(app, "."))
	}
	c.expectWith(c.hq, fmt.Sprintf(app, "/srv/home"), ok(), "piccolo", "deploy", "-p", "home", "--clusters", "all", "-f", "-")
	c.shows(c.hq, "cluster app ls", "farm +newest +Running")
	run(c.farm, ok(), "echo row >$(root)/data/rows")

	run(c.hq, ok("for the steps that convert it"), "mkdir /srv/other; cp -r ../home /srv/other; cd /srv/other/home; piccolo deploy --clusters all")
	c.shows(c.hq, "cluster app ls", "farm +newest +Running")
	run(c.farm, ok(), "grep -x row $(root)/data/rows")

	run(c.hq, fails(2, "each child converts its files"), "piccolo deploy --clusters all --convert-paths")
	run(c.farm, ok(), "piccolo deploy --convert-paths; echo later >>$(root)/data/rows")
	run(c.hq, ok(), "piccolo cluster app rm home; piccolo deploy --clusters all")
	c.shows(c.hq, "cluster app ls", "its own app")
	run(c.farm, ok(), "piccolo app rm home --yes")
	c.shows(c.hq, "cluster app ls", "farm +newest +Running")

	run(c.hq, ok(), "echo two >data/note; piccolo deploy --clusters all")
	c.shows(c.hq, "cluster app ls", "farm +newest +Running")
	run(c.farm, ok("^row\nlater\ntwo\n?$"), "cd $(root)/data; cat rows note")
	run(c.farm, ok("^row\none\n?$"), "cat data/rows data/note")
}

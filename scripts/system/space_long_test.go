//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// spaceApp has two disks and a plain volume. Its parameters are the name and the disks' size in MiB.
const spaceApp = `name: %s
services:
  a: {image: "localhost/web:1", volumes: ["a:/data"]}
  b: {image: "localhost/web:1", volumes: ["b:/data"]}
  c: {image: "localhost/web:1", volumes: ["c:/data"]}
volumes:
  a: {x-piccolo: {copies: 1, size: %[2]dMiB}}
  b: {x-piccolo: {copies: 1, size: %[2]dMiB}}
  c: {}
`

func TestSpaceOfProtectedVolumes(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{Base: "trixie"})
	m := &mirrored{cluster: &cluster{Lab: l, t: t}, master: l.Board(1)}
	for _, b := range l.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
		_, err := l.Script.Run(t.Context(), nil, "load", b.Name)
		m.must(err)
	}
	m.master.Exec("piccolo", "init")
	l.Board(2).Exec(strings.Fields(m.master.Exec("piccolo", "token", "create"))[:5]...)
	m.states(ready, isReady, l.Boards()...)
	t.Cleanup(m.explain)
	deploy := func(name string, size int) string {
		m.master.Exec("sh", "-c", `printf %s "$0" >/root/compose.yaml`, fmt.Sprintf(spaceApp, name, size))
		return "deploy -f /root/compose.yaml"
	}
	m.piccolo(m.master, fails(4, "not enough disk space"), deploy("shop", 400))
	m.piccolo(m.master, ok(), deploy("shop", 150))
	m.piccolo(m.master, fails(4, "for protected volumes and their history"), deploy("blog", 150))
	m.piccolo(m.master, ok(), deploy("blog", 80)+" --dry-run") // fits only if the images are not counted twice

	m.piccolo(m.master, ok(), "volume snapshot shop/a now")
	m.piccolo(m.master, ok(), "volume restore shop/a --snapshot now --as db-c")
	m.shows(m.master, "volume ls", "piccolo-shop-db-c")
	m.piccolo(m.master, fails(4, "piccolo volume rm piccolo-shop-db-c"), deploy("shop-db", 64))

	for _, b := range l.Boards() {
		b.FillDisk()
	}
	m.piccolo(m.master, fails(5, "disk is full"), "node label board1 note=refused")
	m.piccolo(m.master, ok(), "app rm shop --yes")
	for _, volume := range []string{"piccolo-shop-db-c", "piccolo-shop-c", "shop/a", "shop/b"} {
		m.Eventually(databaseTime, volume+" is removed", func() error {
			_, err := m.master.TryExec(t.Context(), "piccolo", "volume", "rm", volume, "--yes")
			return err
		})
	}
	m.deleted()
	m.states(databaseTime, isReady, l.Boards()...)
	m.piccolo(m.master, ok(), "node label board1 note=accepted")
}

// TestWriterRecoversFromAFullCard has no copy to fail over to, so the volume must return on the same node.
func TestWriterRecoversFromAFullCard(t *testing.T) {
	m := startMirrored(t, 3, 1, "{x-piccolo: {copies: 1, size: 256MiB}}")
	writer, mirror := m.roles()
	m.check("start", false)
	mirror.PowerCut()
	m.reaches("unprotected")

	// Whether ext4 needs a block for a write to an allocated image depends on the kernel and on chance. It always needs
	// one for a hole, so the image gets holes where the volume has a file of zeros.
	const writeZeros = `cd /run/piccolo-volumes/*; dd if=/dev/zero of=zeros bs=1M count=32 conv=notrunc,fsync status=none`
	const punchHoles = `filefrag -e -b4096 zeros | awk -F '[:. ]+' '/^ *[0-9]+:/ { print $5, $7 }' |
while read -r first count; do fallocate --punch-hole -o $((first * 4096)) -l $((count * 4096)) ` + dataDir + `/disks/*/image; done`
	writer.Exec("sh", "-ec", writeZeros+"\n"+punchHoles)

	m.Eventually(databaseTime, "a write fails", func() error {
		writer.FillDisk() // again, because the node deletes old history to make room
		if _, err := writer.TryExec(t.Context(), "sh", "-ec", writeZeros); err == nil {
			return errors.New("it succeeded")
		}
		return nil
	})
	m.shows(m.master, "volume show shop/data", "no space left on device: free up space on this node")
	m.shows(m.master, "volume show shop/data", "fix the problem on "+writer.Name+", or ")

	writer.FreeDisk()
	m.commitsOn(writer)
	m.check("full card of the writer", false)
	mirror.Start()
	m.roles()
	writer.PowerCut()
	m.commitsOn(mirror)
	m.check("failover to the copy that has caught up", false)
}

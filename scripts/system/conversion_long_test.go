//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestVolumeWithManySmallFiles checks that no lack of space leaves a service down.
func TestVolumeWithManySmallFiles(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{Base: "trixie"})
	m := &mirrored{cluster: &cluster{Lab: l, t: t}, master: l.Board(1)}
	first, second := l.Board(1), l.Board(2)
	for _, b := range l.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
		b.Exec("mount", "--make-rshared", "/") // so that the daemon sees later mounts
		_, err := l.Script.Run(t.Context(), nil, "load", b.Name)
		m.must(err)
	}
	deploy := func(protection string) string {
		const file = `{name: shop, services: {web: {image: "localhost/web:1", volumes: ["data:/data"]}}, volumes: {data: {%s}}}`
		first.Exec("sh", "-c", `printf %s "$0" >/root/compose.yaml`, fmt.Sprintf(file, protection))
		return "deploy -f /root/compose.yaml"
	}
	container := func() string { return first.Exec("podman", "ps", "--format", "{{.Pid}}") }
	wantFiles := func() {
		t.Helper()
		root := "/proc/" + strings.TrimSpace(container()) + "/root"
		if got := len(strings.Fields(first.Exec("ls", root+"/data/many"))); got != 10000 {
			t.Fatalf("the service has %d files, want 10000", got)
		}
	}
	first.Exec("piccolo", "init")
	t.Cleanup(m.explain)
	m.piccolo(first, ok(), deploy(""))
	second.Exec(strings.Fields(first.Exec("piccolo", "token", "create"))[:5]...)
	m.states(ready, isReady, l.Boards()...)
	const storage = "/var/lib/containers/storage"
	const data = storage + "/volumes/piccolo-shop-data/_data"
	first.Exec("sh", "-ec", `mkdir $0/many; for i in $(seq 10000); do echo $i >$0/many/$i; done`, data)

	before := container()
	second.Exec("sh", "-ec", `mkdir -p $0; mount -t tmpfs -o size=1g,nr_inodes=5000 few $0`, storage+"/volumes")
	m.piccolo(first, fails(4, "not enough inodes on node board2"), "volume move shop/data board2")
	second.Exec("umount", storage+"/volumes")
	m.piccolo(first, fails(2, "in 1000. files, which does not fit"), deploy("x-piccolo: {copies: 1, size: 128M}"))
	if after := container(); after != before {
		t.Fatalf("after a refusal, the service's process is %q, want %q", after, before)
	}

	const fits = "x-piccolo: {copies: 1, size: 256M}"
	first.Exec("ln", "-s", "/bin/false", "/usr/local/bin/cp")
	m.piccolo(first, fails(4, "cannot protect volume shop/data: .*cp failed"), deploy(fits))
	wantFiles()
	m.deleted()
	first.Exec("rm", "/usr/local/bin/cp")

	first.Exec("sh", "-c", `fallocate -l $(($(df --output=avail -B1 $0 | tail -1) - 1000000000)) $0/large`, data)
	m.Eventually(databaseTime, "the alert names the volume", func() error {
		if out := first.Exec("piccolo", "alert", "ls", "-o", "json"); !strings.Contains(out, "largest volume is shop/data") {
			return fmt.Errorf("the alerts are %s", out)
		}
		return nil
	})
	first.Exec("rm", data+"/large")

	m.piccolo(first, ok(), deploy(fits))
	m.reaches(needsPerson) // the writer is the only master
	wantFiles()
}

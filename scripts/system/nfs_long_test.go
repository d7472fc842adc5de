//go:build lab && long

package system

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

const onNFS = `name: shared
services:
  web:
    image: localhost/web:1
    volumes: ["files:/files"]
    deploy: {placement: {constraints: [node.role==worker]}}
volumes:
  files:
    driver_opts: {type: nfs, o: "addr=%s,vers=4.1", device: ":/files"}
    x-piccolo: {%s}
`

const ganeshaConfig = `NFS_CORE_PARAM { Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false; }
NFSV4 { Graceless = true; Only_Numeric_Owners = true; }
EXPORT { Export_Id = 1; Path = /var/lib/piccolo/files; Pseudo = /files; Access_Type = RW; Squash = None; SecType = sys; FSAL { Name = VFS; } }
`

// TestNFSFailover moves a service with its files on a real NFS server between two subs. They are arm64 boards, whose
// kernel has the NFS client.
func TestNFSFailover(t *testing.T) {
	if _, err := exec.LookPath("ganesha.nfsd"); err != nil {
		t.Fatalf("%v: run scripts/deps nfs", err)
	}
	if os.Getenv("PICCOLO_BIN") == "" {
		if out, err := exec.CommandContext(t.Context(), "make", "-C", "../..", "bin/piccolo-arm64").CombinedOutput(); err != nil {
			t.Fatalf("build piccolo for arm64: %v\n%s", err, out)
		}
	}
	c := start(t, lab.Up(t, 2, lab.Options{}), 1)
	server := c.Board(2)
	server.WriteFile("/root/ganesha.conf", ganeshaConfig)
	server.Exec("mkdir", "-p", "/var/lib/piccolo/files", "/run/ganesha", "/var/lib/nfs/ganesha")
	server.Spawn("ganesha.nfsd", "-F", "-f", "/root/ganesha.conf", "-L", "STDOUT")
	c.prints(server, ":2049", "ss -ltn")
	join, err := c.joinLine()
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		b := c.Add(lab.Options{Base: "arm64"})
		b.Load()
		b.Clock(0)
		b.Exec(append(join, "--link", "wan")...)
	}
	first, second := c.Board(3), c.Board(4)
	c.states(emulated, isReady, first, second)

	const ready = `"good": 1`
	c.deploy(fmt.Sprintf(onNFS, server.Address(), "floating: false"), ok(), "--detach")
	c.prints(c.Board(1), ready, "piccolo app ls -o json")
	if len(c.running(first)) == 0 {
		first, second = second, first
	}
	const file = `/proc/$(podman inspect -f '{{.State.Pid}}' $(podman ps -q))/root/files/note`
	c.prints(first, "", "echo kept >"+file+" && sync "+file)
	c.prints(server, "kept", "cat /var/lib/piccolo/files/note")

	before := c.running(first, second)
	c.deploy(fmt.Sprintf(onNFS, server.Address(), ""), ok("the service is exclusive"), "--detach")
	c.prints(first, `"exclusive":true`, "cat /var/lib/piccolo/cache/plan*")
	c.same(before, c.running(first, second))

	first.PowerCut()
	c.prints(second, "kept", "cat "+file)
}

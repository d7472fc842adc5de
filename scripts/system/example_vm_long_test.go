//go:build lab && long

package system

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/scripts/lab"
)

// interruptSave asks the VM's script to save the memory, and freezes QEMU as soon as it has begun to write.
const interruptSave = `
qemu=$(pgrep -f ^qemu-system-aarch64)
kill -TERM $(ps -o ppid= -p $qemu)
timeout 120 sh -c "until [ -s /proc/$qemu/root/data/memory.new ]; do sleep 0.01; done; kill -STOP $qemu"
sync /proc/$qemu/root/data/memory.new
`

// guestVM is the VM example's demo guest, as its clients have seen it.
type guestVM struct {
	*workstation
	m      *mirrored
	bootID string
	count  int
}

// TestExampleVM runs the guest under software emulation: its container has no /dev/kvm.
func TestExampleVM(t *testing.T) {
	e := shipped(t, "vm")
	m := startWithSystemd(t, lab.Up(t, 3, lab.Options{Base: "trixie", DataMB: 4096}))
	g := &guestVM{workstation: e.login(m.cluster, m.master), m: m}
	g.followSlow("mkdir data && dd if=/dev/zero of=data/disk.img bs=1048576 count=16\npiccolo deploy")
	g.booted()
	g.follow("curl http://10.77.0.11:8080/ http://10.77.0.11:8080/cgi-bin/count")
	g.count++

	if writer, _ := g.roles(); writer.Name == "board3" {
		g.run(ok(), "piccolo volume move vm/data board2")
		g.resumed()
	}
	g.follow("piccolo volume move vm/data board3")
	g.resumed()

	t.Log("power cut")
	writer, _ := g.roles()
	if writer.Name != "board3" {
		t.Fatalf("the guest is on %s after the move", writer.Name)
	}
	writer.Sync()
	g.increments()
	writer.PowerCut()
	g.booted()
	writer.Start()

	t.Log("power cut during the save")
	writer, _ = g.roles()
	writer.Sync()
	writer.Exec("sh", "-ec", interruptSave)
	writer.PowerCut()
	g.booted()
	writer.Start()

	t.Log("drain")
	writer, _ = g.roles()
	g.run(ok(), "piccolo node maintenance --wait "+writer.Name)
	g.resumed()
	if now := g.m.where("vm", "guest"); len(now) == 1 && now[0] == writer.Name {
		t.Errorf("the guest is still on %s", writer.Name)
	}
	g.run(ok(), "piccolo node resume "+writer.Name)

	t.Log("changed arguments")
	g.run(ok(), "MEMORY=136M piccolo deploy")
	g.booted()
	g.await("piccolo logs vm 2>&1", "discarding the saved memory")

	t.Log("full volume, then no disk image")
	g.run(ok(), `piccolo exec vm/guest -- sh -ec 'fallocate -l $(($(df --output=avail /data | tail -1) - 4096))K /data/filler'`)
	g.run(ok(), "piccolo app stop vm")
	g.await("piccolo logs vm 2>&1", "guest: shutting down")
	g.await("piccolo logs vm 2>&1", "cannot save the guest's memory")
	g.run(ok(), "piccolo app run vm/guest -- rm /data/filler /data/disk.img; piccolo app start vm --detach")
	hint := g.await("piccolo logs vm 2>&1 | sed -n 's/.*copy one in with: //p' | tail -1", "^piccolo")
	g.await(hint, "") // refused at the moments when the failing service restarts
	g.count = 0
	g.booted()
}

// roles waits until the volume is protected, and returns its writer and its copy.
func (g *guestVM) roles() (writer, mirror *lab.Board) {
	g.c.t.Helper()
	var detail struct{ Disk disk.DiskInfo }
	out := g.await("piccolo volume show vm/data -o json", `"state": "protected"`)
	runtest.OK(g.c.t, json.Unmarshal([]byte(out), &detail))
	return g.m.named(detail.Disk.Writer), g.m.named(detail.Disk.Copies[0].Node)
}

// serves waits until the guest answers, checks its disk, and reports whether its boot ID has changed.
func (g *guestVM) serves() (rebooted bool) {
	g.c.t.Helper()
	before := g.bootID
	g.bootID = g.await("curl -fsS --max-time 10 http://"+lab.FirstAddress+":8080/", `^[0-9a-f-]{36}\n`)
	g.increments()
	return g.bootID != before
}

// increments checks that the counter continues from the last acknowledged write.
func (g *guestVM) increments() {
	g.c.t.Helper()
	out := g.run(ok(), fmt.Sprintf("curl -fsS --max-time 120 http://%s:8080/cgi-bin/count", lab.FirstAddress))
	if g.count++; strings.TrimSpace(out) != strconv.Itoa(g.count) {
		g.c.t.Fatalf("the counter is %q, want %d", out, g.count)
	}
}

func (g *guestVM) booted() {
	g.c.t.Helper()
	if !g.serves() {
		g.c.t.Fatal("the guest has resumed, but should have booted")
	}
}

func (g *guestVM) resumed() {
	g.c.t.Helper()
	if g.serves() {
		g.c.t.Fatal("the guest has lost its memory")
	}
}

//go:build lab && long

package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// smallDisk takes the app's name, its placement constraints, the number of copies and the size.
const smallDisk = `
name: %s
services:
  web:
    image: localhost/web:1
    healthcheck: {disable: true}
    volumes: [data:/data]
    deploy: {placement: {constraints: [%s]}}
volumes:
  data: {x-piccolo: {copies: %d, size: %s, history: 256M}}
`

const (
	diskPID = `$(systemctl show -P MainPID piccolo-disk)`
	// forgive keeps the next start from counting as part of a crash loop.
	forgive = `systemctl reset-failed piccolo-disk; `
	// killDisk kills the disk service and waits for its successor.
	killDisk = forgive + `old=` + diskPID + `; kill -9 $old; until [ ` + diskPID + ` != $old ] && systemctl -q is-active piccolo-disk; do sleep 0.05; done`
	// crashLoop makes each start fail after a second, as on a slow board, until systemd gives up.
	crashLoop = `dir=/run/systemd/system/piccolo-disk.service.d; mkdir $dir
		printf '[Service]\nExecStartPre=/bin/sh -c "sleep 1; exit 1"\n' >$dir/crash.conf
		systemctl daemon-reload; trap 'rm -r $dir; systemctl daemon-reload' EXIT; kill -9 ` + diskPID + `
		for i in $(seq 200); do [ $(systemctl show -P NFileDescriptorStore piccolo-disk) = 0 ] && exit; sleep 0.2; done; exit 1`
	// lastBoot prints what the disk units logged before the last boot.
	lastBoot = `journalctl --namespace '*' -o cat -u piccolo-disk -u piccolo-disk-mounts`
)

// diskLab is a master and a sub with PostgreSQL on a protected volume. With two boards, the writer is on the master.
type diskLab struct {
	*cluster
	client *postgres.Client
}

// TestDiskService restarts, upgrades, shuts down and removes the disk service under PostgreSQL.
func TestDiskService(t *testing.T) {
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "bookworm", DataMB: 4096}), t: t}}
	f.Add(lab.Options{Base: "trixie", DataMB: 4096})
	f.enrol(1)
	f.expect(f.Board(1), fails(4), "systemctl", "status", "piccolo-disk")
	hosts := &lab.Cluster{Script: f.Script, Hosts: []*lab.Host{f.Host(1, 0), f.Host(2, 0)}}
	d := diskLab{f.cluster, &postgres.Client{Database: postgres.Database{Lab: hosts, App: "pg"}}}
	d.must(postgres.LoadImage(t.Context(), hosts, hosts.Hosts))
	d.must(d.client.Deploy(t.Context(), "", "{x-piccolo: {copies: 1, size: 512M, history: 512M}}"))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { d.client.Run(ctx) })
	stop := func() { cancel(); running.Wait(); hosts.Hosts[0].Close() }
	defer stop()

	d.restarts()
	d.threeDisks()
	d.shutdowns()
	d.unblocks()
	d.remounts() // last, because a crash loop makes the volumes fail over
	stop()
	lost, err := d.client.Lost(t.Context(), d.client.Commits())
	if len(lost) > 0 || err != nil {
		t.Errorf("lost %d acknowledged commits: %v", len(lost), err)
	}
	d.must(d.client.Check(t.Context()))

	for _, b := range f.Boards() {
		b.Exec("systemctl", "stop", "piccolo")
		f.piccolo(b, ok(), "reset --yes")
		f.expect(b, ok(`^3 0 0\s*$`), "sh", "-c", `echo $(ls /var/lib/piccolo/disks/*/image | wc -l) `+
			`$(grep -c piccolo-volumes /proc/1/mountinfo) $(ls /run/systemd/system | grep -c piccolo-disk)`)
	}
}

func (d diskLab) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// commits waits for a new commit, and returns the server that acknowledged it.
func (d diskLab) commits() postgres.Server {
	d.t.Helper()
	last, err := d.client.Await(d.t.Context(), 2*time.Minute)
	if err != nil {
		const report = `piccolo ps; piccolo volume show pg/data; ps -eo pid,stat,wchan:25,args | grep postgres
			podman logs --tail 25 $(podman ps -aq --filter label=io.piccolo.app=pg) 2>&1
			journalctl --namespace '*' -o short -u piccolo -u 'piccolo-disk*' --lines=30`
		d.t.Fatalf("%v\nthe board's state and logs:\n%s", err, d.Board(1).Do("sh", "-c", report).Out)
	}
	return last.Server
}

func (d diskLab) protected() {
	d.t.Helper()
	_, err := d.client.Protected(d.t.Context(), emulated)
	d.must(err)
}

// restarts checks that PostgreSQL notices neither a restart, a kill nor an upgrade of the service.
func (d diskLab) restarts() {
	d.protected()
	b, server := d.Board(1), d.commits()
	step := func(what string, times int, b *lab.Board, script string) {
		first := len(d.client.Commits())
		for range times {
			b.Exec("sh", "-c", script)
			if now := d.commits(); now != server {
				d.t.Fatalf("%s: PostgreSQL was restarted: %v", what, now)
			}
		}
		d.t.Logf("%s: the longest stall was %s", what, postgres.LongestGap(d.client.Commits()[first-1:]))
	}
	step("restart", 20, b, forgive+"systemctl restart piccolo-disk")
	step("kill", 20, b, killDisk)
	step("restart of the copy", 3, d.Board(2), "systemctl restart piccolo-disk")
	step("restart of the daemon", 1, b, "systemctl restart piccolo")
	step("upgrade", 1, b, `cd /usr/local/bin; cp piccolo new; sync new; mv new piccolo; systemctl restart piccolo
		for i in $(seq 600); do [ /proc/`+diskPID+`/exe -ef piccolo ] && exit; sleep 0.1; done; exit 1`)
	d.expect(b, fails(1), "sh", "-c", `podman logs $(podman ps -q --filter label=io.piccolo.app=pg) 2>&1 | grep -E 'ERROR|PANIC'`)
}

// threeDisks checks the service's memory after each disk has been written to.
func (d diskLab) threeDisks() {
	for _, name := range []string{"second", "third"} {
		d.deploy(fmt.Sprintf(smallDisk, name, "", 1, "128M"), ok())
	}
	d.Board(1).Exec("sh", "-ec", `for dir in /run/piccolo-volumes/*/; do
		dd if=/dev/urandom of=$dir/bulk bs=1M count=60 conv=fsync status=none; rm $dir/bulk; done`)
	for _, b := range d.Boards() {
		text := b.Exec("sh", "-c", `awk '/^Rss(Anon|Shmem)/ { sum += $2 } END { print sum }' /proc/`+diskPID+`/status`)
		kb, err := strconv.Atoi(strings.TrimSpace(text))
		if d.t.Logf("%s: the disk service has %d kB of anonymous and shared memory", b.Name, kb); err != nil || kb > 25<<10 {
			d.t.Errorf("want at most 25 MB: %v", err)
		}
	}
}

// shutdowns checks that systemd never has to give up on the disks, whether or not the copy responds.
func (d diskLab) shutdowns() {
	b := d.Board(1)
	for _, cut := range []bool{false, true} {
		d.protected()
		d.commits()
		if cut {
			b.Exec("systemctl", "stop", "piccolo") // no master can release the copy
			d.Board(2).Unplug()
		}
		// These mounts outlive the containers, as they do when the shutdown kills Podman's cleanup.
		b.Exec("sh", "-ec", `for volume in $(podman volume ls -q); do podman volume mount $volume; done`)
		before := len(b.Exec("sh", "-c", lastBoot))
		b.Reboot()
		d.Board(2).Plug()
		b.Do("systemctl", "is-system-running", "--wait")
		said := b.Exec("sh", "-c", lastBoot)[before:]
		if !strings.Contains(said, "Stopped piccolo-disk.service") || strings.Contains(said, "Failed") || !cut && strings.Contains(said, "in time") {
			d.t.Errorf("the disks did not stop cleanly (copy unreachable: %v):\n%s", cut, said)
		}
		d.client.Lab.Hosts[0].Close()
		d.commits()
	}
	// PostgreSQL logs this for its stop signal, SIGINT.
	d.expect(b, ok(), "sh", "-c", `journalctl -o cat | grep 'received fast shutdown request'`)
}

// remounts checks that PostgreSQL comes back after its disk was taken away, or its disk service was in a crash loop.
func (d diskLab) remounts() {
	for _, script := range []string{
		"systemctl stop piccolo-disk-mounts piccolo-disk",
		forgive + crashLoop,
	} {
		before := d.commits()
		d.Board(1).Exec("sh", "-c", script)
		if d.commits() == before {
			d.t.Errorf("PostgreSQL kept running after %q", script)
		}
	}
}

// unblocks checks that root can continue without the copy and the master, and that protection returns with them.
func (d diskLab) unblocks() {
	b := d.Board(1)
	d.protected()
	d.piccolo(b, fails(4, "no blocked volume"), "volume unblock pg --yes")
	b.Exec("systemctl", "stop", "piccolo")
	d.Board(2).Unplug()
	d.prints(b, "continue", "piccolo volume unblock pg --yes")
	d.commits()
	d.Board(2).Plug()
	b.Exec("systemctl", "start", "piccolo")
	d.client.Lab.Hosts[0].Close()
	d.protected()
	d.prints(b, "unblock volume", "piccolo audit ls")
}

// pressure writes a file while other processes run out of memory and the disk service is killed. Each victim has its own
// unit, because systemd stops a unit in which the kernel has killed a process. min_ttl_ms makes the kernel kill once it
// must evict pages that are in use. Otherwise a board without swap can reread its programs for minutes instead.
const pressure = `
trap 'echo "pressure has ended with $?"' EXIT
echo 1000 >/sys/kernel/mm/lru_gen/min_ttl_ms
cd /run/piccolo-volumes/*/
head -c 8M /dev/urandom >/var/sample
for round in 1 2 3; do
  systemd-run --quiet --no-block --property OOMScoreAdjust=1000 tail /dev/zero
  for i in 1 2 3 4 5 6 7 8; do cat /var/sample; done >file
  ` + killDisk + `
  sync file
  while pgrep -x tail >/dev/null; do sleep 1; done
done
sync /var/sample
`

// verify reads the file past the page cache.
const verify = `cd /run/piccolo-volumes/*/ && for i in 0 1 2 3 4 5 6 7; do
  dd if=file iflag=direct bs=8M skip=$i count=1 status=none | cmp - /var/sample || exit; done; echo equal`

// TestDiskOnRealKernel runs a mounted disk on the emulated board with 512 MB.
func TestDiskOnRealKernel(t *testing.T) {
	if os.Getenv("PICCOLO_BIN") == "" {
		if out, err := exec.CommandContext(t.Context(), "make", "-C", "../..", "bin/piccolo-arm64").CombinedOutput(); err != nil {
			t.Fatalf("build piccolo for arm64: %v\n%s", err, out)
		}
	}
	c := start(t, lab.Up(t, 1, lab.Options{}), 1)
	join, err := c.joinLine()
	if err != nil {
		t.Fatal(err)
	}
	b := c.Add(lab.Options{Base: "arm64"})
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(b.Console()) // the kernel reports blocked tasks there, even if no command runs anymore
		}
	})
	b.Load()
	b.Clock(0)
	b.Exec(append(join, "--link", "wan")...)
	c.states(emulated, isReady, c.Boards()...)
	running := func() { c.t.Helper(); c.prints(b, "small-web", "podman ps --format '{{.Names}}'") }
	c.deploy(fmt.Sprintf(smallDisk, "small", "node.hostname==board2", 0, "128M"), ok(), "--detach")
	running()

	c.deploy(fmt.Sprintf(smallDisk, "small", "node.hostname==board2", 0, "256M"), ok(), "--detach")
	c.prints(b, "grown", `[ $(df -m --output=size /run/piccolo-volumes/*/ | tail -n 1) -gt 200 ] && echo grown`)
	t.Log("the disk has grown")

	// Only a directory with an SQLite journal gets the attribute dirsync, by the time that the journal is synced.
	c.expect(b, ok(`D\S* sqlite\n[^D]* plain`), "sh", "-ec",
		"cd /run/piccolo-volumes/*/; mkdir sqlite plain; echo | tee plain/db >sqlite/db-journal; sync sqlite/db-journal; lsattr -d sqlite plain")

	// The emulator can need longer for this than one command may run.
	b.Spawn("sh", "-ec", pressure)
	c.Eventually(20*time.Minute, "the memory pressure has ended", func() error {
		if !strings.Contains(b.Console(), "pressure has ended") {
			return errors.New("the script is still running")
		}
		return nil
	})
	if !strings.Contains(b.Console(), "pressure has ended with 0") {
		t.Fatal("the script has failed")
	}
	c.expect(b, ok("equal"), "sh", "-c", verify)
	c.expect(b, ok("Killed process"), "dmesg")
	c.expect(b, fails(1), "sh", "-c", "dmesg | grep -E 'blocked for|I/O error|EXT4-fs error'")
	c.expect(b, fails(1), "sh", "-c", lastBoot+" | grep 'memory is short'")
	locked := b.Exec("sh", "-c", `awk '/piccolo$/ { code = 1 } /^Rss:/ { rss = $2 } /^VmFlags/ { if (code && / lo/) sum += rss; code = 0 } END { print sum + 0 }' /proc/`+diskPID+`/smaps`)
	if kb, _ := strconv.Atoi(strings.TrimSpace(locked)); kb == 0 || kb > 20<<10 {
		t.Errorf("the disk service has locked %d kB of its program, want up to 20 MB", kb)
	} else {
		t.Logf("the disk service has locked %d kB of its program", kb)
	}
	t.Log("the disk has survived memory pressure")

	b.Exec("sh", "-ec", "mkdir -p /var/log/journal; journalctl --flush") // the card's system journal is volatile
	b.Exec("sh", "-c", "cp /var/sample $(echo /run/piccolo-volumes/*/)unsynced")
	b.Reboot()
	said := b.Exec("sh", "-c", lastBoot+" --boot=-1 --lines=8")
	if !strings.Contains(said, "Stopped piccolo-disk.service") || strings.Contains(said, "in time") {
		t.Errorf("the disks did not stop cleanly:\n%s", said)
	}
	running()
	c.expect(b, ok("equal"), "sh", "-c", "cmp /var/sample /run/piccolo-volumes/*/unsynced && "+verify)
}

//go:build lab && long

package system

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// ledgerApp takes an image. The volume spare stays empty.
const ledgerApp = `
name: ledger
x-service: &service
  command: [sleep, infinity]
  stop_signal: SIGKILL
  network_mode: none
  deploy: {placement: {constraints: [node.hostname != board1]}}
services:
  safe: {<<: *service, image: "%s", volumes: ["safe:/d", "spare:/spare"], x-piccolo: {copies: 1, size: 160MiB}}
  plain: {<<: *service, image: "` + postgres.Image + `", volumes: ["plain:/d"]}
volumes: {safe: {}, spare: {}, plain: {}}
`

// ledgerLab runs SQLite with its default settings on board2 and board3.
type ledgerLab struct {
	*historyLab
	rows map[string]int
}

func startLedgerLab(t *testing.T) *ledgerLab {
	l := &ledgerLab{startHistoryLab(t, 3), map[string]int{}}
	l.deploy(fmt.Sprintf(ledgerApp, postgres.Image), ok())
	l.add("safe")
	return l
}

// sql repeats statements until they succeed.
func (l *ledgerLab) sql(service, statements string) (out string) {
	l.t.Helper()
	l.Eventually(databaseTime, service+": "+statements, func() error {
		got := l.master.Do("timeout", "20", "piccolo", "exec", "ledger/"+service, "--", "sqlite3", "/d/db", statements)
		if out = strings.TrimSpace(got.Out); got.Code != 0 {
			return fmt.Errorf("%s%s", got.Out, got.Err)
		}
		return nil
	})
	return out
}

// add commits a row, and checks that the earlier ones are there.
func (l *ledgerLab) add(service string) {
	l.t.Helper()
	l.rows[service]++
	want := strconv.Itoa(l.rows[service])
	if got := l.sql(service, "create table if not exists t(n unique); replace into t values("+want+"); select count(*) from t"); got != want {
		l.t.Fatalf("%s has %s rows, want %s", service, got, want)
	}
}

func (l *ledgerLab) roles() (writer, mirror *lab.Board) {
	l.t.Helper()
	if l.recording("ledger/safe") == l.Board(2) {
		return l.Board(2), l.Board(3)
	}
	return l.Board(3), l.Board(2)
}

func (l *ledgerLab) failOver() {
	l.t.Helper()
	writer, mirror := l.roles()
	writer.Unplug()
	l.shows(l.master, "volume show ledger/safe", "Writer +"+mirror.Name)
	writer.Plug()
}

// wipe zeroes the block whose number a script prints, on both nodes, and has the disk mounted again.
func (l *ledgerLab) wipe(script string) {
	l.t.Helper()
	writer, _ := l.roles()
	l.do(ok(), "app stop ledger")
	l.prints(writer, "", `test -z "$(podman ps -q; grep piccolo_home_ /proc/mounts)"`)
	// The lock keeps the daemon from mounting the disk meanwhile, and the descriptor keeps its loop device.
	writer.Exec("sh", "-ec", `dev=$(ls /run/piccolo-volumes/*.dev); root=${dev%.dev}; dir=$(basename $root/safe-*)
		exec 8<$dev 9>$root.lock; flock 9; umount $root
		dd if=/dev/zero of=$dev bs=4096 count=1 oflag=direct conv=fsync seek=$(`+script+`)`)
	l.master.Do("timeout", "10", "piccolo", "app", "start", "ledger") // it may not start
}

func TestFileSystemErrors(t *testing.T) {
	l := startLedgerLab(t)
	l.failOver() // right after a commit
	l.add("safe")
	l.do(fails(4, "no known errors"), "volume repair ledger/safe --yes")
	for _, block := range []string{"dumpe2fs $dev | awk '/Inode bitmap at/ {print $4; exit}'", "echo 0"} {
		l.wipe(block)
		l.add("safe")
		l.shows(l.master, "alert ls", "VolumeRepaired")
		name := regexp.MustCompile(`repair-[\w-]+`).FindString(l.do(ok(), "volume show ledger/safe"))
		l.do(ok(), "volume snapshot ledger/safe %s --rm", name)
	}

	// Repairing the directory would start the service without its database.
	l.roles()
	l.do(ok(), "volume snapshot ledger/safe good")
	loseDirectory := func() {
		l.wipe(`debugfs -R "bmap $dir 0" $dev`)
		l.prints(l.master, "piccolo volume repair ledger/safe", "piccolo exec ledger/safe -- ls /d; piccolo volume show ledger/safe")
		l.do(ok("blocked"), "volume show ledger/safe")
	}
	loseDirectory()
	l.do(ok(), "volume restore ledger/safe --snapshot good --yes")
	l.add("safe")
	loseDirectory()
	l.do(ok("Repaired"), "volume repair ledger/safe --yes")
	l.sql("safe", "create table if not exists other(n)")
	writer, _ := l.roles()
	l.prints(writer, "SQLite format", "head -c 15 /run/piccolo-volumes/*/lost+found/*")
}

func TestOperatorMistakes(t *testing.T) {
	l := startLedgerLab(t)
	writer, mirror := l.roles()

	// A mistyped tag stops nothing.
	started := func() string { return writer.Exec("podman", "ps", "--format", "{{.ID}} {{.StartedAt}}") }
	before := started()
	l.deploy(fmt.Sprintf(ledgerApp, "localhost/typo:1"), fails(4, "cannot get the image"))
	if after := started(); after != before || strings.Contains(l.do(ok(), "volume show ledger/safe"), "update-") {
		t.Fatalf("the failed update made a snapshot, or changed the containers from %q to %q", before, after)
	}
	l.deploy(fmt.Sprintf(ledgerApp, postgres.Image), ok())

	// An empty volume is unmounted by hand.
	writer.Exec("sh", "-ec", "umount $(podman volume ls --format '{{.Mountpoint}}' | grep piccolo_home_); podman stop --all")
	l.shows(l.master, "app show ledger", "was unmounted outside Podman")
	l.do(ok(), "app restart ledger")
	l.add("safe")

	// The only node with the current data is removed and reset.
	mirror.PowerCut()
	l.add("safe")
	writer.Unplug()
	l.shows(l.master, "volume show ledger/safe", "blocked")
	l.do(ok(), "node rm %s --yes", writer.Name)
	l.shows(l.master, "volume show ledger/safe", "join a node that has the disk again")
	writer.Exec("sh", "-ec", "systemctl stop piccolo; piccolo reset --yes")
	writer.Plug()
	writer.Exec("ip", "neighbour", "flush", "all") // an ARP request from before would fail the first connection
	l.enter(writer)
	l.shows(l.master, "volume show ledger/safe", "takeover ledger/safe "+writer.Name)
	l.do(ok(), "volume takeover ledger/safe %s --yes", writer.Name)
	l.add("safe")
	mirror.Start()
	l.failOver()
	l.add("safe")
}

func TestClusterBackupFromBeforeAMove(t *testing.T) {
	l := startLedgerLab(t)
	l.master.Exec("cp", dataDir+"/recovery.key", "/root/key")
	// In the second round, the backup has a location, which is deleted with the old copy.
	for _, removeOld := range []bool{false, true} {
		l.add("plain")
		l.do(ok(), "backup save /root/backup")
		l.do(ok(), "volume move ledger/plain")
		l.failOver()
		l.add("plain")
		l.add("safe")
		writer, _ := l.roles()
		if removeOld {
			l.do(ok(), "volume rm ledger/plain --old --yes")
		}
		l.master.Exec("sh", "-ec", "systemctl stop piccolo; piccolo reset --yes")
		l.do(ok(), "backup restore /root/backup --key /root/key --name board1")
		l.shows(l.master, "volume show ledger/safe", "State +(un)?protected", "Writer +"+writer.Name)
		l.do(ok(), "node plan --all --accept --yes")
		l.roles()
		l.shows(l.master, "app ls", "Running")
		l.add("plain")
		l.add("safe")
	}
}

//go:build lab && long

package system

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

var liveBackups = flag.Int("live-backups", 20, "backups of each database in TestBackupsOfBusyDatabases")

// busyDatabases has PostgreSQL with its log on a second volume, and SQLite. Both move money between accounts. A single
// failed health check restarts a service, and that of web needs PostgreSQL.
const busyDatabases = `
name: bank
x-service: &service {image: "localhost/real:1", init: true, network_mode: host}
services:
  pg:
    <<: *service
    command: [sh, /pg.sh]
    volumes: ["pg:/data", "wal:/wal", "./pg.sh:/pg.sh:ro"]
    healthcheck: &check {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 2s, timeout: 10s, retries: 1, start_period: 5m}
    x-piccolo: {backup: usb}
  lite:
    <<: *service
    command: [bash, /lite.sh]
    volumes: ["lite:/data", "./lite.sh:/lite.sh:ro"]
    x-piccolo: {backup: usb}
  web:
    <<: *service
    command: [sleep, infinity]
    healthcheck: *check
volumes: {pg: {}, wal: {}, lite: {}}
`

const (
	// With segments of 1 MB and a checkpoint every second, files are created, renamed and deleted during each backup.
	busyPostgres = `chown postgres /data /wal
exec setpriv --reuid postgres --regid postgres --init-groups sh -ec '
initdb -kN --wal-segsize=1 -D /data/db -X /wal/log
postgres -k /tmp -D /data/db -c shared_buffers=2MB -c min_wal_size=2MB -c max_wal_size=4MB -c log_checkpoints=off &
until pg_isready -qh /tmp; do sleep 1; done
pgbench -h /tmp -iq
pgbench -h /tmp -nT 86400 -R 30 &
touch /data/ready
while sleep 1; do
	psql -h /tmp -qc "drop table if exists scratch" -c "create table scratch as select generate_series(1, 9000)" -c checkpoint
done 2>/dev/null'
`
	checkPostgres = `rm /data/db/postmaster.pid
pg_ctl -D /data/db -o "-k /tmp -c fsync=off" -l /tmp/log -st 300 start || { cat /tmp/log; exit 1; }
pg_amcheck -h /tmp --install-missing --heapallindexed --schema=public postgres
psql -h /tmp -Atc "select count(*), sum(delta) = all (values ((select sum(abalance) from pgbench_accounts)),
	((select sum(tbalance) from pgbench_tellers)), ((select sum(bbalance) from pgbench_branches))) from pgbench_history"`

	// One database has a journal, and the other a log and a shared mapping.
	busySQLite = `for mode in delete wal; do
	sqlite3 /data/$mode.db "pragma journal_mode=$mode; create table account(id integer primary key, balance, note);
		create table log(tag); create index tags on log(tag);
		insert into account select value, 100, zeroblob(500) from generate_series(1, 10000)"
	{ echo "pragma wal_autocheckpoint=50;"; while sleep 0.1; do
		echo "begin; update account set balance = balance - 5 where id = $((RANDOM % 2000 + 1));
			update account set balance = balance + 5 where id = $((RANDOM % 2000 + 8000));
			insert into log values (hex(randomblob(100))); commit;"
	done; } | sqlite3 /data/$mode.db &
done
touch /data/ready
wait
`
	checkSQLite = `for mode in delete wal; do
	sqlite3 /data/$mode.db "pragma integrity_check" "select sum(balance) from account"
done | xargs
sqlite3 /data/delete.db "select count(*) from log"`
)

// TestBackupsOfBusyDatabases restores default backups of databases that commit all the time, and lets each database
// check its own files. It then kills the processes that have begun a pause.
func TestBackupsOfBusyDatabases(t *testing.T) {
	image, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), t: t}}
	f.enrol(1)
	b := f.Board(1)
	v := &vault{cluster: f.cluster, dir: t.TempDir(), image: strings.TrimSpace(string(image))}
	v.loadPostgres(b)
	b.Exec("sh", "-ec", "rm /root/real.tar; mkdir /srv/usb")
	b.WriteFile("/root/pg.sh", busyPostgres)
	b.WriteFile("/root/lite.sh", busySQLite)
	v.piccolo(b, ok(), "backup target add usb /srv/usb --node board1")
	v.deploy(busyDatabases, ok("App bank is running"))
	v.Eventually(backupsLimit, "the databases are filled", func() error {
		_, err := b.TryExec(t.Context(), "ls", volumeDir("pg")+"/ready", volumeDir("lite")+"/ready")
		return err
	})
	before := v.running(b)

	commits := map[string]int{}
	for i := 0; i < *liveBackups && !t.Failed(); i++ {
		status := v.piccolo(b, ok(`bank/lite .* ok, after a pause`, `bank/pg .* ok, after a pause`, `bank/wal .* ok`),
			"backup now bank")
		t.Log(status.Out)
		for _, volume := range []string{"pg", "wal", "lite"} {
			v.piccolo(b, ok(), "volume restore bank/"+volume+" --as old-"+volume+" --key "+dataDir+"/recovery.key")
		}
		check := []string{"podman", "run", "--rm", "--network=none", "--entrypoint=sh"}
		postgres := v.expect(b, ok(`^\d+\|t\n$`), append(check, "--user=postgres", "-v", volumeDir("old-pg")+":/data",
			"-v", volumeDir("old-wal")+":/wal", "localhost/real:1", "-ec", checkPostgres)...)
		sqlite := v.expect(b, ok(`^ok 1000000 ok 1000000\n\d+\n$`), append(check, "-v", volumeDir("old-lite")+":/data",
			"localhost/real:1", "-ec", checkSQLite)...)
		for name, text := range map[string]string{
			"PostgreSQL": strings.TrimSuffix(postgres.Out, "|t\n"),
			"SQLite":     strings.TrimPrefix(sqlite.Out, "ok 1000000 ok 1000000"),
		} {
			n, _ := strconv.Atoi(strings.TrimSpace(text))
			if n <= commits[name] {
				t.Errorf("backup %d of %s has %d commits, and the one before had %d", i+1, name, n, commits[name])
			}
			commits[name] = n
		}
		for _, volume := range []string{"pg", "wal", "lite"} {
			v.piccolo(b, ok(), "volume rm bank/old-"+volume+" --yes")
		}
	}
	t.Logf("commits in the last backups: %v", commits)
	v.piccolo(b, ok(), "backup drill --key "+dataDir+"/recovery.key")

	v.outlastPause(b)
	for _, victim := range []string{"the daemon", "the command"} {
		v.killDuringPause(b, victim)
	}
	v.same(before, v.running(b))
}

func volumeDir(name string) string {
	return "/var/lib/containers/storage/volumes/piccolo-bank-" + name + "/_data"
}

// anyFrozen reports whether a container of a board is frozen, with either version of cgroups.
func anyFrozen(b *lab.Board) func() bool {
	groups := onBoard(b, "/sys/fs/cgroup")
	v1, _ := filepath.Glob(groups + "/freezer/*/libpod-*/freezer.state")
	v2, _ := filepath.Glob(groups + "/*/libpod-*/cgroup.events")
	return func() bool {
		for _, file := range append(v1, v2...) {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), "FROZEN") || strings.Contains(string(text), "frozen 1") {
				return true
			}
		}
		return false
	}
}

// holdPause starts a backup of PostgreSQL, and suspends the node's command while that has the container frozen.
func (v *vault) holdPause(b *lab.Board) *os.Process {
	frozen := anyFrozen(b)
	board := b.InitPID()
	for range 5 {
		b.Exec("systemd-run", "-q", "piccolo", "backup", "now", "bank/pg")
		deadline := time.Now().Add(backupsLimit)
		for pace := time.Tick(2 * time.Millisecond); !frozen(); <-pace { // a pause is too short for Eventually
			if time.Now().After(deadline) {
				v.t.Fatal("the backup paused nothing")
			}
		}
		pid, err := lab.Process(board, "piccolo", "volume-transfer")
		if err != nil || pid == 0 {
			continue
		}
		command, _ := os.FindProcess(pid) // never fails on Linux
		if command.Signal(syscall.SIGSTOP) == nil && frozen() {
			return command
		}
		_ = command.Signal(syscall.SIGCONT) // it may have exited
	}
	v.t.Fatal("each pause ended before the command was suspended")
	return nil
}

// outlastPause makes a pause longer than the health checks of the service and its client allow.
func (v *vault) outlastPause(b *lab.Board) {
	command := v.holdPause(b)
	began := time.Now()
	v.Eventually(backupsLimit, "the pause has lasted for two health checks", func() error {
		v.piccolo(b, ok(`pg .* Healthy`, `web .* Healthy`), "app show bank")
		if lasted := time.Since(began); lasted < 25*time.Second {
			return fmt.Errorf("it has lasted %s", lasted)
		}
		return nil
	})
	if alerts := b.Exec("piccolo", "alert", "ls"); strings.Contains(alerts, "bank") {
		v.t.Errorf("the pause has raised an alert: %s", alerts)
	}
	if err := command.Signal(syscall.SIGCONT); err != nil {
		v.t.Fatal(err)
	}
	v.shows(b, "backup status", `bank/pg .* ok, after a pause of \d\d`, "bank/pg held up its services.*copies")
}

// killDuringPause kills a process, and expects the database to answer again.
func (v *vault) killDuringPause(b *lab.Board, victim string) {
	command := v.holdPause(b)
	signal := os.Kill
	if victim == "the daemon" {
		b.Exec("systemctl", "kill", "--signal=KILL", "--kill-whom=main", "piccolo")
		signal = syscall.SIGCONT
	}
	if err := command.Signal(signal); err != nil {
		v.t.Fatal(err)
	}
	frozen := anyFrozen(b)
	v.Eventually(ready, "the database answers after "+victim+" was killed", func() error {
		if frozen() {
			return fmt.Errorf("a container is frozen")
		}
		_, err := b.TryExec(v.t.Context(), "piccolo", "exec", "bank/pg", "--", "psql", "-h/tmp", "-Upostgres", "-c", "select")
		return err
	})
	v.piccolo(b, ok(`bank/pg .* ok`), "backup now bank/pg") // it follows any repetition of the interrupted one
}

//go:build lab && long

package system

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// historyTime is the deadline for anything that includes a base, an upload or a start of a database.
const historyTime = 3 * time.Minute

// historyLab is a cluster of boards with systemd, whose volumes have a history.
type historyLab struct {
	*cluster
	master *lab.Board
	hosts  *lab.Cluster
}

func startHistoryLab(t *testing.T, boards int) *historyLab {
	l := lab.Up(t, boards, lab.Options{Base: "trixie", DataMB: 4096})
	a := &historyLab{cluster: &cluster{Lab: l, t: t}, master: l.Board(1), hosts: &lab.Cluster{Script: l.Script}}
	for i := range boards {
		a.boot(i + 1)
	}
	a.master.Exec("piccolo", "init")
	for _, b := range l.Boards()[1:] {
		a.enter(b)
	}
	a.states(ready, isReady, l.Boards()...)
	t.Cleanup(a.explain)
	return a
}

func (a *historyLab) boot(n int) {
	a.Board(n).Do("systemctl", "is-system-running", "--wait")
	a.hosts.Hosts = append(a.hosts.Hosts, a.Host(n, 0))
	a.must(postgres.LoadImage(a.t.Context(), a.hosts, a.hosts.Hosts[len(a.hosts.Hosts)-1:]))
}

func (a *historyLab) enter(b *lab.Board) {
	b.Exec(strings.Fields(a.master.Exec("piccolo", "token", "create"))[:5]...)
	b.Exec("sync", "-f", "/etc", dataDir)
}

func (a *historyLab) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

// do runs a command on the master, and ends the test unless it meets the expectation.
func (a *historyLab) do(want expectation, format string, args ...any) string {
	a.t.Helper()
	began, words := time.Now(), fmt.Sprintf(format, args...)
	out := a.piccolo(a.master, want, words)
	if a.t.Logf("%s (%.1f s)\n%s%s", words, time.Since(began).Seconds(), out.Out, out.Err); a.t.Failed() {
		a.t.FailNow()
	}
	return out.Out + out.Err
}

// recording waits until the history of a volume reaches the present, and returns the volume's writer.
func (a *historyLab) recording(ref string) (writer *lab.Board) {
	a.t.Helper()
	since := time.Now()
	a.Eventually(historyTime, "the history of "+ref+" grows", func() error {
		out := a.master.Do("piccolo", "volume", "show", ref, "-o", "json")
		var d volume.VolumeDetail
		if json.Unmarshal([]byte(out.Out), &d) != nil || d.History == nil || len(d.History.Ranges) == 0 ||
			d.History.Ranges[len(d.History.Ranges)-1].To.Before(since) || len(d.Disk.Copies) > 0 && !d.Disk.Movable() {
			return fmt.Errorf("%s%s", out.Out, out.Err)
		}
		writer = a.Boards()[slices.IndexFunc(a.Boards(), func(b *lab.Board) bool { return b.Name == d.Disk.Writer })]
		return nil
	})
	return writer
}

// pgHistory is PostgreSQL under load.
type pgHistory struct {
	*historyLab
	postgres.Database
	client *postgres.Client
}

// busy commits for a few seconds, and returns a time in the middle.
func (s *pgHistory) busy() time.Time {
	s.client = &postgres.Client{Database: s.Database}
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.client.Run(ctx) })
	defer func() { cancel(); running.Wait() }()
	first, err := s.client.Await(ctx, historyTime)
	for last := first; err == nil && last.Sent.Sub(first.Sent) < 8*time.Second; {
		last, err = s.client.Await(ctx, historyTime)
	}
	s.must(err)
	return first.Sent.Add(5 * time.Second).Truncate(time.Second).UTC()
}

// restored runs a restore. The database must then be sound, have the commits acknowledged before the reported time, and
// lack those sent after at.
func (s *pgHistory) restored(commits []postgres.Commit, at time.Time, flags string) {
	s.t.Helper()
	out := s.do(ok(), "volume restore %s --yes -o json", flags)
	var done []volume.Restored
	s.must(json.NewDecoder(strings.NewReader(out)).Decode(&done))
	lost, err := s.Lost(s.t.Context(), commits)
	s.must(err)
	for _, c := range commits {
		gone := slices.ContainsFunc(lost, func(o postgres.Commit) bool { return o.ID == c.ID })
		if gone && c.Acknowledged.Before(done[0].Time) || !gone && c.Sent.After(at) {
			s.t.Fatalf("commit %+v: missing is %t after a restore to %s", c, gone, done[0].Time)
		}
	}
	if len(lost) == len(commits) {
		s.t.Fatalf("all commits are missing after a restore to %s", done[0].Time)
	}
	s.t.Logf("%d of %d commits are left, and the state is from %s before the time", len(commits)-len(lost), len(commits), at.Sub(done[0].Time))
	s.must(s.Check(s.t.Context()))
}

func TestPostgresHistory(t *testing.T) {
	a := startHistoryLab(t, 3)
	s := &pgHistory{historyLab: a, Database: postgres.Database{Lab: a.hosts, App: "shop"}}
	const key = " --key /root/recovery.key"
	a.master.Exec("sh", "-c", "mkdir /mnt/usb; cp "+dataDir+"/recovery.key /root")
	a.do(ok(), "backup target add usb /mnt/usb --node board1")
	a.must(s.Deploy(t.Context(), "", "{x-piccolo: {copies: 1, size: 512MiB, backup: usb}}"))
	writer := a.recording("shop/data")
	a.do(ok(`shop/data +usb`), "backup now shop")

	at := s.busy()
	commits := s.client.Commits()
	a.do(ok("stored on board"), "volume snapshot shop/data first")
	a.do(fails(4, "already exists"), "volume snapshot shop/data first")
	a.do(ok("History .* to ", "Snapshot +first"), "volume show shop/data")
	a.do(fails(3, `outside its history, which covers .* to .*\+02:00`), "volume restore shop/data --yes --at 2001-01-01T00:00:00+02:00")
	s.restored(commits, at, "shop/data --at "+at.Format(time.RFC3339))

	// The copy, which has the history, becomes the writer.
	a.recording("shop/data")
	a.do(ok(), "backup now shop")
	writer.PowerCut()
	a.Eventually(historyTime, "the writer changes", func() error {
		if out := a.master.Do("piccolo", "volume", "show", "shop/data").Out; !regexp.MustCompile(`State +unprotected`).MatchString(out) {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	_, err := s.Database.Host(t.Context())
	a.must(err)
	a.do(ok("stored on board"), "volume snapshot shop/data second")
	s.restored(commits, time.Now(), "shop/data --snapshot first")
	s.restored(commits, at, "shop/data --from usb --at "+at.Format(time.RFC3339)+key)
	writer.Start()
	a.recording("shop/data")

	// Without `backup now`, the frames reach the target by themselves.
	a.do(ok(), "backup now")
	s.busy()
	commits = s.client.Commits()
	a.Eventually(historyTime, "the last commit is uploaded", func() error {
		names := strings.Fields(a.master.Exec("sh", "-c", "cd /mnt/usb/*/disks/shop/*; ls *.json"))
		if last := strings.Split(names[len(names)-1], "-")[2]; last < fmt.Sprint(commits[len(commits)-1].Sent.UnixMilli()) {
			return fmt.Errorf("the target has %s", names)
		}
		return nil
	})
	t.Log(a.master.Exec("sh", "-c", "ls -l /mnt/usb/*/disks/shop/*/*.age"))

	// A damaged backup changes nothing.
	a.master.Exec("sh", "-ec", `cp -a /mnt/usb /srv/usb; truncate -s -1 /mnt/usb/*/disks/shop/*/*.base.age`)
	a.do(fails(4, "incomplete or was altered"), "volume restore shop/data --yes"+key)
	a.do(ok("its data is present"), "volume restore --all"+key)

	fresh := a.Add(lab.Options{Base: "trixie", DataMB: 4096})
	a.hosts.Hosts = nil
	a.boot(4)
	a.must(exec.Command("cp", "-a", onBoard(a.master, "/srv/usb"), onBoard(fresh, "/srv")).Run())
	fresh.WriteFile("/root/recovery.key", a.master.Exec("cat", "/root/recovery.key")+"\n")
	for _, b := range a.Boards()[:3] {
		b.PowerCut()
	}
	a.master = fresh
	a.do(ok(), "backup restore /srv/usb --name board1"+key)
	a.do(ok(), "backup target add usb /srv/usb --node board1 --replace")
	a.shows(fresh, "node ls", "board2 +sub +NotReady", "board3 +sub +NotReady")
	if started := fresh.Exec("podman", "ps", "-aq"); started != "" {
		t.Fatalf("a service started without its data: %s", started)
	}
	s.restored(commits, time.Now(), "--all"+key)
}

// sqliteApp takes the script that runs before SQLite's loop. Both volumes are on one disk.
const sqliteApp = `
name: notes
services:
  app:
    image: ` + postgres.Image + `
    network_mode: host
    init: true
    volumes: [db:/db, files:/files, /opt/sqlite:/opt/sqlite:ro]
    environment: {LD_LIBRARY_PATH: /opt/sqlite}
    healthcheck: {test: [CMD, test, -e, /tmp/ready], interval: 1s, retries: 3, start_period: 10s}
    x-piccolo: {copies: 0, size: 256MiB}
    command:
      - sh
      - -ec
      - |
        %s
        sql() { /opt/sqlite/sqlite3 /db/notes "$$@" >/dev/null; }
        sql 'pragma journal_mode=wal' 'create table if not exists a(n)' 'create table if not exists b(n)'
        touch /tmp/ready
        while sleep 0.2; do sql 'begin; insert into a values(randomblob(3000)); insert into b values(1); commit'; done
volumes: {db: {}, files: {}}
`

func TestSQLiteHistory(t *testing.T) {
	a := startHistoryLab(t, 1)
	b := a.master
	b.Exec("mkdir", "/opt/sqlite")
	const install = `cp "$(command -v sqlite3)" $(ldd "$(command -v sqlite3)" | grep -o '/.*lib\(sqlite3\|readline\)[^ ]*') "$0"`
	a.must(exec.Command("sh", "-ec", install, onBoard(b, "/opt/sqlite")).Run())
	deploy := func(script string, want expectation) {
		t.Helper()
		if out := a.deploy(fmt.Sprintf(sqliteApp, script), want); t.Failed() {
			t.Fatal(out)
		}
	}
	schema := func(want string) {
		t.Helper()
		a.Eventually(historyTime, "the app runs with schema "+want, func() error {
			if out := b.Do("piccolo", "exec", "notes/app", "--", "cat", "/files/schema"); strings.TrimSpace(out.Out) != want {
				return fmt.Errorf("%s%s", out.Out, out.Err)
			}
			return nil
		})
	}
	sound := func(dir string) {
		t.Helper()
		a.expect(b, ok(`^ok\n0\n1\s*$`), "env", "LD_LIBRARY_PATH=/opt/sqlite", "/opt/sqlite/sqlite3", dir+"/notes", "pragma integrity_check",
			"select (select count(*) from a) - (select count(*) from b)", "select count(*) > 0 from a")
	}
	deploy("test -e /files/schema || echo 1 >/files/schema", ok())
	a.recording("notes/db")

	// A migration that fails before the service is healthy is undone. One that has served needs consent.
	deploy("echo broken >/files/schema; exit 1", fails(4, "rolled back"))
	schema("1")
	deploy("echo 2 >/files/schema", ok())
	schema("2")
	a.do(fails(2, "--yes"), "app rollback notes --with-data")
	a.do(ok("kept as snapshot restore-"), "app rollback notes --with-data --yes")
	schema("1")
	a.recording("notes/db")
	a.do(ok(), "volume show notes/db")

	a.do(ok(), "volume snapshot notes/db mine")
	for _, flags := range []string{"", "--snapshot mine", "--stop"} {
		a.do(ok(), "volume export notes/db /root/db.tar %s", flags)
		b.Exec("sh", "-ec", "rm -rf /root/db; mkdir /root/db; tar -C /root/db -xf /root/db.tar")
		sound("/root/db")
	}
	a.do(ok("notes/old"), "volume restore notes/db --snapshot mine --as old")
	sound("/var/lib/containers/storage/volumes/piccolo-notes-old/_data")

	b.Exec("sh", "-ec", "cd /root; echo imported >schema; tar -cf files.tar schema; head -c 600 files.tar >cut.tar")
	a.do(fails(4, "in use"), "volume import notes/files /root/files.tar")
	a.do(ok(), "app stop notes")
	a.shows(b, "volume show notes/files -o json", `"in_use": false`)
	a.do(fails(2, "truncated"), "volume import notes/files /root/cut.tar")
	a.do(ok("kept as snapshot import-"), "volume import notes/files /root/files.tar")
	a.do(ok(), "app start notes")
	schema("imported")

	b.Exec("sync", "-f", "/etc", dataDir)
	b.PowerCut()
	b.Start()
	schema("imported")
	a.do(ok("notes/db", "notes/files"), "volume restore notes/db --snapshot mine --yes")
	schema("1")
	a.do(ok(), "volume snapshot notes/db mine --rm")
	a.do(fails(3, "not found"), "volume restore notes/db --snapshot mine --yes")
	a.expect(b, ok("^0"), "sh", "-c", "find "+dataDir+"/disks -name 'staged-*' -o -name 'restore-*' | wc -l")
}

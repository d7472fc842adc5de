//go:build lab && long

package system

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// diaryApp has a database on a plain volume, clients that depend on it, and a service that the user stops. The
// database prints each row that it has committed. It and the clients record when they stop.
const diaryApp = `
name: diary
services:
  db:
    image: localhost/real:1
    restart: "no"
    volumes: ["rows:/data"]
    command:
      - sh
      - -c
      - |
        sql() { sqlite3 -cmd '.timeout 9000' /data/db "$$1"; }
        trap 'date +%s%N >/data/stopped; exit 0' TERM
        sql 'create table if not exists t (n integer primary key)'
        while :; do sql 'insert into t values (null) returning n'; sleep 0.5; done
  web:
    image: localhost/real:1
    depends_on: [db]
    restart: on-failure
    deploy: {mode: global}
    command: [sh, -c, "trap 'sleep 2; date +stopped=%s%N; exit 0' TERM; while :; do sleep 0.5; done"]
  worker: {image: localhost/real:1, init: true, command: [sleep, inf], deploy: {replicas: 3}}
  unused: {image: localhost/real:1, init: true, command: [sleep, inf]}
volumes: {rows: {}}
`

// TestShutdown switches three masters and a sub off while PostgreSQL commits to a protected volume, and on in the worst
// order: the copy first and the writer last, long after a failover and the alerts would have been due. After a second
// shutdown, the writer stays away.
func TestShutdown(t *testing.T) {
	m := startMirrored(t, 4, 3, "{x-piccolo: {copies: 1}}")
	writer, mirror := m.roles()
	m.expectWith(m.master, diaryApp, ok(), "piccolo", "deploy", "-f", "-")
	m.piccolo(m.master, ok(), "app stop diary/unused")
	m.check("before the shutdown", false)
	placed := m.placement()

	others := slices.DeleteFunc(slices.Clone(m.Boards()), func(b *lab.Board) bool { return b == writer || b == mirror })
	m.master = m.Boards()[slices.IndexFunc(m.Boards(), func(b *lab.Board) bool { return b != writer })]
	returnWithoutWriter := func() {
		for _, b := range append([]*lab.Board{mirror}, others...) {
			b.Start()
		}
		m.shows(m.master, "node shutdown", "returning: waiting for "+writer.Name+`\)`)
	}

	rowsBefore := m.diaryRows()
	m.shutDown()
	returnWithoutWriter()
	others[0].Clock(-3 * time.Hour)
	back := time.Now()
	m.Eventually(databaseTime, "the writer has been away for longer than the alerts wait", func() error {
		if alerts := m.master.Do("piccolo", "alert", "ls", "-o", "json").Out; strings.Contains(alerts, "NodeLost") {
			t.Fatalf("got an alert:\n%s", alerts)
		}
		if away := time.Since(back); away < workload.TroublePatience+10*time.Second {
			return fmt.Errorf("it has been away for %s", away)
		}
		return nil
	})
	t.Log(m.master.Exec("sh", "-c", "piccolo status; piccolo volume show shop/data; piccolo node shutdown"))
	others[0].Clock(0)
	writer.Start()
	m.commitsOn(writer)
	m.shows(m.master, "node shutdown", "The cluster has returned")
	m.check("after the shutdown", false)
	if now := m.placement(); !maps.Equal(now, placed) {
		t.Errorf("got the instances %v, want %v", now, placed)
	}
	if rows := m.diaryRows(); rows <= rowsBefore {
		t.Errorf("the plain volume has %d rows, and had %d before", rows, rowsBefore)
	}
	m.wantDependentsStoppedFirst()
	events := m.master.Exec("piccolo", "events", "--since", "10m")
	t.Log(events)
	_, since, _ := strings.Cut(events, "shutdown: ")
	for _, kind := range []string{"NodeLost", "is lost", "is down", "is now written on", "without its copy", "clock is far"} {
		if strings.Contains(since, kind) {
			t.Errorf("got an event with %q", kind)
		}
	}

	m.roles()
	m.shutDown()
	returnWithoutWriter()
	m.piccolo(m.master, ok("The shutdown has ended"), "node shutdown --cancel")
	m.commitsOn(mirror)
	m.check("after the writer stayed away", false)
}

// shutDown runs the command on the switch, and waits until all boards are off.
func (m *mirrored) shutDown() {
	m.t.Helper()
	own, err := os.Readlink("/proc/self/ns/pid")
	m.must(err)
	for _, b := range m.Boards() { // a power-off ends only the PID namespace in which it is requested
		if theirs, err := os.Readlink(fmt.Sprint("/proc/", b.InitPID(), "/ns/pid")); err != nil || theirs == own {
			m.t.Fatalf("%s is not separate from this machine: %v", b.Name, err)
		}
	}
	program, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	m.must(err)
	first := m.Board(1)
	script := "$P login " + first.Address() + " --token-file - >/dev/null; $P node shutdown --all --yes --deadline 2m"
	out := m.expectWith(m.Switch(), first.Exec("cat", dataDir+"/admin.token"), ok("The masters are powering off"),
		"env", "HOME="+m.t.TempDir(), "XDG_CONFIG_HOME=", "P="+program, "sh", "-ec", script)
	m.t.Log(out.Err, out.Out)
	if strings.Contains(out.Err, "Warning") {
		m.t.Errorf("the shutdown was not complete: %s", out.Err)
	}
	m.Eventually(databaseTime, "all boards are off", func() error {
		if on := slices.IndexFunc(m.Boards(), isOn); on >= 0 {
			return errors.New(m.Boards()[on].Name + " is on")
		}
		return nil
	})
}

// placement returns the node of each instance, and whether the instance runs, by ID.
func (m *mirrored) placement() map[string]string {
	m.t.Helper()
	placed := map[string]string{}
	for _, app := range []string{"shop", "diary"} {
		var detail struct{ Instances []workload.InstanceStatus }
		m.must(json.Unmarshal([]byte(m.master.Exec("piccolo", "app", "show", app, "-o", "json")), &detail))
		for _, i := range detail.Instances {
			placed[i.ID] += fmt.Sprint(i.NodeName, " ", i.State.Runs())
		}
	}
	return placed
}

// diaryRows checks that the plain volume has each row that its database has ever printed, once, and counts them.
func (m *mirrored) diaryRows() int {
	m.t.Helper()
	printed := strings.Fields(m.master.Exec("sh", "-c", "piccolo logs diary/db | grep -oE '[0-9]+$'"))
	stored := strings.Fields(m.master.Exec("piccolo", "exec", "diary/db", "--",
		"sqlite3", "-cmd", ".timeout 9000", "/data/db", "select n from t"))
	distinct := slices.Compact(slices.Sorted(slices.Values(printed)))
	lost := slices.ContainsFunc(printed, func(n string) bool { return !slices.Contains(stored, n) })
	if len(printed) == 0 || lost || len(distinct) != len(printed) {
		m.t.Fatalf("the database has printed the rows %v, and has %v", printed, stored)
	}
	return len(stored)
}

func (m *mirrored) wantDependentsStoppedFirst() {
	m.t.Helper()
	db := strings.TrimSpace(m.master.Exec("piccolo", "exec", "diary/db", "--", "cat", "/data/stopped"))
	webs := strings.Fields(m.master.Exec("sh", "-c", "piccolo logs diary/web | sed -n 's/.*stopped=//p'"))
	if len(webs) != len(m.Boards()) || slices.Max(webs) > db {
		m.t.Errorf("the clients stopped at %v, want one on each board before the database at %s", webs, db)
	}
}

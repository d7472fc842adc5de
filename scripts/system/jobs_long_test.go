//go:build lab && long

package system

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// The job of nightly writes the time of each start to its volume, and "done" after each complete dump.
const nightly = `
name: shop
services:
  db:
    image: ` + postgres.Image + `
    stop_signal: SIGINT
    volumes: [data:/data]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], start_period: 5m, start_interval: 1s}
    x-piccolo: {pin: board2}
    command:
      - sh
      - -ec
      - |
        chown postgres:postgres /data
        chmod 700 /data
        as="setpriv --reuid postgres --regid postgres --init-groups"
        if [ ! -s /data/PG_VERSION ]; then
          $$as initdb -D /data --auth=trust --no-sync
          echo 'host all all all trust' >>/data/pg_hba.conf
          echo 'create table orders as select generate_series(1, 1000)' | $$as postgres --single -D /data postgres
          sync -f /data
        fi
        rm -f /data/postmaster.pid
        exec $$as postgres -D /data -c listen_addresses='*' -c unix_socket_directories= -c recovery_init_sync_method=syncfs
  dump:
    image: ` + postgres.Image + `
    volumes: [dumps:/dumps]
    depends_on: {db: {condition: service_healthy}}
    x-piccolo: {pin: board2, rules: [{at: "0 * * * *", do: run}]}
    command:
      - sh
      - -ec
      - |
        date +start\ %s%N >>/dumps/log
        sync /dumps/log /dumps
        pg_dump -h db -U postgres -f /dumps/shop.sql postgres
        grep -qx 1000 /dumps/shop.sql
        echo done >>/dumps/log
        sync /dumps/log
volumes: {data: {}, dumps: {}}
`

var powerCuts = flag.Int("power-cuts", 6, "number of power cuts in TestDumpJob")

// dumper is a node without a master that runs nightly.
type dumper struct {
	*cluster
	b *lab.Board
}

func (d dumper) log() string {
	return d.b.Do("cat", "/var/lib/containers/storage/volumes/piccolo-shop-dumps/_data/log").Out
}

func (d dumper) count(word string) int { return strings.Count(d.log(), word) }

func (d dumper) stored() string { return d.b.Do("cat", dataDir+"/cache/rules").Out }

func (d dumper) await(what string, holds func() bool) {
	d.t.Helper()
	d.Eventually(databaseTime, what, func() error {
		if !holds() {
			return fmt.Errorf("stored: %s\nlog: %s", d.stored(), tail(d.log(), 4))
		}
		return nil
	})
}

// boot cuts the power, starts the daemon at the given time, and returns the offset of its clock.
func (d dumper) boot(at time.Time) time.Duration {
	d.b.PowerCut()
	d.b.Start()
	return d.runAt(d.b, at)
}

func (d dumper) served(due time.Time) bool {
	return strings.Contains(d.stored(), `"served":"`+due.Format(time.RFC3339))
}

// settle waits until the database is healthy, due is the served time, and no run is in progress.
func (d dumper) settle(due time.Time) {
	d.t.Helper()
	d.await("the job is idle", func() bool {
		return strings.Contains(d.b.Do("piccolo", "app", "ls").Out, "Healthy") && d.served(due) && !strings.Contains(d.stored(), "requested")
	})
}

// TestDumpJob dumps a real database every hour, on a node that has no master. The daemon's clock is shifted at each boot.
func TestDumpJob(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{})
	c := start(t, l, 2)
	d := dumper{c, c.Board(2)}
	defer c.explainRules(d.b)
	if err := postgres.LoadImage(t.Context(), &lab.Cluster{Script: l.Script}, []*lab.Host{l.Host(2, 0)}); err != nil {
		t.Fatal(err)
	}
	c.deploy(nightly, ok())
	c.piccolo(c.Board(1), ok(), "rule run shop/dump")
	if t.Failed() {
		return
	}
	d.b.Sync()
	c.Board(1).PowerCut()
	due := time.Now().UTC().Truncate(time.Hour).Add(5 * time.Hour)
	once := func(what string, before int) {
		t.Helper()
		d.settle(due)
		if starts := d.count("start") - before; starts != 1 || !strings.HasSuffix(d.log(), "done\n") {
			t.Errorf("%s: %d runs: %s", what, starts, d.stored())
		}
	}

	before := d.count("start")
	d.boot(due.Add(time.Minute))
	once("after hours of downtime", before)

	before = d.count("start")
	d.boot(time.Unix(3600, 0))
	d.settle(due)
	if d.count("start") != before {
		t.Error("the job ran in 1970")
	}
	due = due.Add(3 * time.Hour)
	d.b.Clock(time.Until(due.Add(time.Minute)).Round(time.Second))
	once("after leaving 1970", before)

	before, due = d.count("start"), due.Add(time.Hour)
	offset := d.boot(due.Add(-40 * time.Second))
	once("at its time", before)
	words := strings.Fields(d.log())
	started, _ := strconv.ParseInt(words[len(words)-2], 10, 64)
	t.Logf("the job started %s after its time", time.Unix(0, started).Add(offset).Sub(due))

	lost := 0
	for cut := 0; cut < *powerCuts; cut += 2 {
		starts, dumps := d.count("start"), d.count("done")
		due = due.Add(time.Hour)
		d.boot(due)
		d.await("the moment of the cut", []func() bool{
			func() bool { return d.count("start") > starts },
			func() bool { return d.served(due) },
			func() bool { return d.count("done") > dumps },
		}[cut/2%3])
		d.boot(due.Add(time.Minute))
		d.settle(due)
		if n := d.count("start") - starts; n > 1 {
			t.Errorf("%s ran %d times", due, n)
		}
		if d.count("done") == dumps {
			if lost++; !strings.Contains(d.stored(), `"failed"`) {
				t.Errorf("%s was lost without a failure: %s", due, d.stored())
			}
		}
		t.Logf("%d power cuts, %d runs interrupted", cut+2, lost)
	}
	c.piccolo(d.b, ok(), "rule run --local shop/dump")
}

// archiver takes the value of a variable.
const archiver = `
name: shop
services:
  archive:
    image: localhost/worker:1
    command: [worker, -exit-after, 1ms]
    environment: {VERSION: "%d"}
    volumes: [data:/data]
    x-piccolo: {rules: [{do: run}]}
volumes: {data: {x-piccolo: {copies: 1, size: 128M, history: 256M}}}
`

// TestJobWithProtectedVolume updates a job whose volume has a copy, and moves the volume.
func TestJobWithProtectedVolume(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{Base: "trixie"})
	m := &mirrored{cluster: &cluster{Lab: l, t: t}, master: l.Board(1)}
	for _, b := range l.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
	}
	m.master.Exec("piccolo", "init")
	l.Board(2).Exec(strings.Fields(m.master.Exec("piccolo", "token", "create"))[:5]...)
	m.states(ready, isReady, l.Boards()...)
	for _, b := range l.Boards() {
		b.Load()
	}
	t.Cleanup(m.explain)
	for version := range 2 {
		m.deploy(fmt.Sprintf(archiver, version), ok())
		m.piccolo(m.master, ok("worker: 1"), "rule run shop/archive")
	}
	_, mirror := m.roles()
	m.piccolo(m.master, ok(), "volume move shop/data "+mirror.Name)
	m.shows(m.master, "app show shop", mirror.Name+" .*Idle")
	m.piccolo(m.master, ok("worker: 1"), "rule run shop/archive")
}

// TestLostRunOfAMovedJob cuts the power during a run. The old node's alert must end when the job succeeds on its new node.
func TestLostRunOfAMovedJob(t *testing.T) {
	const job = `
name: shop
services:
  dump:
    image: localhost/worker:1
    command: [worker, -exit-after, %s]
    x-piccolo: {rules: [{do: run}]}
`
	c := start(t, lab.Up(t, 2, lab.Options{}), 2)
	master, sub := c.Board(1), c.Board(2)
	master.Load()
	sub.Load()
	defer c.explainRules(master)
	c.piccolo(master, ok(), "node drain board1")
	c.deploy(fmt.Sprintf(job, "1h"), ok())
	c.piccolo(master, ok(), "node resume board1")
	master.Spawn("piccolo", "rule", "run", "shop/dump")
	c.settled(1)
	sub.PowerCut()
	c.shows(master, "app show shop", "board1 .*Idle")
	sub.Start()
	run(sub)
	c.shows(master, "alert ls", "the job has moved")

	c.deploy(fmt.Sprintf(job, "1ms"), ok())
	c.shows(master, "app show shop", "board1 .*Idle")
	c.shows(master, "alert ls", "the job has moved")
	c.piccolo(master, ok("worker: 1"), "rule run shop/dump")
	c.noAlert("RuleFailed")
}

// TestJobWaitsForADrainedDatabase requests a dump while a drain has stopped the database on another node.
func TestJobWaitsForADrainedDatabase(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{})
	c := start(t, l, 2)
	master := c.Board(1)
	d := dumper{c, master}
	defer c.explainRules(master)
	hosts := []*lab.Host{l.Host(1, 0), l.Host(2, 0)}
	if err := postgres.LoadImage(t.Context(), &lab.Cluster{Script: l.Script}, hosts); err != nil {
		t.Fatal(err)
	}
	c.deploy(strings.Replace(nightly, `pin: board2, rules: [{at: "0 * * * *", do: run}]`, "pin: board1, rules: [{do: run}]", 1), ok())
	c.piccolo(master, ok(), "node drain board2 --yes --wait")
	master.Spawn("piccolo", "rule", "run", "shop/dump")
	c.shows(master, "app show shop", "waiting up to .* for db on another node")
	c.piccolo(master, ok(), "node resume board2")
	d.await("the dump is complete", func() bool { return d.count("done") == 1 })
	if starts := d.count("start"); starts != 1 {
		t.Errorf("the job started %d times, want once", starts)
	}
	c.noAlert("RuleFailed")
}

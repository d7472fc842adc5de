//go:build lab && long

package system

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// rowsApp takes the app's name, a version and more mounts. Each service commits numbered rows to both databases, and
// acknowledges them to the test. On an ordinary file system, SQLite's last commit is durable only with EXTRA.
const rowsApp = `name: %[1]s
x-db: &db
  image: localhost/real:1
  init: true
  command:
    - sh
    - -ec
    - |
      # version %[2]d
      as="setpriv --reuid postgres --regid postgres --init-groups"
      chown postgres /data
      [ -d /data/pg ] || { $$as initdb -D /data/pg --data-checksums --auth=trust --no-sync; sync -f /data; }
      rm -f /data/pg/postmaster.pid
      $$as pg_ctl -D /data/pg -t 300 -o '-c shared_buffers=8MB -c unix_socket_directories=' start
      while sleep 1; do
        n=$$(curl -fsm 5 http://10.77.0.1:8080/next) || continue
        sql="create table if not exists t (n int); insert into t values ($$n)"
        psql -h 127.0.0.1 -qU postgres -c "set client_min_messages = error; $$sql"
        sqlite3 -cmd '.timeout 60000' /data/db "$$PRAGMA $$sql"
        curl -fsm 5 http://10.77.0.1:8080/ack/%[1]s/$$NAME/$$n || true
      done
services:
  bind: {<<: *db, environment: {NAME: bind, PRAGMA: pragma synchronous=extra;}, volumes: ["./data:/data"]}
  plain: {<<: *db, environment: {NAME: plain, PRAGMA: pragma synchronous=extra;}, volumes: ["plain:/data"]}
  safe: {<<: *db, environment: {NAME: safe}, volumes: ["safe:/data"%[3]s]}
volumes:
  plain:
  safe: {x-piccolo: {copies: 1, size: 256MiB, history: 256MiB}}
`

// mediaApp has two services that must share a node.
const mediaApp = `name: media
services:
  fetch: {image: localhost/real:1, command: [sleep, inf], volumes: ["/mnt/media/tv:/tv"]}
  player: {image: localhost/real:1, command: [sleep, inf], volumes: ["/mnt/media:/media:ro"]}
`

// rowsTime is the deadline for six databases to start.
const rowsTime = 4 * time.Minute

// ledger hands out row numbers, and records the acknowledged ones by APP/SERVICE.
type ledger struct {
	mu    sync.Mutex
	last  int
	acked map[string][]string
}

func (g *ledger) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if row, found := strings.CutPrefix(r.URL.Path, "/ack/"); found {
		g.acked[filepath.Dir(row)] = append(g.acked[filepath.Dir(row)], filepath.Base(row))
		return
	}
	g.last++
	fmt.Fprint(w, g.last)
}

func (g *ledger) rows(service string) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.acked[service])
}

// check waits until every service commits, and verifies that both of its databases have all acknowledged rows.
func (g *ledger) check(c *cluster, when string) {
	c.t.Helper()
	total := 0
	for _, service := range []string{"laptop/bind", "laptop/plain", "laptop/safe", "git/bind", "git/plain", "git/safe"} {
		before := len(g.rows(service))
		c.Eventually(rowsTime, service+" commits "+when, func() error {
			want := g.rows(service)
			if len(want) == before {
				return fmt.Errorf("it still has %d rows", before)
			}
			const read = "psql -h 127.0.0.1 -AtU postgres -c 'select n from t'; echo =; sqlite3 -cmd '.timeout 60000' /data/db 'select n from t'"
			out, err := c.Board(1).TryExec(c.t.Context(), "piccolo", "exec", service, "--", "sh", "-ec", read)
			if err != nil {
				return err
			}
			pg, lite, _ := strings.Cut(out, "=")
			for name, have := range map[string][]string{"PostgreSQL": strings.Fields(pg), "SQLite": strings.Fields(lite)} {
				if lost := slices.DeleteFunc(slices.Clone(want), func(n string) bool { return slices.Contains(have, n) }); len(lost) > 0 {
					c.t.Fatalf("%s of %s lost %d of %d rows %s: %v", name, service, len(lost), len(want), when, lost)
				}
			}
			total += len(want)
			return nil
		})
	}
	c.t.Logf("%s: both databases have all %d acknowledged rows", when, total)
}

// TestRowsSurvive runs PostgreSQL and SQLite on every kind of storage, deployed from a laptop and from Git.
func TestRowsSurvive(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{Base: "trixie", DataMB: 4096})
	m := &mirrored{cluster: &cluster{Lab: l, t: t}}
	c, master := m.cluster, l.Board(1)
	home := t.TempDir()
	bin, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	m.must(err)
	laptop := func(stdin, script string, want expectation) string {
		t.Helper()
		return c.expectWith(l.Switch(), stdin, want, "env", "HOME="+home, "XDG_CONFIG_HOME=", "P="+bin, "sh", "-ec", "cd; "+script).Out
	}
	certificate := laptop("", "git init -q repo; mkdir www one two; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "+
		"-subj /CN=git -addext subjectAltName=IP:10.77.0.1 -keyout key -out crt 2>/dev/null; cat crt", ok())
	rows := &ledger{acked: map[string][]string{}}
	ledgerPort, err := lab.ListenIn(l.SwitchNamespace(), "10.77.0.1:8080")
	m.must(err)
	gitPort, err := lab.ListenIn(l.SwitchNamespace(), "10.77.0.1:8443")
	m.must(err)
	acks, git := &http.Server{Handler: rows}, &http.Server{Handler: http.FileServer(http.Dir(home + "/www"))}
	go acks.Serve(ledgerPort)
	defer acks.Close()
	go git.ServeTLS(gitPort, home+"/crt", home+"/key")
	defer git.Close()

	hosts := &lab.Cluster{Script: l.Script, Hosts: []*lab.Host{l.Host(1, 0), l.Host(2, 0)}}
	for _, b := range l.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
	}
	master.WriteFile("/etc/ssl/certs/lab-git.pem", certificate)
	m.must(postgres.LoadImage(t.Context(), hosts, hosts.Hosts))
	master.Exec("piccolo", "init")
	l.Board(2).Exec(strings.Fields(master.Exec("piccolo", "token", "create"))[:5]...)
	c.states(ready, isReady, l.Boards()...)
	for _, b := range l.Boards() {
		b.Exec("sync", "-f", "/etc", dataDir)
	}
	t.Cleanup(m.explain)
	token := master.Exec("cat", dataDir+"/admin.token")
	laptop(token, "$P login "+master.Address()+" --token-file -", ok())

	// laptop/safe also has a plain directory, so its disk must return to that node after a drain.
	deploy := func(version int, dir string) {
		laptop(fmt.Sprintf(rowsApp, "laptop", version, ", ./uploads:/uploads"), "cd "+dir+"; cat >compose.yaml; $P deploy --detach -o wide", ok("stays with these files"))
		laptop(fmt.Sprintf(rowsApp, "git", version, ""), "cd repo; cat >compose.yaml; git add -A; "+
			"git -c user.name=ci -c user.email=ci@example.org commit -qm change; git archive --prefix=ops/ -o ../www/main.tar.gz HEAD; "+
			"$P deploy --detach -p git --from https://10.77.0.1:8443/main.tar.gz", ok())
		c.revisionIs("laptop", version, "Running")
		c.revisionIs("git", version, "Running")
	}
	deploy(1, "one")
	rows.check(c, "at first")
	c.shows(master, "volume show laptop/safe", "unprotected", "cannot fail over")
	deploy(2, "two") // another checkout must not change the meaning of ./data
	rows.check(c, "after an update")

	for _, b := range l.Boards() {
		c.piccolo(master, ok(), "node maintenance --yes "+b.Name)
		c.Eventually(rowsTime, b.Name+" is drained", func() error {
			if running := b.Exec("podman", "ps", "--format", "{{.Names}}"); strings.TrimSpace(running) != "" {
				return fmt.Errorf("it runs %s", running)
			}
			return nil
		})
		c.piccolo(master, ok(), "node resume "+b.Name)
		rows.check(c, "after a drain of "+b.Name)
	}

	var cuts sync.WaitGroup
	for _, b := range l.Boards() {
		cuts.Go(b.PowerCut)
	}
	cuts.Wait()
	master.Start()
	c.Eventually(rowsTime, "board2 is lost, so that services could move", func() error {
		_, err := master.TryExec(t.Context(), "sh", "-c", "piccolo app show git | grep Lost")
		return err
	})
	l.Board(2).Start()
	rows.check(c, "after a power cut")

	listed, err := c.api(master).Volumes(t.Context(), "git")
	if err != nil || len(listed.Value) != 2 {
		t.Errorf("the API lists %+v, want the plain and the protected volume: %v", listed.Value, err)
	}
	c.piccolo(master, ok(), "app rm laptop")
	c.shows(master, "volume ls", "/srv/piccolo-apps/laptop/data")
	laptop("", "cd one; $P deploy --detach", ok())
	c.Eventually(rowsTime, "the app runs again", func() error {
		_, err := master.TryExec(t.Context(), "sh", "-c", "piccolo app ls | grep 'laptop.*Running'")
		return err
	})
	rows.check(c, "after a removal and a deploy")
	laptop(mediaApp, "$P deploy -f -", ok())
	c.piccolo(master, fails(4, "media/player mounts a parent"), "volume move media/tv")
	laptop("", "cd one; sed -i 's/\"plain:/\"new:/; s/^  plain:$/  new:/' compose.yaml; $P deploy --dry-run", ok("volume new instead of volume plain"))
}

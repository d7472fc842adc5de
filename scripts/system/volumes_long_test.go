//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/scripts/lab"
)

const plainDatabase = `
name: shop
services:
  db:
    image: localhost/real:1
    command: [sh, /db.sh]
    stop_signal: SIGINT
    secrets: [db-password]
    volumes: [./db.sh:/db.sh:ro, db:/var/lib/postgresql/data]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 10s, start_period: 60s}
    deploy: {placement: {constraints: [node.hostname != board1]}}
secrets:
  db-password: {external: true}
volumes:
  db:
`

const (
	shopVolume = "/var/lib/containers/storage/volumes/piccolo-shop-db"
)

// plainShop is PostgreSQL on a plain volume, which is on one of two boards.
type plainShop struct {
	*cluster
	on, other *lab.Board
}

// TestMovingPostgreSQL moves a database between boards, and interrupts the move in each way.
func TestMovingPostgreSQL(t *testing.T) {
	s := startPlainShop(t)
	first := s.Board(1)
	s.sql("create table t as select generate_series(1, 1000000) n")

	t.Log("the destination is full")
	s.other.Exec("sh", "-c", `fallocate -l $(($(df -B1 --output=avail /var/lib/containers | tail -1) - 120000000)) /var/lib/containers/filler`)
	s.piccolo(first, fails(4, "not enough disk space on node "+s.other.Name), "volume move shop/db")
	s.other.Exec("rm", "/var/lib/containers/filler")
	s.piccolo(first, fails(4, "board1 cannot run"), "volume move shop/db board1")

	t.Log("the user interrupts the move")
	moving := s.stalledMove(first)
	s.piccolo(first, fails(4, "another operation"), "volume move shop/db "+s.other.Name)
	first.Exec("sh", "-c", "kill -INT $(cat /run/move.pid)")
	<-moving
	s.signalTransfer("CONT")
	s.answers()

	t.Log("the destination loses power")
	moving = s.stalledMove(first)
	s.other.PowerCut()
	if err := <-moving; err == nil || !strings.Contains(err.Error(), "so the services stay on "+s.on.Name) {
		t.Errorf("got %v", err)
	}
	s.answers()
	s.other.Start()
	s.states(ready, isReady, s.Boards()...)

	t.Log("the source loses power")
	moving = s.stalledMove(first)
	s.on.PowerCut()
	s.signalTransfer("CONT")
	if err := <-moving; err == nil || !strings.Contains(err.Error(), "so the services stay on "+s.on.Name) {
		t.Errorf("got %v", err)
	}
	s.on.Start()
	s.states(ready, isReady, s.Boards()...)
	s.answers()

	t.Log("the move outlasts the master that runs it")
	moving = s.stalledMove(first)
	first.Kill("piccolo")
	if err := <-moving; err != nil {
		t.Errorf("got %v", err)
	}
	s.signalTransfer("CONT")
	s.on, s.other = s.other, s.on
	s.answers()

	t.Log("maintenance moves the volume")
	s.piccolo(first, ok("Moved shop/db to "+s.other.Name, "is drained"), "node maintenance --move-volumes --wait "+s.on.Name)
	s.piccolo(first, ok(), "node resume "+s.on.Name)
	s.on, s.other = s.other, s.on
	s.answers()
	s.expect(s.on, ok(), "podman", "exec", "--user=postgres", s.container(), "pg_amcheck", "--install-missing", "--heapallindexed", "postgres")
	s.expect(s.other, ok(`^_data\n$`), "ls", shopVolume) // the failed moves to it have left nothing
	s.expect(s.on, ok(`^_data\n_data\.piccolo-old-\S+\n$`), "ls", shopVolume)

	t.Log("the old copy is used only on request")
	s.sql("drop table t")
	s.on.PowerCut()
	s.states(ready, isUnreachable, s.on)
	s.piccolo(first, fails(5, s.on.Name+"( was|, which is) lost"), "volume move shop/db")
	s.expect(s.other, ok(`^$`), "podman", "ps", "--quiet", "--filter=name=shop")
	s.piccolo(first, ok(), "volume move shop/db --no-copy --yes "+s.other.Name)
	s.on, s.other = s.other, s.on
	s.answers()

	t.Log("an old copy on a removed node does not hold up a new volume")
	s.piccolo(first, ok(), "node rm --yes "+s.other.Name)
	s.Eventually(recovery, s.other.Name+" is forgotten", func() error { return s.forgotten(s.other) })
	s.answers()
	s.piccolo(first, ok(), "app rm shop --yes")
	s.piccolo(first, ok("Deleted all files"), "volume rm shop/db --yes")
	first.WriteFile("/root/compose.yaml", strings.Replace(plainDatabase, "!= board1", "== board1", 1))
	s.piccolo(first, ok("started on board1"), "deploy -f /root/compose.yaml")
}

func startPlainShop(t *testing.T) *plainShop {
	archive, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 3, lab.Options{Base: "trixie"}), t: t}}
	first := f.Board(1)
	for _, file := range []string{strings.TrimSpace(string(archive)), "../../testdata/iot/db.sh"} {
		if out, err := exec.Command("cp", file, onBoard(first, "/root")).CombinedOutput(); err != nil {
			t.Fatalf("copy %s: %v: %s", file, err, out)
		}
	}
	t.Cleanup(f.explain)
	f.enrol(3)
	first.WriteFile("/root/compose.yaml", plainDatabase)
	f.expectWith(first, "hunter2", ok(), "piccolo", "secret", "create", "db-password", "-")
	f.expect(first, ok(), "sh", "-c", "piccolo image push /root/images-real-*.tar")
	f.piccolo(first, ok(), "deploy -f /root/compose.yaml")
	s := &plainShop{f.cluster, f.Board(2), f.Board(3)}
	if s.container() == "" {
		s.on, s.other = s.other, s.on
	}
	return s
}

func (s *plainShop) container() string {
	return strings.TrimSpace(s.on.Exec("podman", "ps", "--quiet", "--filter=name=shop-db"))
}

func (s *plainShop) sql(query string) {
	s.t.Helper()
	s.on.Exec("podman", "exec", "--user=postgres", s.container(), "psql", "-c", query)
}

// answers waits until the database has all its rows.
func (s *plainShop) answers() {
	s.t.Helper()
	s.Eventually(recovery, "PostgreSQL answers on "+s.on.Name, func() error {
		out, err := s.on.TryExec(s.t.Context(), "podman", "exec", "--user=postgres", s.container(), "psql", "-Atc", "select count(*) from t")
		if err == nil && strings.TrimSpace(out) != "1000000" {
			s.t.Fatalf("the table has %s rows", out)
		}
		return err
	})
}

// stalledMove starts a move, and suspends the process that writes the files on the destination.
func (s *plainShop) stalledMove(through *lab.Board) <-chan error {
	s.t.Helper()
	staged := func() []string {
		found, _ := filepath.Glob(onBoard(s.other, shopVolume+"/_data.piccolo-new-*/base"))
		return found
	}
	before, done := strings.Join(staged(), ""), make(chan error, 1)
	go func() {
		_, err := through.TryExec(s.t.Context(), "sh", "-c", "echo $$ >/run/move.pid; exec piccolo volume move shop/db")
		done <- err
	}()
	s.Eventually(recovery, "files arrive", func() error {
		if len(done) > 0 {
			s.t.Fatalf("the move has ended: %v", <-done)
		}
		if found := staged(); len(found) == 0 || found[0] == before {
			return errors.New("none yet")
		}
		return nil
	})
	s.signalTransfer("STOP")
	return done
}

func (s *plainShop) signalTransfer(signal string) {
	s.other.Exec("systemctl", "kill", "--signal="+signal, "piccolo-transfer-*")
}

// TestMoveWithPrivateImage moves a service to a board that needs a registry's credentials before it runs the service.
func TestMoveWithPrivateImage(t *testing.T) {
	t.Parallel()
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}}
	f.enrol(1)
	c, one, two := f.cluster, f.Board(1), f.Board(2)
	hash, err := bcrypt.GenerateFromPassword([]byte("hunter2"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	server := f.Add(lab.Options{Base: "host"})
	server.WriteFile("/root/htpasswd", "reader:"+string(hash)+"\n")
	server.WriteFile("/root/registry.yml", registryConfig+"auth: {htpasswd: {realm: lab, path: /root/htpasswd}}\n")
	server.Spawn("docker-registry", "serve", "/root/registry.yml")
	server.Load()
	host := server.Address() + ":5000"
	server.Exec("podman", "push", "-q", "--tls-verify=false", "--creds=reader:hunter2", "localhost/web:1", host+"/notes:1")
	for _, b := range []*lab.Board{one, two} {
		b.WriteFile("/etc/containers/registries.conf.d/lab.conf", fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
		b.Exec("systemctl", "stop", "podman.service") // it reads the file when it starts
	}
	secret := imageref.RegistrySecret(host)
	c.expectWith(one, "reader:hunter2", ok(), "piccolo", "secret", "create", secret, "-")
	one.Exec("mkdir", "-p", "/srv/notes")
	one.WriteFile("/root/notes.yaml", strings.Replace(notesApp, "localhost", host, 1))
	c.piccolo(one, ok(), "deploy -f /root/notes.yaml")

	c.piccolo(one, ok(`(?s)pulling the image of notes/web on board2.*stopping the services`), "volume move notes/data board2")
	c.shows(one, "app show notes", `web.* board2 +(Running|Healthy)`)
}

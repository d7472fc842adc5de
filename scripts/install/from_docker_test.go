//go:build lab && long

package install

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// dockerProjects creates three projects, and starts them in Docker. $1 is the entrypoint of PostgreSQL.
//
// The service last stops after all others, and not before the file /dev/shm/hold is gone, so that the test can keep a
// move in its downtime. The service gate becomes healthy when the file /dev/shm/open exists.
const dockerProjects = `mkdir -p farm photos/library/2026 notes /srv/albums
echo "$1" >farm/db.sh; echo secret >farm/db-password; chmod 644 farm/db-password
printf 'listener 1883\nallow_anonymous true\npersistence true\npersistence_location /data/\n' >farm/mosquitto.conf
cat >common.yaml <<'END'
services:
  base: {image: "localhost/real:1", restart: unless-stopped, init: true}
  last:
    extends: base
    stop_grace_period: 2m
    command: [sh, -c, 'trap "while test -e /dev/shm/hold; do sleep 0.1; done; exit" TERM; sleep infinity & wait']
END
cat >farm/compose.yaml <<'END'
services:
  last: {extends: {file: ../common.yaml, service: last}}
  db:
    extends: {file: ../common.yaml, service: base}
    command: [sh, /db.sh]
    stop_signal: SIGINT
    depends_on: [last]
    ports: ["5432:5432"]
    secrets: [db-password]
    volumes: [./db.sh:/db.sh:ro, db:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 2m}
  mqtt:
    extends: {file: ../common.yaml, service: base}
    restart: always
    command: [sh, -c, 'chown mosquitto /data; exec mosquitto -c /mosquitto.conf']
    depends_on: [last]
    ports: ["1883:1883"]
    volumes: [./mosquitto.conf:/mosquitto.conf:ro, /data]
volumes: {db: }
secrets: {db-password: {file: ./db-password}}
END
cat >photos/compose.yaml <<'END'
services:
  last: {extends: {file: ../common.yaml, service: last}, x-piccolo: {pin: board2}}
  web:
    build: .
    restart: on-failure:3
    command: [nginx, -g, 'daemon off;']
    depends_on: [last]
    ports: ["8080:80"]
    volumes: [./library:/var/www/html, ./counter:/m/counter, /srv/albums:/m/albums, thumbs:/m/thumbs, tags:/m/tags, /m/cache]
    x-piccolo: {pin: board2}
volumes: {thumbs: , tags: {name: photo-tags}}
END
echo 'FROM localhost/real:1' >photos/Dockerfile; docker tag localhost/real:1 photos-web; echo 7 >photos/counter
cat >notes/compose.yaml <<'END'
services:
  gate:
    extends: {file: ../common.yaml, service: last}
    volumes: [text:/text, /srv/notes:/notes]
    healthcheck: {test: "test -e /dev/shm/open", interval: 1s, start_period: 5m}
volumes: {text: }
END
for n in $(seq 150); do head -c 2M /dev/urandom >photos/library/2026/$n.jpg; done
docker compose --progress quiet --project-directory notes up -d
for project in farm photos; do docker compose --progress quiet --project-directory $project up -d --wait; done
docker exec farm-db-1 psql -U postgres -c 'CREATE TABLE rows (id bigint PRIMARY KEY)'
docker exec farm-mqtt-1 mosquitto_pub -t barn/door -m closed -r -q 1
docker exec notes-gate-1 sh -c 'echo milk >/text/list; echo eggs >/notes/list'
docker exec photos-web-1 sh -ec 'for dir in /var/www/html /m/albums /m/thumbs /m/tags /m/cache; do cd $dir
  mkdir -m 2750 private; echo "$dir" >private/a; chown -R 70:71 private; chmod 600 private/a; ln private/a hard; ln -s private/a soft
  truncate -s 1G holes; echo end >>holes; echo old >doomed; done'
touch acknowledged
docker run -d --name load --restart always --network host -v /root/acknowledged:/acknowledged -e PGPASSWORD=secret localhost/real:1 sh -c '
  while sleep 0.1; do id=$(date +%s%3N); psql -qh 127.0.0.1 -U postgres -c "INSERT INTO rows VALUES ($id)" 2>/dev/null && echo $id >>/acknowledged; done'
sync -f /.lab/system
`

// shareDockersLayers moves Docker's data directory off the board's overlay, where each container would be a full copy
// of its image.
const shareDockersLayers = `mkdir -p /etc/docker; echo '{"data-root": "/.lab/system/docker"}' >/etc/docker/daemon.json
systemctl reset-failed; systemctl restart docker`

// photoFiles describes the files of the service web, as its container sees them.
const photoFiles = `cd /; find var/www/html m/* \( -type d -printf '%p %U:%G %m %T@\n' \) -o -printf '%p %y %U:%G %m %n %s %T@ %l\n' | sort
find var/www/html m/* -type f ! -name holes -exec md5sum {} + | sort; find var/www/html m/* -name holes -printf '%p %k\n' | sort`

// dockerHost is a board with Docker, on which root works in the home directory.
type dockerHost struct {
	*lab.Board
	l *laptop
}

// do runs a script, and logs it with its output.
func (h dockerHost) do(script string, args ...string) lab.Output {
	h.l.t.Helper()
	o := h.Do(append([]string{"env", "-C", "/root", "HOME=/root", "bash", "-eo", "pipefail", "-c", script, "bash"}, args...)...)
	h.l.t.Logf("%s $ %.200s\n%.4000s%.4000s", time.Now().Format(time.TimeOnly), script, o.Err, o.Out)
	return o
}

// want runs a script, and checks its exit code and the parts of its output.
func (h dockerHost) want(code int, script string, parts ...string) string {
	h.l.t.Helper()
	o := h.do(script)
	if o.Code != code {
		h.l.t.Fatalf("exit code = %d, want %d", o.Code, code)
	}
	h.l.contains(o.Err+o.Out, parts...)
	return o.Out
}

func (h dockerHost) until(what, script string) {
	h.l.t.Helper()
	h.l.Eventually(3*time.Minute, what, func() error {
		_, err := h.TryExec(h.l.t.Context(), "env", "-C", "/root", "HOME=/root", "bash", "-eo", "pipefail", "-c", script)
		return err
	})
}

// startMove starts a move in the background. Its output goes to the file move.log, and its exit code to move.code.
func (h dockerHost) startMove(project string) {
	h.l.t.Helper()
	h.want(0, `rm -f move.*; systemd-run --quiet --collect -p WorkingDirectory=/root/`+project+` bash -c '
		(echo $BASHPID >/root/move.pid; exec piccolo up --from-docker --yes) >/root/move.log 2>&1; echo $? >/root/move.code'`)
}

// holdMove starts a move, and returns while Docker's service is stopped and the move waits for the last container.
func (h dockerHost) holdMove(project, service string) {
	h.l.t.Helper()
	h.want(0, "docker exec "+project+"-last-1 touch /dev/shm/hold")
	h.startMove(project)
	h.until("Docker has stopped "+service, `test -e move.code || test -z "$(docker ps -qf name=`+project+"-"+service+`-1)"`)
	h.want(0, "cat move.log; test ! -e move.code")
}

const settled = "test ! -e /etc/systemd/system/piccolo-from-docker.service -a -z \"$(ls /var/lib/piccolo-from-docker)\""

// containers lists Docker's containers of a project with their IDs, states and restart policies.
func containers(project string) string {
	return "docker inspect -f '{{.Name}} {{.Id}} {{.State.Status}} {{.HostConfig.RestartPolicy}}' " +
		"$(docker ps -aqf label=com.docker.compose.project=" + project + ") | sort"
}

// wantDockerServes waits until a move is undone. before is the project's earlier list of containers.
func (h dockerHost) wantDockerServes(project, before string) {
	h.l.t.Helper()
	h.until("the move is settled", settled)
	if now := h.want(0, containers(project)); now != before {
		h.l.t.Errorf("Docker's containers:\n%swant:\n%s", now, before)
	}
	h.want(0, "piccolo app ls | tee /dev/stderr | { ! grep -w "+project+"; }")
}

// wantRows waits for new rows, and checks that the database has every acknowledged one. psql runs that client.
func (h dockerHost) wantRows(psql string) {
	h.l.t.Helper()
	count := strings.TrimSpace(h.want(0, "wc -l <acknowledged"))
	h.until("the database accepts rows", "test $(wc -l <acknowledged) -gt $(("+count+" + 5))")
	h.want(0, `grep -ax '[0-9]\{13\}' acknowledged | sort >expected; `+psql+` -AtU postgres -c 'TABLE rows' | sort >stored
		wc -l expected stored; test -z "$(comm -23 expected stored | tee /dev/stderr)"`)
}

func (h dockerHost) boot() {
	h.l.t.Helper()
	h.Start()
	h.until("the board has booted", "docker info >/dev/null; piccolo app ls")
}

// runNUTsCommand shuts the cluster down with the guide's line for upsmon.conf, and waits until all boards are off. Like
// upsmon, it passes the line to a shell in a systemd service, which has no terminal and no home directory.
func (h dockerHost) runNUTsCommand() {
	t := h.l.t
	t.Helper()
	page, err := os.ReadFile("../../docs/nodes.md")
	h.l.check(err)
	line := regexp.MustCompile(`SHUTDOWNCMD "(.*)"`).FindSubmatch(page)
	if line == nil {
		t.Fatal("the guide has no SHUTDOWNCMD")
	}
	own, err := os.Readlink("/proc/self/ns/pid")
	h.l.check(err)
	inits := map[string]string{}
	for _, b := range h.l.Boards() { // a power-off ends only the PID namespace in which it is requested
		inits[b.Name] = fmt.Sprint("/proc/", b.InitPID())
		theirs, err := os.Readlink(inits[b.Name] + "/ns/pid")
		if err != nil || theirs == own {
			t.Fatalf("%s is not separate from this machine: %v", b.Name, err)
		}
	}

	h.Exec("systemd-run", "--quiet", "-p", "StandardOutput=file:/root/shutdown.log", "sh", "-c", string(line[1]))
	h.l.Eventually(3*time.Minute, "all boards are off", func() error {
		for name, init := range inits {
			if _, err := os.Stat(init); err == nil {
				return errors.New(name + " is on")
			}
		}
		return nil
	})
}

// TestFromDocker makes a Docker host the master of a cluster, and moves its projects while PostgreSQL is under load. It
// then switches the cluster off and on, and exports the projects to Docker again.
func TestFromDocker(t *testing.T) {
	entrypoint, scriptErr := os.ReadFile("../../testdata/iot/db.sh")
	image, imageErr := exec.Command("../lab/images", "real").Output()
	if err := errors.Join(scriptErr, imageErr); err != nil {
		t.Fatal(err)
	}
	l := &laptop{Lab: lab.Up(t, 1, lab.Options{Base: "docker"}), t: t}
	host := dockerHost{Board: l.Board(1), l: l}
	other := dockerHost{Board: l.Add(lab.Options{Base: "trixie"}), l: l}
	for _, b := range l.Boards() {
		b.Exec("sh", "-c", "systemctl is-system-running --wait >/dev/null || :")
		l.pipe(os.Getenv(programVariable), b, "cat >/usr/local/bin/piccolo; chmod +x /usr/local/bin/piccolo")
	}
	host.Exec("sh", "-ec", shareDockersLayers)
	l.pipe(strings.TrimSpace(string(image)), host.Board, "docker load")
	if o := host.do(dockerProjects, string(entrypoint)); o.Code != 0 {
		t.Fatal("cannot start the projects in Docker")
	}
	host.want(0, "piccolo init --name board1 --advertise "+host.Address())
	token := strings.TrimSpace(host.want(0, "piccolo token create --role sub -o json | sed -n 's/.*\"token\": *\"\\([^\"]*\\)\".*/\\1/p'"))
	other.want(0, fmt.Sprintf("piccolo join %s --token %s --name board2 --role sub", host.Address(), token))

	// Each step needs what the earlier ones have left.
	step := func(name string, run func(t *testing.T, host, other dockerHost)) {
		passed := t.Run(name, func(t *testing.T) {
			l := &laptop{Lab: l.With(t), t: t}
			host := dockerHost{Board: l.Board(1), l: l}
			defer func() {
				if t.Failed() {
					host.do("set +e; cat move.log; journalctl -u piccolo-from-docker | tail -n 30; piccolo volume ls; piccolo ps")
				}
			}()
			run(t, host, dockerHost{Board: l.Board(2), l: l})
		})
		if !passed {
			t.FailNow()
		}
	}
	const inDocker, inCluster = "docker exec farm-db-1 psql", "piccolo exec farm/db -- psql"
	farm := host.want(0, containers("farm"))
	step("nothing happens without consent", func(t *testing.T, host, other dockerHost) {
		host.want(4, "cd farm; piccolo up -d --yes", "volume farm_db", "sudo piccolo up --from-docker")
		host.want(2, "cd farm; piccolo up --from-docker", "use --yes")
		host.want(0, "cd farm; piccolo up --from-docker --dry-run", "mqtt:/data", "pushed from Docker", "5432/tcp",
			"Then its containers stop")
		host.want(0, "cd photos; piccolo up --from-docker --dry-run", "copied to the same path on board2")
		o := host.do("cd /; setpriv --reuid 65534 env -u HOME piccolo up --from-docker")
		host.l.contains(o.Err, "sudo piccolo up --from-docker")
		host.wantDockerServes("farm", farm)
	})
	for _, signal := range []string{"INT", "KILL"} {
		step("Docker serves after SIG"+signal, func(t *testing.T, host, other dockerHost) {
			host.holdMove("farm", "db")
			host.want(0, "kill -"+signal+" $(cat move.pid); docker exec farm-last-1 rm /dev/shm/hold")
			host.wantDockerServes("farm", farm)
			host.wantRows(inDocker)
			host.want(0, "cat move.log")
		})
	}
	step("Docker serves after a power cut", func(t *testing.T, host, other dockerHost) {
		host.holdMove("farm", "db")
		host.PowerCut()
		host.boot()
		host.wantDockerServes("farm", farm)
		host.wantRows(inDocker)
		for _, h := range []dockerHost{host, other} {
			h.want(0, `test -z "$(podman volume ls -q | tee /dev/stderr)"`)
		}
	})
	step("the database moves under load", func(t *testing.T, host, other dockerHost) {
		host.want(0, "docker exec farm-mqtt-1 mosquitto_pub -t barn/light -m on -r -q 1") // saved only when it stops
		host.want(0, "cd farm; piccolo up --from-docker --yes", "App farm is running", "docker update --restart always farm-mqtt-1")
		host.wantRows(inCluster)
		host.want(0, "piccolo exec farm/mqtt -- mosquitto_sub -t 'barn/#' -C 2 -W 5", "closed", "on")
		host.want(0, "cd farm; piccolo up", "up to date")
	})

	photos := host.want(0, containers("photos"))
	step("Docker serves if the app fails", func(t *testing.T, host, other dockerHost) {
		host.want(4, `cd photos; echo 'services: {web: {command: "false"}}' >broken.yaml
			piccolo up --from-docker --yes -f compose.yaml -f broken.yaml`, "Docker serves photos again")
		host.wantDockerServes("photos", photos)
		host.want(0, "curl -fsS -o /dev/null http://127.0.0.1:8080/2026/1.jpg")
		host.want(4, "cd photos; piccolo up", "--from-docker")
	})
	step("the photos are on the node before the downtime", func(t *testing.T, host, other dockerHost) {
		const inodes = "stat -c '%i %Z' %s/2026/*.jpg"
		host.want(0, "docker exec photos-web-1 sh -c 'echo late >/var/www/html/late'")
		host.holdMove("photos", "web")
		staged := other.Exec("sh", "-c", strings.Replace(inodes, "%s", "/srv/piccolo-apps/photos/library.piccolo-new-*", 1))
		host.want(0, `for dir in photos/library /srv/albums /.lab/system/docker/volumes/photo{s_thumbs,-tags}/_data; do
			rm $dir/doomed; echo new >$dir/added; done; echo 8 >photos/counter
			docker exec photos-last-1 rm /dev/shm/hold; date +%s.%N`)
		host.until("the move has ended", "test -e move.code")
		host.want(0, "cat move.log; date +%s.%N; exit $(cat move.code)", "App photos is running", "old copy")
		moved := other.Exec("sh", "-c", strings.Replace(inodes, "%s", "/srv/piccolo-apps/photos/library", 1))
		if n := strings.Count(staged, "\n"); n != 150 || moved != staged {
			t.Errorf("%d photos were staged, and they were kept: %t; want 150 and true", n, moved == staged)
		}

		want := host.Exec("docker", "run", "--rm", "--volumes-from", "photos-web-1:ro", "localhost/real:1", "sh", "-c", photoFiles)
		if got := host.Exec("piccolo", "exec", "photos/web", "--", "sh", "-c", photoFiles); got != want {
			host.do(`diff <(echo "$1") <(echo "$2")`, got, want)
			t.Error("the app's files differ from Docker's")
		}
		host.want(0, "curl -fsS http://127.0.0.1:8080/added", "new")
		host.want(0, "cd photos; piccolo up --dry-run 2>&1 | tee /dev/stderr | { ! grep -i 'deliver \\./\\|differs'; }", "nothing would change")
	})
	step("a move whose app starts is completed after a power cut", func(t *testing.T, host, other dockerHost) {
		host.startMove("notes")
		host.until("the app is starting", "test -e move.code || piccolo exec notes/gate -- true")
		host.want(0, "cat move.log; test ! -e move.code", "used in place")
		host.PowerCut()
		host.boot()
		host.until("the gate opens", "piccolo exec notes/gate -- touch /dev/shm/open")
		host.until("the move is settled", settled)
		host.want(0, "piccolo exec notes/gate -- cat /text/list /notes/list", "milk", "eggs")
		host.wantRows(inCluster)
		if running := host.want(0, "docker ps --format '{{.Names}}'"); running != "load\n" {
			t.Errorf("after the boot, Docker runs %q, want only the load", running)
		}
		host.want(0, "piccolo down notes") // its gate would be closed after the next boot
	})
	step("the cluster is switched off, and on with its master last", func(t *testing.T, host, other dockerHost) {
		const placement = "piccolo ps | awk '/farm|photos/ {print $1, $2, $4}'"
		placed := host.want(0, placement, "board2 photos-web-1", "running")
		files := host.Exec("piccolo", "exec", "photos/web", "--", "sh", "-c", photoFiles)

		host.runNUTsCommand()
		other.Start()
		other.until("the sub serves without a master", "curl -fsS -m 5 -o /dev/null http://127.0.0.1:8080/2026/1.jpg")
		host.boot()
		host.until("the cluster has returned", "piccolo node shutdown | grep 'The cluster has returned'")

		host.want(0, "cat shutdown.log; ! grep Warning shutdown.log", "The masters are powering off")
		host.wantRows(inCluster)
		host.want(0, "piccolo exec farm/mqtt -- mosquitto_sub -t 'barn/#' -C 2 -W 5", "closed", "on")
		if now := host.want(0, placement); now != placed {
			t.Errorf("got the instances\n%swant\n%s", now, placed)
		}
		if host.Exec("piccolo", "exec", "photos/web", "--", "sh", "-c", photoFiles) != files {
			t.Error("the files of photos have changed")
		}
	})
	step("both projects are exported, and run under Docker", func(t *testing.T, host, other dockerHost) {
		host.want(0, "docker tag localhost/real:1 debian:trixie-slim") // the lab cannot pull the image that unpacks
		host.want(0, "piccolo exec farm/mqtt -- mosquitto_pub -t barn/gate -m ajar -r -q 1")
		host.want(0, "piccolo exec photos/web -- sh -c 'echo newest >/var/www/html/newest'")
		want := host.Exec("piccolo", "exec", "photos/web", "--", "sh", "-c", photoFiles)
		for _, app := range []string{"farm", "photos"} {
			host.want(0, fmt.Sprintf("piccolo app stop %s; piccolo app export %[1]s %[1]s-export", app))
			host.want(0, "cd "+app+"-export; docker compose --progress quiet up -d")
		}

		const inFarm = "docker compose --project-directory farm-export exec -T "
		host.wantRows(inFarm + "db psql")
		host.want(0, inFarm+"mqtt mosquitto_sub -t 'barn/#' -C 3 -W 5", "closed", "on", "ajar")
		host.until("Docker serves the photos", "curl -fsS -m 5 http://127.0.0.1:8080/newest")
		other.want(0, "curl -fsS -m 5 http://"+host.Address()+":8080/newest", "newest")
		got := host.Exec("docker", "compose", "--project-directory", "/root/photos-export", "exec", "-T", "web",
			"sh", "-c", photoFiles)
		if got != want {
			host.do(`diff <(echo "$1") <(echo "$2")`, got, want)
			t.Error("the exported files differ from the app's")
		}
		host.want(0, "for app in farm photos; do docker compose --project-directory $app-export down; done")
	})
	step("the way back works", func(t *testing.T, host, other dockerHost) {
		host.want(0, `cd farm; piccolo down farm; docker compose -p farm start
			docker update --restart always farm-mqtt-1; docker update --restart unless-stopped farm-db-1 farm-last-1`)
		host.wantDockerServes("farm", farm)
		host.until("the database has its rows", inDocker+" -AtU postgres -c 'TABLE rows' | grep -x $(head -n 1 expected)")
	})
}

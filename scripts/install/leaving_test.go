//go:build lab && long

package install

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// leavingCompose has every kind of data. The anonymous volume of db is inside its protected one, and pause has an
// image that is only on its node. web writes each number to a volume and then to a project directory.
const leavingCompose = `services:
  db:
    image: localhost/real:1
    command: [sh, /db.sh]
    stop_signal: SIGINT
    secrets: [db-password]
    volumes: [db:/var/lib/postgresql, /var/lib/postgresql/data, ./db.sh:/db.sh:ro]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 2m}
  web:
    image: localhost/real:1
    user: www-data
    init: true
    command: [sh, /conf/web.sh]
    ports: ["8080:8080"]
    depends_on: {db: {condition: service_healthy}}
    volumes:
      - counter:/counter
      - /anonymous
      - ./site:/site
      - ./state.txt:/state.txt
      - ./conf:/conf:ro
      - ./photos:/photos:ro
      - /srv/uploads:/uploads
    x-piccolo: {secret_env: {PGPASSWORD: db-password}, pin: board2}
  pause:
    image: localhost/pause:1
    x-piccolo: {pin: board1}
volumes:
  db: {x-piccolo: {copies: 1, size: 256M}}
  counter:
secrets:
  db-password: {file: db-password}
`

const leavingProject = `mkdir farm; cd farm; mkdir site conf photos
printf %s "$1" >compose.yaml; printf %s "$2" >db.sh; printf %s 'pa$$ "word' >db-password
echo first >state.txt; echo key >conf/key; head -c 3M /dev/urandom >photos/cow.jpg; sha256sum photos/* >conf/sums
cat >conf/web.sh <<'END'
set -e
busybox httpd -p 8080 -h /site
psql -h db -U postgres -c 'CREATE TABLE IF NOT EXISTS rows (n int PRIMARY KEY)'
while sleep 0.05; do
  n=$(psql -qAt -h db -U postgres -c 'INSERT INTO rows SELECT coalesce(max(n), 0) + 1 FROM rows RETURNING n') || continue
  for dir in /counter /site; do echo $n >$dir/next-$n; mv $dir/next-$n $dir/n; done
done
END
chmod -R go+rX .; chmod 666 state.txt; chmod 600 conf/key
piccolo up
piccolo exec -u root web -- sh -ec 'echo second >/state.txt; echo kept >/anonymous/file; echo Welcome >/site/index.html
  cd /uploads; echo photo >a; chown 123:456 a; chmod 2640 a; ln a b; ln -s /nowhere c; truncate -s 1G holes'
`

// leavingFacts prints what must be the same under Docker.
const leavingFacts = `cd /; sha256sum -c conf/sums; cat conf/key state.txt anonymous/file site/index.html; echo "$PGPASSWORD"
stat -c '%n %u:%g %a %h %s' conf/key state.txt anonymous/file uploads/*; stat -c '%n %u:%g %a' counter site anonymous uploads
test "$(du -k uploads/holes | cut -f1)" -lt 100`

// checkOneState compares the numbers in two archives, before any service has changed them.
const checkOneState = `number() { tar -xOf "archives/$1.tar" ./n | tail -1; }
echo "$(number counter) $(number site)"
test "$(number counter)" -gt 0; test "$(($(number counter) - $(number site)))" -ge 0; test "$(($(number counter) - $(number site)))" -le 1
`

// TestLeaving follows docs/leaving.md as a user who is not root, while the app writes. The lab has no internet access, so
// its own Debian image stands in for the one that unpacks the archives.
func TestLeaving(t *testing.T) {
	entrypoint, scriptErr := os.ReadFile("../../testdata/iot/db.sh")
	found, imageErr := exec.Command("../lab/images", "real").Output()
	if err := errors.Join(scriptErr, imageErr); err != nil {
		t.Fatal(err)
	}
	l, image := newLaptop(t, "trixie", "trixie"), strings.TrimSpace(string(found))
	l.must("install", "pi@"+l.Board(1).Address(), "pi@"+l.Board(2).Address())
	l.must("image", "push", image)
	l.Board(1).Exec("sh", "-ec", `tar -chC /usr/bin catatonit | podman import -q -c 'CMD ["/catatonit", "-P"]' - localhost/pause:1`)

	host := l.Add(lab.Options{Base: "docker"})
	host.Exec("sh", "-ec", "systemctl is-system-running --wait >/dev/null || :; useradd -m -G docker anna")
	host.Exec("sh", "-ec", shareDockersLayers)
	l.pipe(image, host, "docker load; docker tag localhost/real:1 debian:trixie-slim; docker rmi localhost/real:1")
	l.pipe(os.Getenv(programVariable), host, "cat >/usr/local/bin/piccolo; chmod +x /usr/local/bin/piccolo")
	asAnna := func(script string, args ...string) string {
		t.Helper()
		line := []string{"setpriv", "--reuid=anna", "--regid=anna", "--init-groups", "env", "-C", "/home/anna", "HOME=/home/anna"}
		o := host.Do(append(append(line, "bash", "-eo", "pipefail", "-c", script, "bash"), args...)...)
		t.Logf("$ %.100s\n%s%s", script, o.Err, o.Out)
		if o.Code != 0 {
			logs := host.Do("sh", "-c", "cd /home/anna/farm-export && cat compose.yaml && docker compose logs --tail 20")
			t.Fatalf("exit code %d, want 0\n%s%s", o.Code, logs.Err, logs.Out)
		}
		return o.Out
	}
	asAnna(`piccolo login "$1" --token-file - <<<"$2"`, l.Board(1).Address(), l.Board(1).Exec("cat", "/var/lib/piccolo/admin.token"))
	l.Board(2).Exec("mkdir", "-p", "/srv/uploads")
	asAnna(leavingProject, leavingCompose, string(entrypoint))
	want := asAnna(`piccolo exec farm/web -- sh -ec "$1"`, leavingFacts)
	acknowledged := strings.TrimSpace(asAnna(`piccolo exec farm/db -- psql -AtU postgres -c 'SELECT max(n) FROM rows'`))

	// The project that the app came from has left a volume with older data.
	asAnna(`docker run --rm --network none -v farm_db:/db debian:trixie-slim touch /db/older`)
	asAnna(`piccolo app export farm farm-export; cd farm-export; ` + checkOneState)
	asAnna(`cd farm-export; docker compose up -d`)
	if got := asAnna(`cd farm-export; docker compose exec -T web sh -ec "$1"`, leavingFacts); got != want {
		t.Errorf("under Docker, got\n%s\nwant\n%s", got, want)
	}
	asAnna(`cd farm-export
		test "$(docker compose exec -T db psql -AtU postgres -c "SELECT count(*) FROM rows WHERE n <= $1")" = "$1"
		test "$(docker compose exec -T web sh -c 'psql -Ath db -U postgres -c "SELECT count(*) = max(n) FROM rows"')" = t
		test "$(curl -sS --retry 5 --retry-all-errors http://127.0.0.1:8080/)" = Welcome
		docker compose ps --status running --services | grep -x pause`, acknowledged)

	// A later start keeps what the services have written since.
	asAnna(`cd farm-export
		docker compose exec -T db psql -U postgres -c 'CREATE TABLE later AS SELECT 42'
		docker compose exec -T web sh -c 'echo third >/state.txt'
		docker compose down -t 2; docker compose up -d --wait
		test "$(docker compose exec -T db psql -AtU postgres -c 'TABLE later')" = 42
		test "$(docker compose exec -T web cat /state.txt)" = third`)

	// The guide's way: with the app stopped, the export has every write.
	asAnna(`piccolo app stop farm; piccolo app export farm stopped; cd stopped; ` + checkOneState)
}

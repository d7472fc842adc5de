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

	"piccolo.io/piccolo/scripts/lab"
)

// farmOnDocker starts the page's project on the Docker host, and gives each service some data.
const farmOnDocker = `printf %s "$1" >compose.yaml; printf %s "$2" >~/admin.token
mkdir mosquitto site; echo secret >db-password; chmod 644 db-password
printf 'listener 1883\nallow_anonymous true\npersistence true\npersistence_location /mosquitto/data/\n' >mosquitto/mosquitto.conf
docker compose up --wait
docker compose exec -T db psql -U postgres -c 'CREATE TABLE readings AS SELECT 21.5 AS celsius'
docker compose exec -T mqtt mosquitto_pub -t barn/door -m closed -r -q 1
docker compose exec -T web sh -c 'echo Welcome to the farm >/var/www/html/index.html'
`

// withDataDirectory adds a second database and some uploads to the page's project. Both are in ./data, and come along as
// project files.
const withDataDirectory = `cat >compose.override.yaml <<END
services:
  ledger:
    extends: {file: compose.yaml, service: db}
    volumes: [./data/postgres:/var/lib/postgresql/data]
  web:
    volumes: [./data/uploads:/uploads]
END
mkdir -p data/postgres data/uploads; echo first >data/uploads/title
for n in $(seq 20); do echo "page $n" >data/uploads/$n.md; head -c 50000 /dev/urandom >data/uploads/$n.jpg; done
(cd data/uploads; sha256sum *.md *.jpg) >~/uploads.sums
docker compose up --wait ledger
docker compose exec -T ledger psql -U postgres -c 'CREATE TABLE sales AS SELECT generate_series(1, 1000) AS n'
`

// fromFreshClone deletes the local data, deploys twice from a copy of what Git would track, and checks every file and row.
const fromFreshClone = `set -x
databaseFiles() { piccolo exec farm/ledger -- find /var/lib/postgresql/data -type f ! -name pg_internal.init | sort; }
piccolo exec ledger psql -U postgres -c 'INSERT INTO sales SELECT generate_series(1001, 2000)'
databaseFiles >~/database.files
rm -r data site
mkdir ~/clone; cp -r . ~/clone/farm; cd ~/clone/farm
mkdir -p site data/postgres data/uploads; touch site/.gitkeep data/postgres/.gitkeep
echo second >data/uploads/title
piccolo up 2>&1 | tee ~/output
grep -q 'the node keeps 40 files .* --remove-files' ~/output
echo third >data/uploads/title
piccolo up --keep-files --force-recreate
test "$(piccolo exec web cat /uploads/title)" = third
piccolo exec -i web sh -c 'cd /uploads; sha256sum --quiet -c' <~/uploads.sums
test -z "$(databaseFiles | comm -13 - ~/database.files)"
test "$(piccolo exec ledger psql -AtU postgres -c 'SELECT count(DISTINCT n) FROM sales')" = 2000
test "$(piccolo exec db psql -AtU postgres -c 'TABLE readings')" = 21.5
test "$(piccolo exec web cat /var/www/html/index.html)" = 'Welcome to the farm'
`

// TestFromCompose follows docs/from-compose.md on a Docker host beside a cluster of two nodes. The lab has no internet
// access, so Debian's PostgreSQL, Mosquitto and nginx replace the official images.
func TestFromCompose(t *testing.T) {
	page, pageErr := os.ReadFile("../../docs/from-compose.md")
	entrypoint, scriptErr := os.ReadFile("../../testdata/iot/db.sh")
	found, imageErr := exec.Command("../lab/images", "real").Output()
	if err := errors.Join(pageErr, scriptErr, imageErr); err != nil {
		t.Fatal(err)
	}
	if words := len(strings.Fields(string(page))); words > 800 {
		t.Errorf("the page has %d words, want at most 800", words)
	}
	const standIn = "localhost/real:1\n    command: "
	text := strings.NewReplacer("10.0.0.", "10.77.0.", "/usr/share/nginx/html", "/var/www/html", " debian ", " localhost/real:1 ",
		"docker.io/library/postgres:17", standIn+fmt.Sprintf("[sh, -c, %q]\n    stop_signal: SIGINT", strings.ReplaceAll(string(entrypoint), "$", "$$")),
		"docker.io/library/eclipse-mosquitto:2", standIn+"[sh, -c, 'chown mosquitto /mosquitto/data; exec mosquitto -c /mosquitto/config/mosquitto.conf']",
		"docker.io/library/nginx:stable", standIn+"[nginx, -g, 'daemon off;']",
	).Replace(string(page))
	blocks := regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(text, -1)

	l, image := newLaptop(t, "trixie", "trixie"), strings.TrimSpace(string(found))
	l.must("install", "pi@"+l.Board(1).Address(), "pi@"+l.Board(2).Address())
	l.must("image", "push", image)
	host := l.Add(lab.Options{Base: "docker"})
	host.Exec("sh", "-ec", "systemctl is-system-running --wait >/dev/null || :; systemctl start docker; mkdir /root/farm")
	l.pipe(image, host, "docker load")
	l.pipe(os.Getenv(programVariable), host, "cat >/usr/local/bin/piccolo; chmod +x /usr/local/bin/piccolo")
	shell := func(script string, args ...string) []string {
		return append([]string{"env", "-C", "/root/farm", "HOME=/root", "bash", "-eo", "pipefail", "-c", script, "bash"}, args...)
	}
	host.Exec(shell(farmOnDocker, blocks[0][1], l.Board(1).Exec("cat", "/var/lib/piccolo/admin.token"))...)
	host.Exec(shell(withDataDirectory)...)

	for _, block := range blocks[1:] {
		for _, step := range strings.Split("\n"+block[1], "\n$ ")[1:] {
			lines := strings.Split(strings.TrimSpace(step), "\n")
			o := host.Do(shell(lines[0])...)
			t.Logf("$ %s\n%s%s", lines[0], o.Err, o.Out)
			if want := strings.Join(lines[1:], "\n"); o.Code != 0 || !strings.Contains(o.Out, want) {
				t.Fatalf("exit code %d, want 0 and %q", o.Code, want)
			}
		}
	}

	o := host.Do(shell(fromFreshClone)...)
	t.Logf("%s%s", o.Err, o.Out)
	if o.Code != 0 {
		t.Errorf("exit code of the deploys from a fresh clone = %d, want 0", o.Code)
	}
}

// pipe runs a script on a board, with a file of this machine as its input.
func (l *laptop) pipe(file string, b *lab.Board, script string) {
	l.t.Helper()
	content, err := os.ReadFile(file)
	l.check(err)
	if o := b.DoWith(string(content), "sh", "-ec", script); o.Code != 0 {
		l.t.Fatalf("%s: exit code %d\n%s", script, o.Code, o.Err)
	}
}

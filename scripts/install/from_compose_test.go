//go:build lab && long

package install

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// farmOnDocker starts the page's project on the Docker host, and gives each service some data.
const farmOnDocker = `printf %s "$1" >compose.yaml; printf %s "$2" >~/admin.token
mkdir mosquitto site; echo secret >db-password; chmod 644 db-password
printf 'listener 1883\nallow_anonymous true\npersistence true\npersistence_location /mosquitto/data/\n' >mosquitto/mosquitto.conf
docker compose --progress quiet up --wait
docker compose exec -T db psql -U postgres -c 'CREATE TABLE readings AS SELECT 21.5 AS celsius'
docker compose exec -T mqtt mosquitto_pub -t barn/door -m closed -r -q 1
docker compose exec -T web sh -c 'echo Welcome to the farm >/usr/share/nginx/html/index.html'
`

// withDataDirectory adds a second database and some uploads to the page's project. Both are in ./data.
const withDataDirectory = `cat >compose.override.yaml <<END
services:
  ledger:
    extends: {file: compose.yaml, service: db}
    restart: "no"
    volumes: [./data/postgres:/var/lib/postgresql/data]
  web:
    volumes: [./data/uploads:/uploads]
END
mkdir -p data/postgres data/uploads; echo first >data/uploads/title
for n in $(seq 20); do echo "page $n" >data/uploads/$n.md; head -c 50000 /dev/urandom >data/uploads/$n.jpg; done
(cd data/uploads; sha256sum *.md *.jpg) >~/uploads.sums
docker compose --progress quiet up --wait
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
test "$(piccolo exec web cat /usr/share/nginx/html/index.html)" = 'Welcome to the farm'
`

// varying matches what differs between the page and the lab: spaces, sizes, times and the names of nodes.
var varying = regexp.MustCompile(`\s+|[\d.]+( ?[KMG]?i?B|m?s)\b|\b(pi|board)\d|10\.\d+\.0\.\d+`)

// TestFromCompose follows docs/from-compose.md on a Docker host beside a cluster of two nodes. The lab's registry
// serves Debian's PostgreSQL, Mosquitto and nginx under the names of the official images.
func TestFromCompose(t *testing.T) {
	page, err := os.ReadFile("../../docs/from-compose.md")
	if err != nil {
		t.Fatal(err)
	}
	if words := len(strings.Fields(string(page))); words > 800 {
		t.Errorf("the page has %d words, want at most 800", words)
	}
	// The test is root, and has no terminal.
	text := strings.NewReplacer("10.0.0.", "10.77.0.", "$ sudo -E piccolo up --from-docker", "$ piccolo up --from-docker --yes",
		"Move farm to the cluster? [y/N] y\n", "").Replace(string(page))
	blocks := regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(text, -1)

	l := newLaptop(t, "trixie", "trixie")
	host := l.Add(lab.Options{Base: "docker"})
	moveTags := l.serveImages()
	l.must("install", "pi@"+l.Board(1).Address(), "pi@"+l.Board(2).Address())
	host.Exec("sh", "-ec", `systemctl is-system-running --wait >/dev/null || :; mkdir -p /root/farm /etc/docker
		echo "$1" >/etc/docker/daemon.json; systemctl restart docker`,
		"sh", fmt.Sprintf(`{"registry-mirrors": ["http://%s"], "insecure-registries": [%[1]q]}`, registryAddress))
	l.pipe(os.Getenv(programVariable), host, "cat >/usr/local/bin/piccolo; chmod +x /usr/local/bin/piccolo")
	shell := func(script string, args ...string) []string {
		return append([]string{"env", "-C", "/root/farm", "HOME=/root", "bash", "-eo", "pipefail", "-c", script, "bash"}, args...)
	}
	host.Exec(shell(farmOnDocker, blocks[0][1], l.Board(1).Exec("cat", "/var/lib/piccolo/admin.token"))...)
	host.Exec(shell(withDataDirectory)...)
	moveTags() // the app starts only with the images that Docker has

	for _, block := range blocks[1:] {
		for _, step := range strings.Split("\n"+block[1], "\n$ ")[1:] {
			lines := strings.Split(strings.TrimSpace(step), "\n")
			o := host.Do(shell("exec 2>&1; " + lines[0])...)
			t.Logf("$ %s\n%s", lines[0], o.Out)
			if o.Code != 0 {
				t.Fatalf("exit code %d, want 0", o.Code)
			}
			for _, want := range lines[1:] {
				want, _, _ = strings.Cut(want, "…")
				if !strings.Contains(varying.ReplaceAllString(o.Out, ""), varying.ReplaceAllString(want, "")) {
					t.Errorf("the output lacks %q", want)
				}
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

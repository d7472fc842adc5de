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

//go:build lab && long

package system

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

const homeApp = `
name: home
services:
  mqtt:
    image: localhost/real:1
    command: [mosquitto, -c, /mosquitto/config/mosquitto.conf]
    volumes: ["./mosquitto/config:/mosquitto/config:ro"]
  db:
    image: localhost/real:1
    command: [sh, /scripts/db.sh]
    stop_signal: SIGINT
    secrets: [db-password]
    volumes: ["./scripts:/scripts:ro", "./data:/var/lib/postgresql/data", "./settings.ini:/settings.ini", "./photos:/photos"]
    deploy: {placement: {constraints: [node.role==sub]}}
    x-piccolo:
      rules: [{do: exec, user: postgres, command: [psql, -c, "insert into t values (current_user)"]}]
  notes:
    image: localhost/real:1
    init: true
    user: "1234"
    command: [sleep, infinity]
    volumes: ["./notes:/notes"]
    x-piccolo: {copies: 0, size: 64m}
secrets:
  db-password: {file: password}
`

// homeFiles creates the rest of the project. Mosquitto listens on 1884 only if it has its whole directory.
const homeFiles = `
cat >compose.yaml; mkdir -p mosquitto/config/conf.d scripts data photos notes; touch data/.gitkeep
echo include_dir /mosquitto/config/conf.d >mosquitto/config/mosquitto.conf
printf 'listener 1884\nallow_anonymous true\n' >mosquitto/config/conf.d/listener.conf
cp "$ROOT/testdata/iot/db.sh" scripts; echo hunter2 >password
echo first | tee settings.ini photos/index notes/index; head -c 3000000 /dev/urandom >photos/cat.jpg
`

// TestProjectComesAlong deploys a project from a directory that the boards cannot see.
func TestProjectComesAlong(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{Base: "trixie"})
	f, master, sub, home := &fleet{cluster: &cluster{Lab: l, t: t}}, l.Board(1), l.Board(2), t.TempDir()
	root, err := filepath.Abs("../..")
	runtest.OK(t, err)
	bin, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), root+"/bin/piccolo"))
	runtest.OK(t, err)
	shell := func(script string) []string {
		return []string{"env", "HOME=" + home, "XDG_CONFIG_HOME=", "P=" + bin, "ROOT=" + root, "sh", "-ec", "mkdir -p ~/home; cd ~/home; " + script}
	}
	laptop := func(stdin, script string, want expectation) {
		t.Helper()
		t.Logf("%s\n%+v", script, f.expectWith(l.Switch(), stdin, want, shell(script)...))
	}
	prints := func(script, want string) {
		t.Helper()
		f.Eventually(2*time.Minute, script, func() error {
			if out, err := l.Switch().TryExec(t.Context(), shell(script)...); err != nil || strings.Join(strings.Fields(out), " ") != want {
				return fmt.Errorf("got %q, %v; want %q\n%s", out, err, want, master.Do("piccolo", "app", "show", "home").Out)
			}
			return nil
		})
	}
	const sql = "$P exec -u postgres home/db -- psql -qAtc "
	intact := func(port string) {
		t.Helper()
		prints(sql+"'select * from t'", "postgres")
		prints("$P exec home/db -- cat /settings.ini /photos/index; $P exec home/notes -- cat /notes/index", "first edited first edited first edited")
		prints("$P exec home/db -- mosquitto_pub -h mqtt -q 1 -t a -m b -p "+port, "")
	}

	hosts := &lab.Cluster{Script: l.Script, Hosts: []*lab.Host{l.Host(1, 0), l.Host(2, 0)}}
	for _, b := range l.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
	}
	runtest.OK(t, postgres.LoadImage(t.Context(), hosts, hosts.Hosts))
	f.enrol(1)
	laptop(master.Exec("cat", dataDir+"/admin.token"), "$P login "+master.Address()+" --token-file -", ok())
	laptop(homeApp, homeFiles+"$P deploy", ok("copying ./photos to board2"))
	sub.Exec("test", "!", "-e", home)
	prints("$P exec home/db -- pg_isready -qh 127.0.0.1", "")
	laptop("", sql+"'create table t (name text)'; $P rule run home/db/exec", ok())
	laptop("", "$P exec home/db -- cat /photos/cat.jpg | cmp - photos/cat.jpg", ok())

	// One-off commands, beside a running service and in place of a stopped one.
	laptop("edited\n", "$P app run -i notes -- tee -a /notes/index", ok("edited"))
	laptop("", "$P app run --entrypoint sh -e CODE=7 db -- -c 'mosquitto_pub -h mqtt -p 1884 -t a -m b && exit $CODE' || echo code $?", ok("code 7"))
	laptop("", `script -qec "$P app run -it db -- tty" /dev/null`, ok("/dev/pts/"))
	laptop("", "$P app stop home db", ok())
	prints("$P app show home | grep -o Stopped | uniq", "Stopped")
	laptop("edited\n", "$P app run -i home/db -- sh -ec 'tee -a /settings.ini /photos/index; mosquitto_pub -h mqtt -p 1884 -t a -m b'", ok("edited"))
	laptop("", "$P app start home db; $P audit ls", ok("home/notes/1: tee", "fill volume"))
	if names := sub.Exec("podman", "ps", "-a", "--format", "{{.Names}}"); strings.Contains(names, "-run-") {
		t.Errorf("a one-off container is left:\n%s", names)
	}
	intact("1884")

	laptop("", "cp -r . ../other; cd ../other; $P deploy", ok("up to date"))
	laptop("", "cd ../other; echo second | tee settings.ini photos/index notes/index; $P deploy",
		fails(4, "nothing was deployed", "./settings.ini", "./photos/index", "./notes/index"))
	laptop("", "$P app config home | $P deploy -f -", ok("up to date"))
	laptop("", "sed -i s/1884/1885/ mosquitto/config/conf.d/*; echo >>scripts/db.sh; echo new | tee photos/new notes/new; $P deploy", ok("revision 2"))
	intact("1885")
	prints("$P exec home/db -- cat /photos/new; $P exec home/notes -- cat /notes/new", "new new")
	laptop("", "$P app rollback home", ok())
	intact("1884")
	prints("$P exec home/db -- ls /photos", "cat.jpg index")

	master.Spawn("piccolo", "node", "reboot", "--all", "--yes")
	for range l.Boards() {
		f.Eventually(3*time.Minute, "the next board shuts down", func() error {
			for _, b := range l.Boards() {
				if !isOn(b) {
					b.Start()
					return nil
				}
			}
			return fmt.Errorf("%s", tail(master.Console(), 10))
		})
	}
	prints("$P node reboot | grep -o ^Rebooted", "Rebooted")
	intact("1884")

	sub.PowerCut()
	f.shows(master, "app show home", "Lost")
	sub.Start()
	intact("1884")

	laptop("", "$P app rm home", ok())
	f.shows(master, "volume ls home", "/srv/piccolo-apps/home/data")
	f.shows(master, "volume show home/data", "/srv/piccolo-apps/home/data")
	laptop("", "$P deploy --detach", ok())
	intact("1885")
}

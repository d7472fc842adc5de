//go:build lab && long

package system

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// bareApp has no shell, a small tmpfs and a mounted file.
const bareApp = `name: bare
services:
  web:
    image: localhost/web:1
    user: "1000"
    tmpfs: ["/small:size=1m"]
    configs: [motd]
    x-piccolo: {pin: board2}
configs: {motd: {content: hello}}
`

// laptop runs shell scripts on the switch, in a directory of their own.
type laptop struct {
	*cluster
	home, bin string
}

func (l laptop) run(want expectation, script string) string {
	l.t.Helper()
	const forward = `forward() { piccolo port-forward "$@" 2>forward.log & pid=$!; trap 'kill $pid; wait $pid; cat forward.log' EXIT
		timeout 60 sh -c 'until grep -q . forward.log; do sleep 0.1; done'; }; `
	out := l.expect(l.Switch(), want, "env", "HOME="+l.home, "XDG_CONFIG_HOME=", "PGPASSWORD=hunter2",
		"PATH="+filepath.Dir(l.bin)+":"+os.Getenv("PATH"), "sh", "-ec", "cd; "+forward+script)
	l.t.Logf("$ %s\n%.1500s%.500s", script, out.Out, out.Err)
	return out.Out
}

// TestDailyWork uses the IoT backend from a laptop. PostgreSQL runs on a sub behind NAT.
func TestDailyWork(t *testing.T) {
	archive, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	bin, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}}
	f.Behind(f.Board(2))
	f.enrol(1)
	l := laptop{f.cluster, t.TempDir(), bin}
	if err := os.CopyFS(l.home+"/iot", os.DirFS("../../testdata/iot")); err != nil {
		t.Fatal(err)
	}
	token := strings.TrimSpace(f.Board(1).Exec("cat", dataDir+"/admin.token"))
	l.expectWith(l.Switch(), token, ok(), "env", "HOME="+l.home, "XDG_CONFIG_HOME=", bin, "login", f.Board(1).Address(), "--token-file", "-")
	l.deploy(bareApp, ok())
	l.copyFiles()
	l.rights()
	l.uploadWhileLeaderRestarts()
	l.run(ok("App iot is running"), "printf hunter2 | piccolo secret create db-password -; piccolo node label board2 disk=ssd; "+
		"piccolo image push "+strings.TrimSpace(string(archive))+"; piccolo deploy iot")
	l.database()
	l.revisions()
	l.oneService()
}

// inBareApp changes to the root directory of the container of bareApp.
const inBareApp = `cd "/proc/$(podman inspect -f '{{.State.Pid}}' "$(podman ps -q --filter label=io.piccolo.app=bare)")/root"; `

func (l laptop) copyFiles() {
	l.run(ok("(?m)^600$"), `mkdir -p d/e; echo good >d/a; chmod 600 d/a; ln -s ../a d/e/l; head -c 20000000 /dev/urandom >big
		piccolo cp d bare/web:/small; piccolo cp bare/web/1:/small/d back; diff -r d back; test -L back/e/l
		piccolo cp big bare/web:/; piccolo cp bare/web:/big big2; cmp big big2; stat -c %a back/a`)
	l.run(ok("^good\n$"), "tar c -C d a | piccolo cp - bare/web:/piped; piccolo cp bare/web:/piped - | tar xO; test ! -e ./-")
	l.run(fails(4, "cannot write /small/d/a: no space left on device"), "piccolo cp big bare/web:/small/d/a")
	l.run(fails(4, "is mounted into the container"), "piccolo cp d/a bare/web:/motd")
	l.run(fails(4, "not a regular file"), "piccolo cp d/a bare/web:/dev/null")
	l.run(fails(2, "stays inside the container"), "piccolo cp d/a bare/web:/../../escaped")
	l.run(fails(3, "cannot read /nothing: no such file"), "piccolo cp bare/web:/nothing d/a")
	l.run(fails(3, "no running container"), "piccolo cp d/a bare/web/2:/a")
	l.run(fails(137), "truncate -s 20G huge; timeout -s KILL 3 piccolo cp huge bare/web:/big")
	l.run(ok(), "ln -s /etc d/etc; piccolo cp d bare/web:/small; piccolo cp d/a bare/web:/small/d/etc/copied; grep -q good d/a")
	l.Eventually(ready, "the failed copies have left nothing", func() error {
		_, err := l.Board(2).TryExec(l.t.Context(), "sh", "-ec", inBareApp+`ls -a . small/d; ! ls -a . small/d | grep piccolo-cp`)
		return err
	})
	l.expect(l.Board(2), ok(`^good\ngood\n1000 600\n20000000\n$`), "sh", "-ec",
		inBareApp+"cat small/d/a etc/copied; stat -c '%u %a' small/d/a; stat -c %s big; test ! -e /etc/copied")
}

func (l laptop) uploadWhileLeaderRestarts() {
	restarted := make(chan error, 1)
	go func() {
		const awaitUpload = `timeout 60 sh -c 'until ls .piccolo-cp-* 2>/dev/null; do sleep 0.02; done'`
		_, err := l.Board(2).TryExec(l.t.Context(), "sh", "-ec", inBareApp+awaitUpload)
		if err == nil {
			_, err = l.Board(1).TryExec(l.t.Context(), "systemctl", "restart", "piccolo")
		}
		restarted <- err
	}()
	l.run(ok("trying again"), "truncate -s 400000000 large; piccolo cp large bare/web:/large 2>&1")
	if err := <-restarted; err != nil {
		l.t.Fatalf("restart the leader during the upload: %v", err)
	}
	l.expect(l.Board(2), ok(`^400000000\n$`), "sh", "-ec", inBareApp+"stat -c %s large; rm large")
}

func (l laptop) rights() {
	l.run(ok(), `piccolo key create viewer --role viewer >viewer; piccolo key create plain --role operator >plain
		piccolo key create other --role operator --exec --app iot >other; piccolo key create own --role operator --exec --app bare >own
		for k in viewer plain other own; do mkdir "$k.d"; HOME=$PWD/$k.d piccolo login `+l.Board(1).Address()+` --token-file $k; done`)
	for _, key := range []string{"viewer", "plain", "other"} {
		for _, command := range []string{"cp d/a bare/web:/a", "cp bare/web:/motd m", "port-forward bare/web 0:8080"} {
			l.run(fails(6), "HOME=$PWD/"+key+".d timeout 60 piccolo "+command)
		}
	}
	l.run(fails(6), "HOME=$PWD/viewer.d piccolo app config bare")
	l.run(ok("hello"), `export HOME=$PWD/own.d; piccolo cp bare/web:/motd m; cat m
		forward bare/web 18080:8080; curl -fsS -o /dev/null http://127.0.0.1:18080/`)
	l.run(ok("own.*copy from.*bare/web:/motd.*ok", "copy to.*/small/d/a +conflict", "plain.*copy to.*denied", "own.*forward port.*bare/web:8080"), "piccolo audit ls --app bare")
}

func (l laptop) database() {
	const psql = "psql -h 127.0.0.1 -p 15432 -U postgres -At "
	l.run(ok("loaded\n", "1000000\n", "Forwarding 127.0.0.1:15432", "address already in use"), `forward iot/db 15432:5432
		echo loaded >in.csv; chmod 644 in.csv; piccolo cp in.csv iot/db:/tmp
		`+psql+`-c "create table t (x text)" -c "copy t from '/tmp/in.csv'" -c "copy t to '/tmp/out.csv'"
		piccolo cp iot/db:/tmp/out.csv .; cat out.csv
		seq 6 | xargs -P6 -I@ `+psql+`-c "select pg_sleep(1), @"
		`+psql+`-c "copy (select generate_series(1, 1000000)) to stdout" | wc -l
		! piccolo port-forward iot/db 15432:5432`)
	l.run(ok("cannot connect to port 1 in the container.*refused"), "forward iot/db 15432:1; ! "+psql+"-c 'select 1'")
}

func (l laptop) revisions() {
	text := l.run(ok("image: real:1\n", "db-password"), "piccolo app config iot | tee iot.yaml")
	if strings.Contains(text, "hunter2") || strings.Contains(text, "sha256") {
		l.t.Errorf("the file has a secret or a digest:\n%s", text)
	}
	l.run(ok("nothing would change", "up to date: revision 1"), "piccolo deploy --dry-run iot.yaml; piccolo deploy iot.yaml")
	const change = `- services.api.environment.VERSION: "1"\n\+ services.api.environment.VERSION: "2"\n`
	l.run(ok(change, "replaces +api/"), `sed -i '0,/VERSION: "1"/s//VERSION: "2"/' iot.yaml; piccolo deploy --dry-run iot.yaml`)
	l.run(ok(change, `\n2 .* api.environment.VERSION\n`), "piccolo deploy iot.yaml; piccolo app diff iot; piccolo app history iot")
	l.run(ok("Changed values: 0"), "HOME=$PWD/viewer.d piccolo app diff iot 1 2")
	l.run(fails(3, "no revision 9"), "piccolo app diff iot 9")
	l.run(ok("revision 1 is no longer current", "revision\": ?2"), `for r in 1 2; do curl -sk -H "Authorization: Bearer $(cat plain)" `+
		`-F compose.yaml=@iot.yaml "https://`+l.Board(1).Address()+`:7443/api/v1/console/deploy?if_revision=$r"; done`)
}

func (l laptop) oneService() {
	l.run(fails(3, `no service "nothing"`), "piccolo stop iot nothing")
	l.run(ok("Stopping cache"), "piccolo stop iot cache")
	l.shows(l.Board(1), "app show iot", `iot +Running`, `cache +1 +\S+ +Stopped`, `db +1 +board2 +Healthy`)
	l.run(ok("cache stopped"), "piccolo scale iot api=1; piccolo app ls; ! piccolo ps iot | grep -e bare -e cache")
	l.run(ok("App iot is running", "iot-cache-1"), "piccolo start iot cache; piccolo ps iot/cache")
	l.run(ok("app iot"), "piccolo events --app iot >events; tail -n 12 events; ! grep bare events")
	l.run(fails(3, "not found"), "piccolo events --app nothing")
}

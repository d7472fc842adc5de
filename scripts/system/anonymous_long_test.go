//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// declaringDatabase runs PostgreSQL from an image that declares two volumes. Its arguments are the app's name, the service's
// volumes, and the app's.
const declaringDatabase = `
name: %s
services:
  db:
    image: localhost/declaring:1
    command: [sh, /db.sh]
    stop_signal: SIGINT
    secrets: [db-password]
    volumes: [%s]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, start_period: 300s}
    deploy: {placement: {constraints: [node.hostname != board1]}}
secrets: {db-password: {external: true}}
volumes: {%s}
`

// declaring is a cluster with one such app at a time.
type declaring struct {
	*cluster
	app string
}

func (d declaring) put(mounts, volumes string, want expectation) {
	d.t.Helper()
	d.deploy(fmt.Sprintf(declaringDatabase, d.app, mounts, volumes), want)
}

func (d declaring) in(script string) lab.Output {
	return d.Board(1).Do("piccolo", "exec", d.app+"/db", "--", "sh", "-ec", script)
}

// prints waits until a script in the container prints want.
func (d declaring) prints(script, want string) {
	d.t.Helper()
	d.Eventually(recovery, script+" prints "+want, func() error {
		if out := d.in(script); strings.TrimSpace(out.Out) != want {
			return fmt.Errorf("got %q, %s", out.Out, out.Err)
		}
		return nil
	})
}

func psql(query string) string { return "setpriv --reuid postgres psql -qAtc '" + query + "'" }

// fill writes to both of the image's volumes.
func (d declaring) fill() {
	d.t.Helper()
	d.prints("echo note >/var/notes/file; sync /var/notes/file /var/notes; "+psql("create table t as select generate_series(1, 1000); select 1"), "1")
}

func (d declaring) hasRows() { d.t.Helper(); d.prints(psql("select count(*) from t"), "1000") }
func (d declaring) hasNote() { d.t.Helper(); d.prints("cat /var/notes/file", "note") }

// boards returns the board that runs the database, and the other sub.
func (d declaring) boards() (on, other *lab.Board) {
	if slices.Contains(d.where(d.app, "db"), "board2") {
		return d.Board(2), d.Board(3)
	}
	return d.Board(3), d.Board(2)
}

// oldCopy waits for the old copy of a path on a board, and returns its name.
func (d declaring) oldCopy(b *lab.Board, target string) string {
	d.t.Helper()
	row := d.app + ` +(db-\w{8}) +` + b.Name + ` .*anonymous at ` + target + `, old copy`
	d.shows(d.Board(1), "volume ls", row)
	return d.app + "/" + regexp.MustCompile(row).FindStringSubmatch(d.piccolo(d.Board(1), ok(), "volume ls").Out)[1]
}

const (
	// declaredData is a VOLUME of the image. mountAbove mounts a volume above it, and mountBelow in the image's other one.
	declaredData = "/var/lib/postgresql/data"
	mountAbove   = "v:/var/lib/postgresql"
	mountBelow   = "v:/var/notes/unused"
)

// declaringCluster starts a master and two subs that have the image and a backup target. The last board has the given base.
func declaringCluster(t *testing.T, base string) *fleet {
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie", DataMB: 4096}), t: t}}
	f.Add(lab.Options{Base: base, DataMB: 4096})
	first := f.Board(1)
	for _, file := range []string{onHost(t, "../lab/images", "real"), "../../testdata/iot/db.sh"} {
		if out, err := exec.Command("cp", file, onBoard(first, "/root")).CombinedOutput(); err != nil {
			t.Fatalf("copy %s: %v: %s", file, err, out)
		}
	}
	first.Exec("sh", "-ec", `cd /root; podman load -qi images-real-*.tar; podman create --name base localhost/real:1 true; podman cp db.sh base:/
		podman commit -q -c 'VOLUME /var/lib/postgresql/data' -c 'VOLUME /var/notes' base localhost/declaring:1
		podman save -qo declaring.tar localhost/declaring:1; sync -f /root`)
	t.Cleanup(f.explain)
	f.enrol(1)
	f.expectWith(first, "hunter2", ok(), "piccolo", "secret", "create", "db-password", "-")
	f.piccolo(first, ok(), "image push /root/declaring.tar")
	first.Exec("mkdir", "/mnt/usb")
	f.piccolo(first, ok(), "backup target add usb /mnt/usb --node board1")
	return f
}

// staysOn checks that no other board has ever had a container of the database, and that this one has its files.
func (d declaring) staysOn(on, other *lab.Board) {
	d.t.Helper()
	d.hasRows()
	d.hasNote()
	d.expect(on, ok(d.app+"-db-1"), "podman", "ps")
	d.expect(other, ok(`^$`), "podman", "volume", "ls", "-q")
}

// rebootAll reboots all nodes in turn, and switches each board on again.
func (d declaring) rebootAll() {
	d.t.Helper()
	d.Board(1).Spawn("piccolo", "node", "reboot", "--all", "--yes")
	for range d.Boards() {
		var off *lab.Board
		d.Eventually(5*time.Minute, "the next board shuts down", func() error {
			at := slices.IndexFunc(d.Boards(), func(b *lab.Board) bool { return !isOn(b) })
			if at < 0 {
				return errors.New("all are on")
			}
			off = d.Boards()[at]
			return nil
		})
		off.Start()
	}
	d.states(ready, isReady, d.Boards()...)
	d.shows(d.Board(1), "node reboot", "Rebooted")
}

// TestDatabaseInAnImageVolume checks that PostgreSQL keeps the rows that it has written to its image's VOLUME.
func TestDatabaseInAnImageVolume(t *testing.T) {
	f := declaringCluster(t, "trixie")
	first := f.Board(1)
	d := declaring{f.cluster, "shop"}
	d.put("", "", ok("keeps "+declaredData+" in an anonymous volume"))
	d.shows(first, "status", "no copy and no backup: shop/db:"+declaredData+` \(`) // it has not written to /var/notes
	d.fill()
	on, other := d.boards()
	d.shows(first, "forecast "+on.Name, regexp.QuoteMeta("x-piccolo: {disposable: ["+declaredData+", /var/notes]}"))

	t.Log("a power cut")
	on.Sync()
	on.PowerCut()
	d.shows(first, "status", "anonymous volume at "+declaredData+" is on "+on.Name+", which is lost")
	d.Eventually(3*time.Minute, "the node has been lost for far longer than a failover takes", func() error {
		if alerts := first.Exec("piccolo", "alert", "ls", "-o", "json"); !strings.Contains(alerts, "NodeLost") {
			return errors.New(alerts)
		}
		return nil
	})
	on.Start()
	d.staysOn(on, other)

	t.Log("a drain")
	d.piccolo(first, ok(), "node maintenance --yes --wait "+on.Name)
	d.piccolo(first, ok(), "node resume "+on.Name)
	d.staysOn(on, other)

	t.Log("a reboot of all nodes")
	d.rebootAll()
	d.staysOn(on, other)

	t.Log("a drain that moves the volumes")
	d.piccolo(first, ok(), "node maintenance --yes --wait --move-volumes "+on.Name)
	d.hasRows()
	d.hasNote()
	d.expect(other, ok("shop-db-1"), "podman", "ps")
	d.piccolo(first, ok(), "node resume "+on.Name)
	d.oldCopy(on, declaredData)

	t.Log("a backup of another volume includes them")
	d.put(mountBelow, "v: {x-piccolo: {backup: usb}}", ok())
	d.adopted()
	d.prints(psql("checkpoint; select 1"), "1")
	d.piccolo(first, ok(), "backup now shop/db-data")
	d.prints(psql("drop table t; select 1"), "1")
	d.piccolo(first, ok(), "volume restore shop/db-data --yes --key "+dataDir+"/recovery.key")
	d.hasRows()
	d.put(mountBelow, "v: {x-piccolo: {backup: usb}}", ok("up to date"))
	d.piccolo(first, ok(), "app rollback shop 1")
	d.hasRows()
	d.piccolo(first, ok(), "app rm shop --yes")

	t.Log("so do its copies")
	d.app = "barn"
	d.put("", "", ok())
	d.fill()
	d.put(mountBelow, "v: {x-piccolo: {copies: 1, size: 256M}}", ok())
	d.adopted()
	d.shows(first, "volume show barn/db-data", `State +protected`)
	on, other = d.boards()
	on.PowerCut()
	d.shows(first, "volume show barn/db-data", `Writer +`+other.Name)
	d.hasRows()
	d.hasNote()
}

// adopted waits until both volumes of the image have become named ones, with their files.
func (d declaring) adopted() {
	d.t.Helper()
	on, _ := d.boards()
	d.oldCopy(on, declaredData)
	d.oldCopy(on, "/var/notes")
	d.shows(d.Board(1), "volume ls", d.app+" +db-data", d.app+" +db-notes")
	d.hasRows()
	d.hasNote()
}

// TestAnonymousVolumes follows the volumes that an image declares through moves and protection, with Podman 5 and 4.
func TestAnonymousVolumes(t *testing.T) {
	f := declaringCluster(t, "bookworm")
	first := f.Board(1)
	const above, data = mountAbove, declaredData

	t.Log("the user gives up a lost node's volumes, and later restores them")
	d := declaring{f.cluster, "shop"}
	d.put("", "", ok("keeps "+data+" in an anonymous volume"))
	d.fill()
	on, other := d.boards()
	current := regexp.MustCompile(`db-\w{8}`).FindString(d.piccolo(first, ok(), "volume ls").Out)
	on.Sync()
	on.PowerCut()
	d.shows(first, "node ls", on.Name+" .*NotReady")
	d.piccolo(first, ok(), "volume move --no-copy --yes shop/"+current+" "+other.Name)
	d.prints(psql("select count(*) from pg_tables where tablename = current_schema"), "0")
	old := d.oldCopy(on, data)
	d.piccolo(first, fails(5, "lost"), "volume rm --old --yes "+old)
	on.Start()
	d.shows(first, "events shop", "kept as old copy "+old)
	d.shows(first, "status", "Old copies.*"+old)
	d.piccolo(first, ok(old+" +"+other.Name+" +restored"), "volume restore --yes "+old)
	d.hasRows()
	d.hasNote()
	for _, ref := range []string{old, d.oldCopy(on, "/var/notes"), d.oldCopy(other, data)} {
		d.piccolo(first, ok(), "volume rm --old --yes "+ref)
	}
	on.PowerCut() // it must not undo the deletions
	d.shows(first, "node ls", on.Name+" .*NotReady")
	on.Start()
	d.states(ready, isReady, on)
	d.expect(on, ok(`^$`), "podman", "volume", "ls", "-q")

	t.Log("a move takes them along")
	d.put(above, "v: {}", ok())
	d.piccolo(first, ok("Moved shop/v, shop/db-"), "volume move shop/v "+on.Name)
	d.hasRows()
	d.hasNote()

	t.Log("a backup covers the volume below it")
	d.put(above, "v: {x-piccolo: {backup: usb}}", ok())
	d.oldCopy(on, data)
	d.oldCopy(on, "/var/notes") // it has become a named volume
	d.hasRows()
	d.prints(psql("checkpoint; select 1"), "1")
	d.piccolo(first, ok(), "backup now shop/v")
	d.prints(psql("drop table t; select 1"), "1")
	d.piccolo(first, ok(), "volume restore shop/v --yes --key "+dataDir+"/recovery.key")
	d.hasRows()

	t.Log("the files stay visible without protection")
	d.put(above, "v: {}", ok())
	d.piccolo(first, ok(), "app restart shop")
	d.hasRows()
	d.piccolo(first, ok(), "app rm shop --yes")

	t.Log("copies cover an existing volume, and a move of the disk takes a disposable one along")
	d.app = "barn"
	d.put("", "", ok())
	d.fill()
	file := fmt.Sprintf(declaringDatabase, d.app, above, "v: {x-piccolo: {copies: 1, size: 256M}}")
	d.deploy(strings.Replace(file, "    stop_signal:", "    x-piccolo: {disposable: [/var/notes]}\n    stop_signal:", 1), ok())
	d.hasRows()
	on, other = d.boards()
	d.shows(first, "volume show barn/v", `State +protected`)
	d.piccolo(first, ok("Moved barn/v, barn/db-"), "volume move barn/v "+other.Name)
	d.hasRows()
	d.hasNote()
	d.shows(first, "volume show barn/v", `State +protected`)
	other.PowerCut()
	d.shows(first, "volume show barn/v", `Writer +`+on.Name)
	d.hasRows()
	other.Start()
	d.states(ready, isReady, d.Boards()...)
	d.piccolo(first, ok(), "app rm barn --yes")

	t.Log("protected data in the volume's own place gets its files")
	d.app = "mill"
	d.put("", "", ok())
	d.fill()
	d.put("v:"+data, "v: {x-piccolo: {copies: 1, size: 256M}}", ok())
	on, _ = d.boards()
	d.oldCopy(on, "/var/notes")
	d.hasRows()
	d.hasNote()
	d.piccolo(first, ok(), "app rm mill --yes")

	t.Log("a new volume is protected from the start, with either Podman")
	for _, b := range d.Boards()[1:] {
		d.app = "new-" + b.Name
		file := fmt.Sprintf(declaringDatabase, d.app, above, "v: {x-piccolo: {backup: usb}}")
		d.deploy(strings.Replace(file, "!= board1", "== "+b.Name, 1), ok())
		d.expect(b, ok("PG_VERSION"), "ls", "/var/lib/containers/storage/volumes/piccolo-"+d.app+"-v/_data/data")
		d.expect(b, ok(`^$`), "podman", "ps", "-aq", "--filter=name=seed")
		d.piccolo(first, ok(), "app rm --yes "+d.app)
	}
}

//go:build lab && long

package system

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// databaseTime is the deadline for anything that includes a start of PostgreSQL or a copy of its disk.
const databaseTime = 2 * time.Minute

// mirrored is a cluster with PostgreSQL, and a client that commits on every board.
type mirrored struct {
	*cluster
	db     postgres.Database
	client *postgres.Client
	// master is the board that answers commands.
	master *lab.Board
	// checked is the number of commits that earlier checks have covered.
	checked int
}

func startMirrored(t *testing.T, boards, masters int, volume string) *mirrored {
	return startMirroredIn(t, lab.Up(t, boards, lab.Options{Base: "trixie", DataMB: 4096}), masters, volume)
}

func startMirroredIn(t *testing.T, l *lab.Lab, masters int, volume string) *mirrored {
	return startMirroredFrom(t, l, masters, volume, "")
}

// startMirroredFrom pulls the image from a registry, unless it is empty.
func startMirroredFrom(t *testing.T, l *lab.Lab, masters int, volume, image string) *mirrored {
	m := &mirrored{cluster: &cluster{Lab: l, t: t}, master: l.Board(1)}
	hosts := &lab.Cluster{Script: l.Script}
	for i, b := range l.Boards() {
		hosts.Hosts = append(hosts.Hosts, l.Host(i+1, 0))
		b.Do("systemctl", "is-system-running", "--wait")
	}
	m.db = postgres.Database{Lab: hosts, App: "shop", From: image}
	if image == "" {
		m.must(postgres.LoadImage(t.Context(), hosts, hosts.Hosts))
	}
	m.master.Exec("piccolo", "init")
	for _, b := range l.Boards()[1:] {
		b.Exec(strings.Fields(m.master.Exec("piccolo", "token", "create"))[:5]...)
	}
	m.states(ready, isReady, l.Boards()...)
	m.promoted(l.Boards()[:masters]...)
	for _, b := range l.Boards() {
		b.Exec("sync", "-f", "/etc", dataDir)
	}
	t.Cleanup(m.explain)
	m.must(m.db.Deploy(t.Context(), "", volume))
	m.client = &postgres.Client{Database: m.db}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { m.client.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return m
}

func (m *mirrored) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// explain logs the state of a cluster whose test has failed.
func (c *cluster) explain() {
	if !c.t.Failed() {
		return
	}
	const script = "piccolo node ls; piccolo app ls; piccolo volume ls; piccolo ps; podman logs --latest --tail 10 2>&1; piccolo events | tail -40; " +
		"journalctl --namespace '*' -o short-precise --no-hostname -u 'piccolo*' | cut -c1-300 | tail -60"
	for _, b := range c.Boards() {
		ctx, cancel := context.WithTimeout(context.Background(), ready)
		out, err := b.TryExec(ctx, "sh", "-c", script)
		cancel()
		c.t.Logf("%s: %v\n%s", b.Name, err, out)
	}
}

func (m *mirrored) named(name string) *lab.Board {
	return m.Boards()[slices.IndexFunc(m.Boards(), func(b *lab.Board) bool { return b.Name == name })]
}

// needsPerson stands for the state of a volume that has a current copy, but whose writer the masters need for a quorum.
const needsPerson = "unprotected for lack of masters"

// reaches waits until the volume has one of the states, and returns its description.
func (m *mirrored) reaches(want ...string) (d disk.DiskInfo) {
	m.t.Helper()
	m.Eventually(databaseTime, "the volume is "+strings.Join(want, " or "), func() error {
		out := m.master.Do("piccolo", "volume", "show", "shop/data", "-o", "json")
		var detail struct{ Disk disk.DiskInfo }
		err := json.Unmarshal([]byte(out.Out), &detail)
		d = detail.Disk
		state := d.State
		if d.Cause == loss.NoQuorum {
			state = needsPerson
		}
		if err != nil || !slices.Contains(want, state) || d.Movable() && len(d.Copies) != 1 {
			return fmt.Errorf("it is %+v %s", d, out.Err)
		}
		return nil
	})
	return d
}

// roles waits until the volume has a current copy that can run its service, and returns its writer and its copy.
func (m *mirrored) roles() (writer, mirror *lab.Board) {
	m.t.Helper()
	d := m.reaches("protected", needsPerson)
	return m.named(d.Writer), m.named(d.Copies[0].Node)
}

// commitsOn waits until PostgreSQL commits on a board.
func (m *mirrored) commitsOn(b *lab.Board) {
	m.t.Helper()
	m.Eventually(databaseTime, "PostgreSQL commits on "+b.Name, func() error {
		c, err := m.client.Await(m.t.Context(), soon)
		if err == nil && c.Server.Board != b.Name {
			err = fmt.Errorf("it commits on %s", c.Server.Board)
		}
		return err
	})
}

// deleted waits until no board has a disk or runs the disk service.
func (m *mirrored) deleted() {
	m.t.Helper()
	m.Eventually(databaseTime, "the disk is deleted", func() error {
		for _, b := range m.Boards() {
			if left := b.Do("sh", "-c", "ls "+dataDir+"/disks; systemctl is-active piccolo-disk | grep -x active").Out; left != "" {
				return fmt.Errorf("%s has %s", b.Name, left)
			}
		}
		return nil
	})
}

// check verifies the database and the commits since the last check. It allows a loss only if lossy is set.
func (m *mirrored) check(what string, lossy bool) {
	m.t.Helper()
	_, err := m.client.Await(m.t.Context(), databaseTime)
	m.must(err)
	commits := m.client.Commits()[m.checked:]
	m.checked += len(commits) - 1
	lost, err := m.db.Lost(m.t.Context(), commits)
	m.must(err)
	m.t.Logf("%s: %d commits, %d lost, longest gap %s", what, len(commits), len(lost), postgres.LongestGap(commits).Round(time.Millisecond))
	if overlaps := postgres.Overlaps(commits); len(overlaps) > 0 || len(lost) > 0 && !lossy {
		m.t.Fatalf("%s: %d commits were lost, and %d were acknowledged by a second writer", what, len(lost), len(overlaps))
	}
	m.must(m.db.Check(m.t.Context()))
}

func TestProtectedVolumeFaults(t *testing.T) {
	m := startMirrored(t, 3, 1, "{x-piccolo: {copies: 1}}")
	writer, mirror := m.roles()
	if writer == m.master || mirror == m.master {
		t.Fatalf("the disk is on %s and %s, but must avoid the only master", writer.Name, mirror.Name)
	}
	m.reaches("protected")
	m.check("start", false)

	writer.PowerCut()
	m.commitsOn(mirror)
	m.check("power cut of the writer", false)
	writer.Start()
	writer, mirror = m.roles()
	m.check("return of the old writer", false)

	before, err := m.client.Await(t.Context(), soon)
	m.must(err)
	writer.Exec("systemctl", "stop", "piccolo")
	m.Eventually(databaseTime, "the writer has been lost for long", func() error {
		n, err := m.find(writer)
		if err == nil && (!n.Lost() || time.Since(n.LostAt()) < soon) {
			err = fmt.Errorf("it is %s", state(n))
		}
		return err
	})
	writer.Exec("systemctl", "start", "piccolo")
	m.states(ready, isReady, writer)
	if after, err := m.client.Await(t.Context(), soon); err != nil || after.Server != before.Server {
		t.Fatalf("stopping the writer's daemon replaced server %v with %v: %v", before.Server, after.Server, err)
	}
	m.roles()

	mirror.PowerCut()
	m.reaches("unprotected")
	m.check("power cut of the copy", false)
	mirror.Start()
	m.roles()

	writer.Unplug()
	m.commitsOn(mirror)
	writer.Plug()
	writer, _ = m.roles()
	m.check("writer cut off", false)

	m.master.Exec("systemctl", "stop", "piccolo")
	m.commitsOn(writer)
	writer.PowerCut()
	writer.Start()
	m.commitsOn(writer)
	m.check("reboot of the writer without a master", false)
	m.master.Exec("systemctl", "start", "piccolo")
	m.states(ready, isReady, m.Boards()...)
	writer, mirror = m.roles()

	m.piccolo(m.master, fails(4, "needs no takeover"), "volume takeover shop/data --yes "+mirror.Name)
	mirror.Unplug() // so that the copy cannot be promoted between the two cuts
	writer.PowerCut()
	mirror.PowerCut()
	mirror.Start()
	mirror.Plug()
	m.commitsOn(mirror)
	m.check("power cut of both, after which the writer stays off", false)
	writer.Start()
	writer, mirror = m.roles()

	mirror.Unplug()
	m.reaches("unprotected")
	m.commitsOn(writer)
	writer.PowerCut()
	mirror.Plug()
	m.states(ready, isReady, mirror)
	m.reaches("blocked")
	m.shows(m.master, "alert ls", "VolumeBlocked")
	m.piccolo(m.master, ok("The last write in the copy .* is from"), "volume takeover shop/data --yes "+mirror.Name)
	m.commitsOn(mirror)
	m.check("takeover", true)
	writer.Start()
	m.roles()
	m.check("return after the takeover", false)
	m.piccolo(m.master, ok("kept there as a stale snapshot"), "events")
}

func TestProtectedVolumeLife(t *testing.T) {
	m := startMirrored(t, 3, 1, "{}")
	deploy := func(volume string) error { return m.db.Apply(t.Context(), "", volume) }
	_, err := m.db.Query(t.Context(), "create table ballast as select generate_series(1, 300000); checkpoint")
	m.must(err)
	m.check("plain", false)
	for volume, want := range map[string]string{
		"{x-piccolo: {copies: 1, size: 64MiB}}": "does not fit",
		"{x-piccolo: {copies: 1, size: 20GiB}}": "not enough disk space",
	} {
		if err := deploy(volume); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("deploy %s: got %v, want %q", volume, err, want)
		}
	}
	m.must(deploy("{x-piccolo: {copies: 1, size: 512MiB}}"))
	m.roles()
	m.check("conversion", false)
	m.shows(m.master, "volume ls", " protected, copies: board. .current.", "old copy, keeps replaced contents")
	m.piccolo(m.master, fails(4, "belongs to a service"), "volume rm shop/data --yes")
	m.piccolo(m.master, ok(), "volume rm shop/data --old --yes")

	m.piccolo(m.master, ok("Moved shop/data to board1"), "volume move shop/data board1")
	m.commitsOn(m.master)
	m.reaches(needsPerson)
	m.check("move to a node without a copy", false)
	_, mirror := m.roles()
	m.piccolo(m.master, ok(), "volume move shop/data "+mirror.Name)
	m.commitsOn(mirror)
	m.check("move to the copy", false)
	_, other := m.roles()
	m.piccolo(m.master, ok(), "node maintenance "+mirror.Name)
	m.commitsOn(other)
	m.piccolo(m.master, ok(), "node resume "+mirror.Name)
	m.check("maintenance", false)

	m.piccolo(m.master, ok(), "app rm shop --yes")
	m.shows(m.master, "volume ls", "shop +data .*protected")
	m.must(deploy("{x-piccolo: {copies: 1, size: 512MiB}}"))
	m.check("removing the app and deploying it again", false)

	m.must(deploy("{}"))
	m.shows(m.master, "events", "piccolo volume rm shop/data-")
	m.check("conversion back", false)
	kept := regexp.MustCompile(`shop/data-\w+`).FindString(m.master.Exec("piccolo", "events"))
	m.piccolo(m.master, ok(), "volume snapshot "+kept+" last")
	m.piccolo(m.master, ok("shop/old"), "volume restore "+kept+" --snapshot last --as old")
	for _, name := range []string{kept, "piccolo-shop-old"} {
		m.prints(m.master, "PG_VERSION", "piccolo volume export "+name+" /root/kept.tar; tar tf /root/kept.tar")
	}
	m.piccolo(m.master, ok(), "volume rm "+kept+" --yes")
	m.deleted()
}

// SQLite's first commit in a directory must survive a power cut, although other directories are not synced.
func TestProtectedVolumeKeepsSQLiteCommit(t *testing.T) {
	m := startMirrored(t, 3, 1, "{x-piccolo: {copies: 1, size: 512MiB}}")
	const sqlite = `podman run --rm --network none -v $(echo /run/piccolo-volumes/*/):/disk ` + postgres.Image + " sqlite3 /disk/"
	for dir, before := range map[string]string{"first": "true", "second": "systemctl stop piccolo; " + killDisk} {
		writer, mirror := m.roles()
		m.commitsOn(writer)
		// Neither PostgreSQL nor ext4's timer may sync the commit by chance.
		writer.Exec("sh", "-ec", before+`; pkill -STOP -x postgres; cd /run/piccolo-volumes/*/; mount -o remount,commit=600 .; mkdir -p files `+dir)
		writer.Exec("sh", "-ec", sqlite+dir+`/db 'create table t as select 42'; touch $(echo /run/piccolo-volumes/*/)files/unsynced`)
		writer.PowerCut()
		m.commitsOn(mirror)
		m.expect(mirror, ok(`^42\s*$`), "sh", "-ec", sqlite+dir+`/db 'select * from t'; ls /run/piccolo-volumes/*/files`)
		writer.Start()
	}
}

func TestProtectedVolumeMaxLoss(t *testing.T) {
	m := startMirrored(t, 3, 1, "{x-piccolo: {copies: 1, max_loss: 3s, size: 512MiB}}")
	writer, mirror := m.roles()
	m.check("start", false)
	writer.Unplug()
	m.commitsOn(mirror)
	writer.Plug() // until then, the old server accepts connections and never answers
	m.roles()
	lost, err := m.db.Lost(t.Context(), m.client.Commits())
	m.must(err)
	if len(lost) > 0 && lost[len(lost)-1].Sent.Sub(lost[0].Acknowledged) > 3*time.Second {
		t.Errorf("the lost commits span more than max_loss: from %v to %v", lost[0], lost[len(lost)-1])
	}
	m.check("writer cut off", true)
	m.shows(m.master, "volume show shop/data", "stale-")
}

func TestProtectedVolumeTwoBoards(t *testing.T) {
	m := startMirrored(t, 2, 2, "{x-piccolo: {copies: 1, size: 512MiB}}")
	writer, standby := m.roles()
	if writer != m.master {
		t.Fatalf("the writer is %s, but must be the active master", writer.Name)
	}
	m.reaches(needsPerson)
	if err := m.db.Apply(t.Context(), "", "{x-piccolo: {copies: 2, size: 512MiB}}"); err == nil || !strings.Contains(err.Error(), "needs 3 nodes") {
		t.Errorf("two copies on two boards: got %v", err)
	}
	m.check("start", false)
	standby.PowerCut()
	m.reaches("unprotected")
	m.check("power cut of the standby", false)
	standby.Start()
	m.states(ready, isReady, standby)
	m.roles()

	writer.PowerCut()
	m.master = standby
	m.Eventually(databaseTime, "the standby recovers", func() error {
		out := standby.Do("piccolo", "recover", "--yes")
		if out.Code != 0 {
			return fmt.Errorf("%s", out.Err)
		} else if !strings.Contains(out.Err, "piccolo volume takeover shop/data board2") {
			t.Errorf("recover does not offer the takeover: %s", out.Err)
		}
		return nil
	})
	m.piccolo(standby, ok("The last write in the copy"), "volume takeover shop/data board2 --yes")
	m.commitsOn(standby)
	m.check("recovery and takeover", false)
	writer.Start()
	if now, _ := m.roles(); now != standby {
		t.Errorf("the writer is %s again", now.Name)
	}
	m.check("return of the old master", false)
}

func TestProtectedVolumeRestoredMasters(t *testing.T) {
	const protected = "{x-piccolo: {copies: 1, size: 512MiB}}"
	m := startMirrored(t, 3, 1, "{}")
	m.master.Exec("cp", dataDir+"/recovery.key", "/root/key")
	save := func() { m.master.Exec("piccolo", "backup", "save", "/root/backup") }
	restore := func() {
		m.master.Exec("sh", "-ec", "systemctl stop piccolo; piccolo reset --yes")
		m.piccolo(m.master, ok(), "backup restore /root/backup --key /root/key --name board1")
		m.shows(m.master, "node ls", "board2 .* Ready", "board3 .* Ready")
	}
	accept := func(what string, done func(volumes string) bool) {
		m.Eventually(databaseTime, what, func() error {
			if out := m.master.Do("piccolo", "volume", "ls").Out; !done(out) {
				m.master.Do("piccolo", "node", "plan", "--all", "--accept", "--yes")
				return fmt.Errorf("the volumes are:\n%s", out)
			}
			return nil
		})
	}

	// The backup predates the disk, and its app has no copies. So the disk is adopted and converted back.
	save()
	m.must(m.db.Apply(t.Context(), "", protected))
	m.roles()
	m.check("conversion", false)
	restore()
	accept("the disk is converted back", func(string) bool {
		return strings.Contains(m.master.Do("piccolo", "events").Out, "no longer a protected volume")
	})
	m.check("restore of a backup without the disk", false)

	// The backup names the writer from before a move.
	m.must(m.db.Apply(t.Context(), "", protected))
	_, mirror := m.roles()
	save()
	m.piccolo(m.master, ok(), "volume move shop/data "+mirror.Name)
	m.commitsOn(mirror)
	m.check("move", false)
	restore()
	accept("the masters learn the writer", func(volumes string) bool { return strings.Contains(volumes, " protected, copies") })
	if writer, _ := m.roles(); writer != mirror {
		t.Errorf("the writer is %s again", writer.Name)
	}
	m.check("restore of an outdated record", false)
}

// directories takes the service's x-piccolo line.
const directories = `
name: site
services:
  web:
    image: ` + postgres.Image + `
    command: [sleep, infinity]
    stop_signal: SIGKILL
    network_mode: none
    volumes: [cache:/cache, ./pages:/pages]
    x-piccolo: %s
volumes: {cache: {}}
`

func TestProtectedDirectories(t *testing.T) {
	m := startMirrored(t, 3, 3, "{}")
	deploy := func(line string) {
		m.master.WriteFile("/root/compose.yaml", fmt.Sprintf(directories, line))
		m.expect(m.master, ok(), "sh", "-c", "cd /root && mkdir -p pages && piccolo deploy")
	}
	inside := func(script, want string) {
		m.Eventually(databaseTime, script+" prints "+want, func() error {
			if out := m.master.Do("piccolo", "exec", "site/web", "--", "sh", "-c", script); out.Code != 0 || strings.TrimSpace(out.Out) != want {
				return fmt.Errorf("it prints %q %s", out.Out, out.Err)
			}
			return nil
		})
	}
	const read = "cat /cache/file /pages/file | xargs"
	deploy("{}")
	inside("echo a >/cache/file; echo b >/pages/file", "")
	deploy("{copies: 2, size: 128MiB}")
	m.shows(m.master, "volume ls", `site +cache .* protected, copies: board. .current., board. .current.`, `site +pages .*old copy`)
	inside(read, "a b")
	inside("echo c >/pages/file; sync -f /pages", "")

	writer := m.named(strings.TrimSpace(m.master.Exec("sh", "-c", "piccolo volume show site/pages | awk '/^Writer/ {print $2}'")))
	m.master = m.Boards()[(slices.Index(m.Boards(), writer)+1)%3]
	writer.PowerCut()
	m.shows(m.master, "volume show site/pages", writer.Name+" .lost.")
	writer.Start()
	m.states(ready, isReady, m.Boards()...)
	inside(read, "a c")

	m.piccolo(m.master, ok(), "app rm site")
	m.shows(m.master, "volume rm site/cache --yes", "Deleted")
	m.shows(m.master, "volume rm site/pages --yes", "Deleted")
	m.deleted()
}

// TestVolumeUnmountedByHand checks that PostgreSQL does not start on the empty directory below its volume.
func TestVolumeUnmountedByHand(t *testing.T) {
	m := startMirrored(t, 1, 1, "{x-piccolo: {copies: 0, size: 512MiB}}")
	m.check("start", false)
	m.master.Exec("sh", "-ec", "umount $(podman volume ls --format '{{.Mountpoint}}' | grep piccolo_home_); podman stop --all")
	m.shows(m.master, "app show shop", "was unmounted outside Podman")
	m.master.Exec("piccolo", "app", "restart", "shop")
	m.commitsOn(m.master)
	m.check("restart", false)
	m.Eventually(ready, "the unused volume is removed", func() error {
		if left := m.master.Exec("podman", "volume", "ls", "-q"); strings.Contains(left, "piccolo_home_") {
			return fmt.Errorf("these volumes exist: %s", left)
		}
		return nil
	})
}

//go:build lab && long

package system

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
	"piccolo.io/piccolo/scripts/lab"
)

// backedUp has a database on one board. On another, a service has a volume and a host directory with different targets.
const backedUp = `
name: shop
services:
  db:
    image: localhost/real:1
    user: postgres
    command: [sh, -c, '[ -s /var/lib/postgresql/data/PG_VERSION ] || initdb -kN -D /var/lib/postgresql/data; exec postgres -k /tmp -D /var/lib/postgresql/data']
    stop_signal: SIGINT
    volumes: ["db:/var/lib/postgresql"]
    deploy: {placement: {constraints: [node.labels.db==yes]}}
  files:
    image: localhost/worker:1
    volumes: ["uploads:/uploads", "/srv/shop/notes:/notes"]
    x-piccolo: {backup: {to: usb, every: 1m}}
    deploy: {placement: {constraints: [node.labels.files==yes]}}
volumes:
  db: {x-piccolo: {backup: {to: nas, stop: true}}}
  uploads: {x-piccolo: {backup: cloud}}
`

const (
	nasKey       = "--credentials /root/id_ed25519"
	cloudTarget  = "s3://backups/home --endpoint http://10.77.0.1:8333 --credentials /root/s3.keys"
	withKey      = " --key /root/recovery.key"
	uploadsPath  = "/var/lib/containers/storage/volumes/piccolo-shop-uploads/_data"
	backupsLimit = 3 * time.Minute
)

// vault is a cluster with OpenSSH and SeaweedFS on its network.
type vault struct {
	*cluster
	// dir has the servers' files, and those that the administrator keeps.
	dir, image string
	// database is the name of the board that runs PostgreSQL. A lost board still lists its container.
	database string
}

// TestBackups backs up PostgreSQL, a volume and a host directory to all kinds of target, and restores them: first in
// place, then on new boards after the loss of the whole cluster.
func TestBackups(t *testing.T) {
	image, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	dir := t.TempDir() // removed after the lab
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}}
	v := &vault{cluster: f.cluster, dir: dir, image: strings.TrimSpace(string(image))}
	v.startServers()
	f.enrol(1)
	v.addTargets()
	v.deployShop()
	v.measure()
	v.backUp()
	v.refuseBadBackups()
	v.restoreInPlace()
	v.loseDisk()
	v.restoreEverything()
}

// host runs a shell script in v.dir on this machine.
func (v *vault) host(script string, args ...string) string {
	v.t.Helper()
	c := exec.Command("bash", append([]string{"-euo", "pipefail", "-c", script, "-"}, args...)...)
	c.Dir = v.dir
	out, err := c.CombinedOutput()
	if err != nil {
		v.t.Fatalf("the script %s failed: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (v *vault) nas() string { return "sftp://root@10.77.0.1:2222" + v.dir + "/nas " + nasKey }

func (v *vault) startServers() {
	weed := v.host(`mkdir -p nas s3 /run/sshd
		ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f id_ed25519
		printf 'aws_access_key_id = access\naws_secret_access_key = hunter2\n' >s3.keys
		echo '{"identities": [{"name": "test", "credentials": [{"accessKey": "access", "secretKey": "hunter2"}], "actions": ["Admin"]}]}' >s3.json
		command -v weed`)
	v.Switch().Spawn("/usr/sbin/sshd", "-De", "-f/dev/null", "-h", v.dir+"/host", "-oListenAddress=10.77.0.1:2222",
		"-oAuthorizedKeysFile="+v.dir+"/id_ed25519.pub", "-oStrictModes=no", "-oPidFile=none", "-oSubsystem=sftp internal-sftp")
	v.Switch().Spawn(weed, "server", "-dir="+v.dir+"/s3", "-ip=10.77.0.1", "-ip.bind=10.77.0.1", "-s3", "-s3.config="+v.dir+"/s3.json",
		"-master.telemetry=false", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=1024", "-volume.max=20")
	v.Eventually(backupsLimit, "SeaweedFS creates a bucket", func() error {
		_, err := v.Switch().TryExec(v.t.Context(), "curl", "-fsS", "--noproxy", "*", "-m10", "-XPUT", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "access:hunter2",
			"-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "http://10.77.0.1:8333/backups")
		return err
	})
}

func (v *vault) addTargets() {
	master := v.Board(1)
	v.host(`mv "$1" recovery.key; cp recovery.key id_ed25519 s3.keys "$2"`, onBoard(master, dataDir+"/recovery.key"), onBoard(master, "/root"))
	hostKey := regexp.QuoteMeta(strings.Fields(v.host("ssh-keygen -l -f host.pub"))[1])
	v.piccolo(master, fails(4, "host key is "+hostKey), "backup target add nas "+v.nas()+" --host-key SHA256:other")
	v.piccolo(master, ok("added", hostKey), "backup target add nas "+v.nas())
	v.expectWith(master, "aws_access_key_id=access\naws_secret_access_key=wrong", fails(4, "check the keys"),
		append(strings.Fields("piccolo backup target add cloud "+cloudTarget), "--credentials", "-")...)
	v.piccolo(master, ok("added"), "backup target add cloud "+cloudTarget)
	v.piccolo(master, fails(2, "read-only", "below /mnt"), "backup target add usb /root --node board2")
	v.Board(2).Exec("sh", "-ec", "mkdir /mnt/usb /srv/disk; mount --bind /srv/disk /mnt/usb")
	v.piccolo(master, ok("added"), "backup target add usb /mnt/usb --node board2")
	shown := v.piccolo(master, ok(`"nas"`, `"cloud"`, `"board2"`), "backup target ls -o json").Out + master.Exec("piccolo", "audit", "-o", "json")
	if strings.Contains(shown, "hunter2") || strings.Contains(shown, "PRIVATE") {
		v.t.Errorf("credentials are shown: %s", shown)
	}
}

// loadPostgres gives a board the database's image.
func (v *vault) loadPostgres(b *lab.Board) {
	v.host(`cp "$1" "$2"`, v.image, onBoard(b, "/root/real.tar"))
	b.Exec("podman", "load", "-qi", "/root/real.tar")
	v.database = b.Name
}

// query waits until PostgreSQL answers a query with want.
func (v *vault) query(master *lab.Board, query, want string) {
	v.t.Helper()
	v.Eventually(backupsLimit, query, func() error {
		got, err := master.TryExec(v.t.Context(), "piccolo", "exec", "--node", v.database, "shop/db", "--", "psql", "-h/tmp", "-qAtc", query)
		if err == nil && strings.TrimSpace(got) != want {
			v.t.Fatalf("%s: got %q, want %q", query, got, want)
		}
		return err
	})
}

func (v *vault) deployShop() {
	master := v.Board(1)
	v.loadPostgres(v.Board(2))
	v.piccolo(master, ok(), "node label board2 db=yes")
	v.piccolo(master, ok(), "node label board1 files=yes")
	master.Exec("mkdir", "-p", "/srv/shop/notes")
	master.WriteFile("/root/shop.yaml", strings.ReplaceAll(backedUp, "cloud", "clod"))
	v.piccolo(master, fails(2, `backup target "clod" not found`), "deploy -f /root/shop.yaml")
	master.WriteFile("/root/shop.yaml", backedUp)
	v.piccolo(master, ok("App shop is running"), "deploy -f /root/shop.yaml")
	v.piccolo(master, fails(4, "in use by app shop"), "backup target rm nas")
	v.query(master, "create table orders as select generate_series(1, 100000) as n", "")
	master.Exec("sh", "-ec", "echo first >/srv/shop/notes/todo; head -c 200M /dev/urandom >"+uploadsPath+"/video; chown 12:34 "+uploadsPath+"/video")
}

// anonymous returns the anonymous memory of each piccolo and tar process on a board, in bytes, and their sum.
func anonymous(b *lab.Board) (total int64, each map[string]int64) {
	each = map[string]int64{}
	pattern := regexp.MustCompile(`(?s)^Name:\t(piccolo|exe|tar)\n.*\nPid:\t(\d+).*RssAnon:\s+(\d+)`)
	files, _ := filepath.Glob(onBoard(b, "/proc/[0-9]*/status"))
	for _, file := range files {
		text, _ := os.ReadFile(file) // the process may have ended
		if m := pattern.FindStringSubmatch(string(text)); m != nil {
			kb, _ := strconv.ParseInt(m[3], 10, 64)
			total, each[m[1]+"/"+m[2]] = total+kb<<10, kb<<10
		}
	}
	return total, each
}

// measure backs up a volume that is on the leader to S3, which takes the most memory on one board.
func (v *vault) measure() {
	master := v.Board(1)
	conn := v.api(master)
	before, idle := anonymous(master)
	ctx, stop := context.WithCancel(v.t.Context())
	var most int64
	var busy map[string]int64
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for lab.Sleep(ctx, 100*time.Millisecond) == nil {
			if total, each := anonymous(master); total > most {
				most, busy = total, each
			}
		}
	})
	_, err := volumebackup.Now.Call(v.t.Context(), conn, volumebackup.Selection{Name: "shop/uploads"})
	stop()
	sampling.Wait()
	v.t.Logf("a backup of 200 MB took %.1f MB of anonymous memory: from %v to %v", float64(most-before)/1e6, idle, busy)
	if err != nil || most-before > 30e6 {
		v.t.Errorf("want at most 30 MB and no error, got %v", err)
	}
}

func (v *vault) backUp() {
	master := v.Board(1)
	v.shows(master, "backup status", `shop/notes +usb`)
	v.Eventually(backupsLimit, "the schedule backs up the host directory", func() error {
		if out := master.Exec("piccolo", "backup", "archives", "shop/notes"); !strings.Contains(out, "00000001-") {
			return fmt.Errorf("its archives: %s", out)
		}
		return nil
	})
	v.piccolo(master, ok(`shop/db +nas .* ok`), "backup now shop/db")
	v.query(master, "insert into orders values (0)", "")
	control := v.host(`export key=$PWD/recovery.key index=$(ls "$PWD"/nas/c-*/volumes/shop/db/*.age | tail -1)
		export packs=$(echo "$PWD"/nas/c-*/packs/volumes/shop/db/data)
		mkdir opened; cd opened; bash -c "$1"; ls data; grep -c . data/PG_VERSION`, packs.Recipe)
	if !strings.Contains(control, "pg_wal") || strings.Contains(control, "postmaster.pid") {
		v.t.Errorf("the archive does not have a stopped database: %s", control)
	}
}

func (v *vault) refuseBadBackups() {
	master, before := v.Board(1), v.running(v.Board(2))
	v.host(`sed '/^AGE-/d; /^# public key/d' recovery.key >"$1"; age-keygen 2>/dev/null | grep ^AGE- >>"$1"`, onBoard(master, "/root/other.key"))
	v.piccolo(master, fails(2, "cannot decrypt"), "volume restore shop/db --yes --key /root/other.key")
	v.piccolo(master, fails(3, "no backup of shop/db from before"), "volume restore shop/db --yes --at 2020-01-01"+withKey)
	archive := v.host(`f=$(ls nas/c-*/volumes/shop/db/*.age | tail -1); cp "$f" genuine; echo "$f"`)
	for _, damage := range []string{
		`truncate -s -1 "$1"`,
		`printf altered | dd of="$1" bs=1 seek=7000 conv=notrunc status=none`,
		`tar c s3.json | zstd | age -r "$(age-keygen -y recovery.key)" >"$1"`,
	} {
		v.host(damage, archive)
		v.piccolo(master, fails(4, "incomplete or was altered"), "volume restore shop/db --yes"+withKey)
		v.piccolo(master, fails(4, "incomplete or was altered"), "volume restore shop/db --as bad"+withKey)
		v.host(`cp genuine "$1"`, archive)
	}
	v.host(`mv nas/c-*/packs/volumes/shop/db/data aside`)
	v.piccolo(master, fails(4, "is in pack .* missing or damaged"), "volume restore shop/db --yes"+withKey)
	v.host(`cd nas/c-*/packs/volumes/shop/db; mv "$OLDPWD/aside" data`)
	v.same(before, v.running(v.Board(2)))
	v.Board(2).Exec("sh", "-ec", `cd /var/lib/containers; fallocate -l $(($(df -B1 --output=avail . | tail -1) - 120000000)) full`)
	v.piccolo(master, fails(4, "not enough disk space"), "volume restore shop/db --yes"+withKey)
	v.Board(2).Exec("rm", "/var/lib/containers/full")
	v.query(master, "select count(*) from orders", "100001")
}

func (v *vault) restoreInPlace() {
	master := v.Board(1)
	v.piccolo(master, ok("shop/old +board2"), "volume restore shop/db --from nas --as old"+withKey)
	v.Board(2).Exec("test", "-s", "/var/lib/containers/storage/volumes/piccolo-shop-old/_data/data/PG_VERSION")
	v.piccolo(master, fails(4, "already exists"), "volume restore shop/db --as old"+withKey)
	v.piccolo(master, ok("shop/db +board2"), "volume restore shop/db --yes"+withKey)
	v.query(master, "select count(*) from orders", "100000")
}

func (v *vault) loseDisk() {
	master := v.Board(1)
	var archives []volumebackup.Archive
	if err := json.Unmarshal([]byte(master.Exec("piccolo", "backup", "archives", "shop/notes", "-o", "json")), &archives); err != nil || len(archives) != 1 {
		v.t.Errorf("unchanged data was uploaded again: %v, %v", archives, err)
	}
	v.Board(2).Exec("umount", "/mnt/usb")
	v.piccolo(master, fails(4, "not mounted"), "backup now shop/notes")
	v.shows(master, "alert ls", "shop/notes to usb failed.*BackupFailed")
	v.expect(v.Board(2), ok(`^$`), "ls", "-A", "/mnt/usb")
	v.Board(2).Exec("mount", "--bind", "/srv/disk", "/mnt/usb")
	master.WriteFile("/srv/shop/notes/todo", "second")
	v.piccolo(master, ok(`cluster +nas .* ok`), "backup now")
	v.Eventually(ready, "the alert ends", func() error {
		if out := master.Exec("piccolo", "alert", "ls"); strings.Contains(out, "BackupFailed") {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
}

// restoreEverything replaces the master with a board of the same name, and leaves the sub listed as lost.
func (v *vault) restoreEverything() {
	video := v.Board(1).Exec("sha256sum", uploadsPath+"/video")
	v.host(`cp -a "$1" usb`, onBoard(v.Board(2), "/srv/disk"))
	v.Board(1).PowerCut()
	v.Board(2).PowerCut()
	master, sub := v.Add(lab.Options{Base: "trixie"}), v.Add(lab.Options{Base: "bookworm"})
	for _, b := range []*lab.Board{master, sub} {
		b.Do("systemctl", "is-system-running", "--wait")
		b.Containers(0)
	}
	v.loadPostgres(sub)
	v.host(`cp recovery.key id_ed25519 "$1"; cp -a usb "$2"`, onBoard(master, "/root"), onBoard(sub, "/mnt/usb"))
	v.piccolo(master, ok("restored to its state", "volume restore --all"), "backup restore "+v.nas()+" --name board1"+withKey)
	sub.Exec(strings.Fields(master.Exec("piccolo", "token", "create"))[:5]...)
	v.shows(master, "node ls", `board2 +sub +NotReady`, `board4 +sub +Ready`)
	v.piccolo(master, ok(), "node label board4 db=yes")
	v.piccolo(master, ok(), "node label board1 files=yes")

	// The directory's node is gone, so one volume of the files service cannot be restored yet.
	v.piccolo(master, fails(5, "cannot open backup target usb"), "volume restore --all"+withKey)
	v.query(master, "select count(*) from orders", "100000")
	v.piccolo(master, ok("shop/uploads +board1"), "volume restore shop/uploads --yes"+withKey)
	v.piccolo(master, ok("added"), "backup target add usb /mnt/usb --node board4 --replace")
	if started := master.Exec("podman", "ps", "-aq"); started != "" {
		v.t.Errorf("a service started without its data: %s", master.Exec("podman", "ps", "-a"))
	}
	v.piccolo(master, ok("shop/notes +board1"), "volume restore --all"+withKey)
	v.shows(master, "app ls", `shop +1 +Running`)
	v.expect(master, ok("^second$"), "cat", "/srv/shop/notes/todo")
	v.expect(master, ok("^12:34\n"+video[:64]), "sh", "-c", `stat -c %u:%g "$0"; sha256sum "$0"`, uploadsPath+"/video")
	v.piccolo(master, ok(), "exec --node board4 shop/db -- pg_amcheck -h/tmp --install-missing --heapallindexed postgres")
	v.piccolo(master, ok(`shop/db +nas .* ok`), "backup now shop/db")
	v.piccolo(master, ok("0000000[3-9]-"), "backup archives shop/db")
}

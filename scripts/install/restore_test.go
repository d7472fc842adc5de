//go:build lab && long

package install

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// notesProject has a volume with backups that is pinned to the sub's former name, and one without backups.
const notesProject = `name: notes
services:
  kept:
    image: localhost/worker:1
    volumes: ["kept:/data"]
    deploy: {placement: {constraints: [node.hostname == board2]}}
  scratch:
    image: localhost/worker:1
    volumes: ["scratch:/data"]
volumes:
  kept: {x-piccolo: {backup: usb}}
  scratch:
`

// The guide to backups has the plain case, with three masters and an SFTP server. Here a master and a sub have their
// backups on a disk, and the user makes mistakes, and has only one board at first.
func TestClusterReturnsFromItsKit(t *testing.T) {
	l := newLaptop(t, "trixie", "trixie", "trixie", "trixie")
	master, sub, first, second := l.Board(1), l.Board(2), l.Board(3), l.Board(4)
	for _, b := range l.Boards() {
		b.Load()
	}
	l.must("install", "--label", "room=attic", login(master), login(sub))
	master.Exec("mkdir", "/srv/usb")
	l.must("backup", "target", "add", "usb", "/srv/usb", "--node", master.Name)
	l.write("compose.yaml", notesProject)
	l.must("deploy")
	l.must("node", "rename", sub.Name, "shed")
	l.must("node", "set", "shed", "--ports", "80")
	const note = "/var/lib/containers/storage/volumes/piccolo-notes-kept/_data/note"
	sub.WriteFile(note, "buy milk")
	l.must("backup", "now")

	// Only the disk and the kit are left, and the kit has been through an editor on Windows.
	disk := master.Exec("sh", "-c", "tar c -C /srv usb | base64")
	kitText := l.read(".config/piccolo/recovery-kit-piccolo-usb.txt")
	l.write("kit.txt", "\ufeff"+strings.ReplaceAll(kitText, "\n", "\r\n"))
	l.check(os.RemoveAll(l.path(".config")))
	plugIn := func(b *lab.Board) { b.DoWith(disk, "sh", "-c", "rm -rf /srv/usb; base64 -d | tar x -C /srv") }
	restore := func(kit string, boards ...*lab.Board) lab.Output {
		args := []string{"restore", kit, "--yes"}
		for _, b := range boards {
			args = append(args, login(b))
		}
		return l.run(args...)
	}
	before := fingerprint(first)
	refused := func(o lab.Output, code int, why string) {
		t.Helper()
		l.contains(o.Err, why)
		if o.Code != code || fingerprint(first) != before {
			t.Fatalf("got exit code %d, want %d and an unchanged board", o.Code, code)
		}
	}

	refused(restore("kit.txt", first), 4, "none of the boards has a backup")
	plugIn(first)
	refused(restore("kit.txt", first), 4, "still has a master at "+master.Address())
	master.PowerCut()
	sub.PowerCut()
	refused(restore("kit.txt", first, sub), 5, "cannot use "+login(sub))
	wrong, err := recoverykit.Parse([]byte(kitText))
	l.check(err)
	wrong.Key, err = clusterbackup.NewKey(wrong.Key.Cluster, wrong.Key.Fingerprint, time.Now())
	l.check(err)
	l.write("wrong.txt", string(wrong.Encode()))
	refused(restore("wrong.txt", first), 6, "cannot decrypt this backup")
	first.Exec("sh", "-c", "truncate -s -100 $(find /srv/usb -name '*.piccolo')")
	refused(restore("kit.txt", first), 2, "incomplete or damaged")
	plugIn(first)

	partial := restore("kit.txt", first)
	l.contains(partial.Out, "Still missing:", "node shed has no board", "notes/kept")
	if partial.Code == 0 {
		t.Error("got exit code 0 although the sub and its volume are missing")
	}

	l.contains(restore("kit.txt", first, second).Out, "restored to its state of", "volume notes/scratch was not restored")
	if got := second.Exec("cat", note); got != "buy milk" {
		t.Errorf("got the note %q, want the one in the backup", got)
	}
	nodes := l.nodes()
	if got := nodes[master.Name]; len(nodes) != 2 || got.IP != first.Address() || got.Role != topology.RoleMaster {
		t.Errorf("got %+v, want the master at %s, and one sub", nodes, first.Address())
	}
	if got := nodes["shed"]; fmt.Sprint(got.IP, got.Labels["room"], got.Ports) != second.Address()+"attic80" {
		t.Errorf("got %+v, want the address %s, the label room=attic and port 80", got, second.Address())
	}

	second.WriteFile(note, "buy bread")
	l.must("app", "start", "notes", "--empty")
	last := restore("kit.txt", first, second)
	l.contains(last.Out, "Nothing is missing.")
	if got := second.Exec("cat", note); got != "buy bread" || last.Code != 0 {
		t.Errorf("got the note %q and exit code %d after a repeated run, want the newer note and 0", got, last.Code)
	}
	l.must("backup", "drill") // with the key from the kit
}

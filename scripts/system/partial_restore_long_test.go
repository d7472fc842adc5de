//go:build lab && long

package system

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/scripts/lab"
)

// partlyBackedUp has a volume with backups, and a project directory without.
const partlyBackedUp = `
services:
  web:
    image: localhost/web:1
    volumes: ["uploads:/uploads", "./conf:/conf"]
volumes:
  uploads: {x-piccolo: {backup: nas}}
`

// manyVolumes has two services that share a volume. ./big is too large for the cluster to keep.
const manyVolumes = `
services:
  web:
    image: localhost/web:1
    volumes: ["uploads:/uploads", "shared:/shared", "cache:/cache", "./conf:/conf", "./big:/big"]
  side:
    image: localhost/web:1
    volumes: ["shared:/shared"]
volumes:
  uploads: {x-piccolo: {backup: nas}}
  shared: {x-piccolo: {backup: nas}}
  cache:
`

// lossOfData is a cluster whose apps have all their data on board3, and a laptop with their project.
type lossOfData struct {
	*cluster
	master, spare, lost *lab.Board
	home, bin           string
}

// startLossOfData deploys the file under each name. Every app gets a photo in its volume uploads, and is backed up.
func startLossOfData(t *testing.T, file string, apps ...string) *lossOfData {
	l := lab.Up(t, 3, lab.Options{Base: "trixie"})
	bin, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	runtest.OK(t, err)
	c := &lossOfData{
		cluster: &cluster{Lab: l, t: t},
		master:  l.Board(1),
		spare:   l.Board(2),
		lost:    l.Board(3),
		home:    t.TempDir(),
		bin:     bin,
	}
	(&fleet{cluster: c.cluster}).enrol(1)
	t.Cleanup(c.explain)

	c.master.Exec("mkdir", "/srv/nas")
	c.piccolo(c.master, ok(), "backup target add nas /srv/nas --node board1")
	c.piccolo(c.master, ok(), "node drain board1 --yes")
	c.piccolo(c.master, ok(), "node drain board2 --yes")
	c.laptop(c.master.Exec("cat", dataDir+"/admin.token"), "$P login "+c.master.Address()+" --token-file -", ok())
	c.laptop(file, "cat >compose.yaml; mkdir conf big; echo deployed >conf/settings; "+
		"head -c 1000000 /dev/urandom >big/blob", ok())
	for _, app := range apps {
		c.laptop("", "$P deploy -p "+app, ok("on board3"))
		c.lost.WriteFile(uploadsOf(app)+"/photo", "photo")
		c.lost.WriteFile("/srv/piccolo-apps/"+app+"/conf/settings", "written")
	}
	c.piccolo(c.master, ok(), "node resume board1")
	c.piccolo(c.master, ok(), "node resume board2")
	c.piccolo(c.master, ok(), "backup now")
	c.lost.Sync()
	return c
}

func (c *lossOfData) laptop(stdin, script string, want expectation) {
	c.t.Helper()
	c.expectWith(c.Switch(), stdin, want,
		"env", "HOME="+c.home, "XDG_CONFIG_HOME=", "P="+c.bin, "sh", "-ec", "cd; "+script)
}

func (c *lossOfData) lose() {
	c.t.Helper()
	c.lost.PowerCut()
	c.shows(c.master, "status", "board3 is lost")
}

// promptly runs a command that must not use the two minutes that it would wait for a service to start.
func (c *lossOfData) promptly(want expectation, words string) {
	c.t.Helper()
	c.expect(c.master, want, append([]string{"timeout", "110", "piccolo"}, strings.Fields(words)...)...)
}

// restorePart restores a volume on board2, although its service has more data on board3.
func (c *lossOfData) restorePart(volume string) {
	c.t.Helper()
	c.promptly(ok("not ready yet"), "volume restore "+volume+" --node board2 --key "+dataDir+"/recovery.key --yes")
}

// wantRunning expects the app on a board, with its photo and the given settings.
func (c *lossOfData) wantRunning(app string, on *lab.Board, settings string) {
	c.t.Helper()
	c.shows(c.master, "app show "+app, "Running, revision", "web +1 +"+on.Name+" +Healthy")
	c.expect(on, ok("^"+settings+"\\s*$"), "cat", "/srv/piccolo-apps/"+app+"/conf/settings")
	c.expect(on, ok("^photo\\s*$"), "cat", uploadsOf(app)+"/photo")
}

func uploadsOf(app string) string {
	return "/var/lib/containers/storage/volumes/piccolo-" + app + "-uploads/_data"
}

func TestHintsWorkAfterAPartialRestore(t *testing.T) {
	c := startLossOfData(t, partlyBackedUp, "back", "gone", "blank")

	t.Log("the node returns after the restore")
	c.lose()
	c.restorePart("back/uploads")
	c.shows(c.master, "status", "back/web is down: its volume back/conf is on board3, which is lost, "+
		"and its other data is on board2: bring the node back")
	c.lost.Start()
	c.shows(c.master, "app show back", "back/web is down: .* run `piccolo volume move back/conf board2`")
	c.piccolo(c.master, ok("Moved back/conf to board2"), "volume move back/conf board2")
	c.wantRunning("back", c.spare, "written")

	t.Log("the node never returns")
	c.lose()
	c.restorePart("gone/uploads")
	c.shows(c.master, "app show gone", "run `piccolo node rm board3`")
	c.piccolo(c.master, ok(), "node rm board3 --yes")
	c.shows(c.master, "app show gone", "`piccolo app start gone --empty`, which delivers the project's files")
	c.piccolo(c.master, ok(), "app start gone --empty")
	c.wantRunning("gone", c.spare, "deployed")

	t.Log("the user creates the directory by hand")
	c.restorePart("blank/uploads")
	c.spare.Exec("mkdir", "-p", "/srv/piccolo-apps/blank/conf")
	c.shows(c.master, "app show blank", "Running, revision")
	c.laptop("", "$P deploy -p blank", ok("conf/settings"))
	c.wantRunning("blank", c.spare, "deployed")
}

func TestGivingUpDataKeepsTheRestoredVolumes(t *testing.T) {
	c := startLossOfData(t, manyVolumes, "empty", "nocopy")
	c.lose()
	c.piccolo(c.master, ok("`piccolo volume restore --all`"), "node rm board3 --yes")

	t.Log("every reason offers the backups that are left")
	c.shows(c.master, "app show empty",
		"web .*restore empty/shared`.*restore empty/uploads`",
		"side .*restore empty/shared`.*restore empty/uploads`")
	c.restorePart("empty/uploads")
	c.shows(c.master, "app show empty", "web .*empty/big was on removed node board3: .*restore empty/shared`, or give up")
	c.promptly(ok("empty/shared +board2", "nocopy/uploads"), "volume restore --all --node board2 --key "+dataDir+"/recovery.key --yes")

	t.Log("an empty start joins the restored volumes, and a deploy delivers the large directory")
	c.piccolo(c.master, ok("empty/big starts empty: run `piccolo deploy`"), "app start empty --empty")
	c.wantRunning("empty", c.spare, "deployed")
	c.laptop("", "$P deploy -p empty", ok("big/blob"))
	c.expect(c.spare, ok("^1000000\\s*$"), "stat", "-c", "%s", "/srv/piccolo-apps/empty/big/blob")

	t.Log("a restored copy cannot hide behind the name of a project directory")
	c.piccolo(c.master, fails(4, "volume empty/conf already exists"),
		"volume restore empty/uploads --as conf --key "+dataDir+"/recovery.key --yes")

	t.Log("a move without copying does not leave the restored volumes behind")
	c.piccolo(c.master, fails(4, "its current files are on board2", "first run `piccolo volume move nocopy/shared board1`"),
		"volume move nocopy/big board1 --no-copy --yes")
	c.promptly(ok("Moved nocopy/.* to board1"), "volume move nocopy/shared board1")
	c.promptly(ok(), "volume move nocopy/big board1 --no-copy --yes")
	c.wantRunning("nocopy", c.master, "deployed")
}

func TestRemovedBoardBringsItsDataBack(t *testing.T) {
	c := startLossOfData(t, manyVolumes, "shop")
	c.lost.WriteFile(uploadsOf("shop")+"/latest", "written after the backup")
	c.lost.Sync()
	c.lose()
	c.piccolo(c.master, ok(), "node rm board3 --yes")
	c.restorePart("shop/uploads")

	c.lost.Start()
	c.lost.Do("systemctl", "is-system-running", "--wait")
	c.lost.Exec("sh", "-ec", "systemctl stop piccolo; piccolo reset --yes")
	c.lost.Exec(strings.Fields(c.master.Exec("piccolo", "token", "create"))[:5]...)
	c.states(ready, isReady, c.lost)

	c.shows(c.master, "app show shop", "use the files on board3 with `piccolo volume move shop/big board3 --no-copy`")
	c.piccolo(c.master, fails(4, "`piccolo volume move shop/uploads board3`; to use what board3 has instead, add --no-copy"),
		"volume move shop/big board3 --no-copy --yes")
	c.promptly(ok(), "volume move shop/uploads board3 --no-copy --yes")
	c.wantRunning("shop", c.lost, "written")
	c.expect(c.lost, ok("after the backup"), "cat", uploadsOf("shop")+"/latest")
}

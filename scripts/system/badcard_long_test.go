//go:build lab && long

package system

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// badCards is a mirrored cluster whose volume also has an SQLite database with default settings.
type badCards struct {
	*mirrored
	rows int
}

func (c *badCards) sqlite(sql string) string {
	c.t.Helper()
	out, err := c.db.Exec(c.t.Context(), "sqlite3", "/data/lite.db", sql)
	c.must(err)
	return strings.Join(strings.Fields(out), " ")
}

// insert adds rows that start with tag to both databases.
func (c *badCards) insert(tag string) {
	c.t.Helper()
	const create = "create table if not exists tagged(s text); "
	c.sqlite(create + "insert into tagged select '" + tag + "-' || value || '-' from generate_series(1, 1000)")
	_, err := c.db.Query(c.t.Context(), create+"insert into tagged select '"+tag+"-' || generate_series(1, 1000) || '-'; checkpoint")
	c.must(err)
	c.rows += 1000
}

// intact checks that both databases have every row.
func (c *badCards) intact(what string) {
	c.t.Helper()
	lite := c.sqlite("pragma integrity_check; select count(distinct s) from tagged")
	pg, err := c.db.Query(c.t.Context(), "select count(distinct s) from tagged")
	if want := strconv.Itoa(c.rows); err != nil || pg != want || lite != "ok "+want {
		c.t.Fatalf("%s: PostgreSQL has %q and SQLite %q of %d rows: %v", what, pg, lite, c.rows, err)
	}
}

func (c *badCards) survived(what string) {
	c.t.Helper()
	c.check(what, false)
	c.intact(what)
}

// damage zeroes the blocks of a board's image that hold one of the rows with tag.
func (c *badCards) damage(b *lab.Board, tag string) {
	b.Exec("sh", "-ec", `cd `+dataDir+`/disks/*; offsets=$(tr '\0' '\n' <image | LC_ALL=C grep -Fabo "$0-500-" | cut -d: -f1); test -n "$offsets"
for at in $offsets; do dd if=/dev/zero of=image bs=4096 seek=$((at / 4096)) count=1 conv=notrunc,fsync status=none; done`, tag)
}

// restart turns all boards off, calls meanwhile, and starts the given ones.
func (c *badCards) restart(off func(*lab.Board), meanwhile func(), boards ...*lab.Board) {
	for _, b := range c.Boards() { // the master comes first, so that it sees no single failure
		off(b)
	}
	meanwhile()
	for _, b := range boards {
		b.Start()
	}
}

func TestBadCards(t *testing.T) {
	const volume = "{x-piccolo: {copies: 1, size: 256MiB%s}}"
	c := &badCards{mirrored: startMirrored(t, 3, 1, fmt.Sprintf(volume, ""))}
	c.master.Exec("mkdir", "-p", "/srv/nas")
	c.piccolo(c.master, ok(), "backup target add nas /srv/nas --node board1")
	c.must(c.db.Apply(t.Context(), "", fmt.Sprintf(volume, ", backup: nas")))
	writer, mirror := c.roles()
	c.insert("FIRST")
	c.damage(writer, "FIRST")
	c.restart((*lab.Board).PowerCut, func() {}, writer, mirror, c.master)
	c.survived("bad blocks on the writer, and a power cut of all boards")

	writer, mirror = c.roles()
	c.insert("SECOND")
	c.piccolo(c.master, ok(), "volume snapshot shop/data second")
	c.damage(mirror, "SECOND")
	writer.PowerCut()
	// A writer that returns at once can keep its role, and then nothing reads the bad blocks of the copy.
	c.commitsOn(mirror)
	writer.Start()
	c.survived("bad blocks on the copy, and a power cut of the writer")
	c.shows(c.master, "alert ls", mirror.Name+" has returned wrong data.*VolumeDamaged")

	writer, mirror = c.roles()
	card := filepath.Join(c.Dir(), "boards", writer.Name, "data.img")
	clone := func() { c.must(exec.Command("cp", "--sparse=always", card, card+".clone").Run()) }
	c.restart((*lab.Board).Stop, clone, writer, mirror, c.master)
	c.survived("shutdown")
	c.roles()
	c.insert("THIRD")
	c.restart((*lab.Board).PowerCut, func() { c.must(os.Rename(card+".clone", card)) }, writer, c.master)
	c.Eventually(databaseTime, "the clone is recognized", func() error {
		if d := c.reaches("blocked"); !strings.Contains(d.Problem, "clone") {
			return fmt.Errorf("it is %+v", d)
		}
		return nil
	})
	mirror.Start()
	c.survived("a cloned writer, and a late copy")

	c.roles()
	c.piccolo(c.master, ok(), "backup now shop/data")
	c.piccolo(c.master, ok(), "volume restore shop/data --yes --key "+dataDir+"/recovery.key")
	c.intact("restore")
}

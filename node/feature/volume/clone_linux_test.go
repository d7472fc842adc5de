package volume

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/cache"
)

// awaitStamp waits until the board's card has been stamped for the volume's newest backup, and returns the stamp's file.
func (b *board) awaitStamp() string {
	c := b.c
	c.t.Helper()
	type card struct {
		Stamp int64
		Data  map[string]time.Time
	}
	v, err := c.server.places.Find(ref)
	c.Must(err)
	runtest.Eventually(c.t, "the stamp", func() string {
		backup, _ := c.server.places.Backup(v.Data)
		r, _ := store.NewCollection[card](c.Master.Store(), "cards", "card").Get(c.t.Context(), b.ID)
		stamp, _ := cache.Load[int64](b.daemon.Cache, "card-stamp")
		if backup.Written.IsZero() || !r.Value.Data[v.Key].Equal(backup.Written) || stamp.Value != r.Value.Stamp {
			return fmt.Sprintf("the record is %+v, the stamp %+v, and the backup of %v", r.Value, stamp, backup.Written)
		}
		return ""
	})
	return filepath.Join(b.daemon.DataDir, datadir.CacheDir, "card-stamp")
}

// startWithClone starts a volume on a sub whose card was cloned before its newest backup. The sub is off, and has the
// clone's stamp.
func startWithClone(t *testing.T) (c *cluster, on *board, restore RestoreRequest, stampFile string) {
	c, on, restore = startOnASub(t)
	stampFile = on.awaitStamp()
	cloned, err := os.ReadFile(stampFile)
	c.Must(err)
	c.Skip(2 * time.Second)
	_, err = volumebackup.Now.Call(t.Context(), c.As(auth.RoleAdmin), volumebackup.Selection{Name: ref})
	c.Must(err)
	on.awaitStamp()
	on.Lose()
	c.Must(os.WriteFile(stampFile, cloned, 0o600))
	return c, on, restore, stampFile
}

func TestServiceWaitsOnAnEarlierCloneOfItsCard(t *testing.T) {
	c, on, restore, _ := startWithClone(t)
	admin, ctx := c.As(auth.RoleAdmin), t.Context()
	on.write("cloned")
	touched := c.Now().Add(time.Hour) // by the service, which starts before the node has a master
	c.Must(os.Chtimes(on.file("db"), touched, touched))
	on.boot()

	runtest.Eventually(t, "the service waits", func() string {
		all := c.Service.Knowledge.Instances("shop")
		runs := func(i workload.InstanceStatus) bool { return i.State == workload.StateRunning }
		text := fmt.Sprintf("%+v", all)
		if slices.ContainsFunc(all, runs) || !strings.Contains(text, "a later card than the one in "+on.Name+": restore") {
			return text
		}
		return ""
	})
	d, err := Show.Call(ctx, admin, ref)
	if err != nil || len(d.Choices) < 2 || d.Choices[0].Source != "backup" {
		t.Errorf("got the choices %+v, %v; want the backup first", d.Choices, err)
	}
	_, err = Move.Call(ctx, admin, MoveRequest{Volume: ref, Node: on.Name, NoCopy: true})
	c.WantError(err, api.KindConflict, "may be newer than the files on "+on.Name+" (cloned after")

	restore.IgnoreNewer = true
	_, err = Restore.Call(ctx, admin, restore)
	c.Must(err)
	if got, err := os.ReadFile(c.running().file("db")); string(got) != "newest" {
		t.Errorf("the service has %q, %v; want the newest write", got, err)
	}
}

func TestFilesOfACloneCanBeChosen(t *testing.T) {
	c, on, _, _ := startWithClone(t)
	on.boot()
	v, err := c.server.places.Find(ref)
	c.Must(err)
	runtest.Until(t, "the clone is recognized", func() bool { return c.server.places.OnRemovedNode(v) })

	choice := MoveRequest{Volume: ref, Node: on.Name, NoCopy: true, IgnoreNewer: true}
	_, err = Move.Call(t.Context(), c.As(auth.RoleAdmin), choice)
	c.Must(err)
	on.awaitStamp()
	c.wantRunning(on)
	c.wantUnsaved()
}

func TestDamagedStampIsNoSignOfAClone(t *testing.T) {
	c, on, _, stampFile := startWithClone(t)
	c.Must(os.WriteFile(stampFile, []byte("noise"), 0o600))
	on.boot()
	on.awaitStamp()
	if l, _ := c.server.places.Location(podmanName); l.Node != on.ID {
		t.Errorf("the volume is at %+v, want on its node", l)
	}
}

package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// startProtected returns a cluster whose volume has a current copy. The writer and the copy are the subs.
func startProtected(t *testing.T) (c *cluster, writer, replica *board) {
	c = startShop(t, workload.Protection{Copies: new(1), Size: 64 << 20})
	writer = c.running()
	return c, writer, c.boards[c.awaitState("protected", writer).Copies[0].Node]
}

func (c *cluster) awaitDisk(what string, ok func(disk.Record) bool) (r disk.Record) {
	c.t.Helper()
	runtest.Eventually(c.t, "the disk is "+what, func() string {
		if r = c.server.disks.All()[0]; !ok(r) {
			return fmt.Sprintf("%+v, %+v", r.Record, c.server.disks.Info(r))
		}
		return ""
	})
	return r
}

// awaitState waits until the volume has the given state, and both it and its service are on writer.
func (c *cluster) awaitState(want string, writer *board) disk.Record {
	c.t.Helper()
	r := c.awaitDisk(want+" on "+writer.Name, func(r disk.Record) bool {
		s := c.server.disks.Status(writer.ID, r.ID)
		return r.Writer == writer.ID && s.Mounted && s.Version == r.Version && c.server.disks.Info(r).State == want
	})
	c.wantRunning(writer)
	return r
}

// commit appends a block to the disk, which holds data, and flushes it.
func (b *board) commit(data []byte) []byte {
	b.c.t.Helper()
	block, d := random(4096), b.disk.Load()
	defer time.AfterFunc(runtest.Patience, d.Fail).Stop()
	_, err := d.WriteAt(block, int64(len(data)))
	b.c.Must(errors.Join(err, d.Flush()))
	return append(data, block...)
}

func (b *board) wantData(want []byte) {
	b.c.t.Helper()
	got := make([]byte, len(want))
	if _, err := b.disk.Load().ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
		b.c.t.Fatalf("%s lacks acknowledged writes: %v", b.Name, err)
	}
}

// TestFailoverKeepsAllWrites loses the writer twice. The second failover needs the writes that the first writer missed.
func TestFailoverKeepsAllWrites(t *testing.T) {
	c, first, second := startProtected(t)
	data := first.commit(nil)
	first.Lose()
	c.awaitState("unprotected", second)
	second.wantData(data)
	data = second.commit(data)

	first.boot()
	c.awaitState("protected", second)
	if _, err := first.disk.Load().WriteAt(random(4096), 0); !errors.Is(err, mirror.ErrNotWriter) {
		t.Errorf("a write on the former writer: %v, want ErrNotWriter", err)
	}
	second.Lose()
	c.awaitState("unprotected", first)
	first.wantData(data)
	if c.boards[c.Main.ID].ran.Load() {
		t.Error("the service ran on a node without its data")
	}
}

// TestInterruptedProtectedMoveKeepsTheWriter interrupts a move after the service has stopped for it.
func TestInterruptedProtectedMoveKeepsTheWriter(t *testing.T) {
	c, writer, target := startProtected(t)
	data := writer.commit(nil)
	untilReleased := func(wait func() error) func() error {
		c.awaitDisk("being released", func(r disk.Record) bool { return r.Phase == state.Releasing })
		return wait
	}
	writer.busy.Store(true)

	ctx, disconnect := context.WithCancel(t.Context())
	wait := untilReleased(c.move(ctx, target))
	disconnect()
	if err := wait(); !errors.Is(err, context.Canceled) {
		t.Fatalf("the canceled move returned %v, want Canceled", err)
	}
	c.awaitState("protected", writer)

	wait = untilReleased(c.attemptMove(t.Context(), target))
	target.Lose()
	c.WantError(wait(), api.KindUnavailable, "the move was called off")
	c.awaitState("unprotected", writer)
	data = writer.commit(data)
	if target.ran.Load() {
		t.Error("the service ran on the target of an interrupted move")
	}

	writer.busy.Store(false)
	target.boot()
	c.awaitState("protected", writer)
	for range 2 { // a client repeats a move whose answer it has lost
		c.Must(c.move(t.Context(), target)())
		c.awaitState("protected", target)
	}
	target.wantData(data)
}

// rejoin removes a lost board, and joins it again with the files of its disk.
func (c *cluster) rejoin(gone *board) *board {
	_, err := api.RemoveNode.Call(c.t.Context(), c.As(auth.RoleAdmin), gone.ID)
	c.Must(err)
	r := c.awaitDisk("protected again", func(r disk.Record) bool {
		return len(r.Copies) == 1 && r.Copies[0].Node != gone.ID && r.Copies[0].Current
	})
	again := &board{Node: c.Join("cellar"), c: c, podman: gone.podman, fake: gone.fake, volumes: gone.volumes, diskDir: gone.diskDir}
	c.rejoined.Store(again)
	again.boot()
	again.daemon.Report("disks", map[string][]string{"stored": {r.ID}})
	return again
}

func TestRejoinedWriterGivesUpAnImageThatHasNoOtherWrites(t *testing.T) {
	c, first, second := startProtected(t)
	first.commit(nil)
	first.Lose()
	c.awaitState("unprotected", second)

	again := c.rejoin(first)
	r := c.awaitDisk("without the rejoined board", func(r disk.Record) bool { return r.Retired(again.ID) })
	runtest.Until(t, "the image is deleted", func() bool { return !c.server.disks.Status(again.ID, r.ID).Usable })
	c.awaitState("protected", second)
	c.wantUnsaved()
}

func TestWritesOfARejoinedWriterRaiseAnAlert(t *testing.T) {
	c, first, second := startProtected(t)
	second.Lose()
	c.awaitState("unprotected", first)
	first.commit(nil)
	first.Lose()
	second.boot()
	takeover := TakeoverRequest{Volume: ref, Node: second.Name}
	runtest.Eventually(t, "the takeover", func() string {
		if _, err := TakeOver.Call(t.Context(), c.As(auth.RoleAdmin), takeover); err != nil {
			return err.Error()
		}
		return ""
	})
	c.awaitState("unprotected", second)

	c.wantUnsaved(c.rejoin(first).Name)
}

func TestRemovedAppKeepsItsCopies(t *testing.T) {
	c, _, gone := startProtected(t)
	_, err := api.RemoveApp.Call(t.Context(), c.As(auth.RoleAdmin), "shop")
	c.Must(err)
	gone.Lose()
	_, err = api.RemoveNode.Call(t.Context(), c.As(auth.RoleAdmin), gone.ID)
	c.Must(err)
	c.awaitDisk("protected again", func(r disk.Record) bool {
		return len(r.Copies) == 1 && r.Copies[0].Node != gone.ID && r.Copies[0].Current
	})
}

// A volume's Location lists its plain files from before it got copies.
func TestDeletedVolumeReturnsAfterItsFormerNodeIsRemoved(t *testing.T) {
	c, writer, replica := startProtected(t)
	admin := c.As(auth.RoleAdmin)
	former := writer
	if former.Node == c.Main {
		former = replica
	}
	data := workload.Data{Key: podmanName, Volume: podmanName}
	deploy := func() error {
		app := protectedApp("shop", 1, workload.Protection{Copies: new(0), Size: 64 << 20})
		_, err := api.DeployApp.Call(t.Context(), admin, api.DeployRequest{Name: "shop", App: app})
		return err
	}
	c.Must(c.server.places.Set(t.Context(), former.ID, data))
	_, err := api.RemoveApp.Call(t.Context(), admin, "shop")
	c.Must(err)
	former.Lose()
	_, err = api.RemoveNode.Call(t.Context(), admin, former.ID)
	c.Must(err)
	runtest.Until(t, "the node is removed", func() bool { return len(c.server.Cluster.Nodes()) == 2 })
	c.awaitDisk("on a member", func(r disk.Record) bool { return r.Writer != former.ID })

	runtest.Eventually(t, "the volume is deleted", func() string { // refused until the writer has unmounted it
		if _, err := Remove.Call(t.Context(), admin, RemoveRequest{Volume: ref}); err != nil {
			return err.Error()
		}
		return ""
	})
	if l, located := c.server.places.Location(podmanName); located {
		t.Errorf("the deleted volume still has the location %+v", l)
	}

	// An earlier release, or an interrupted removal, has left the record behind.
	c.Must(c.server.places.Set(t.Context(), former.ID, data))
	c.WantError(deploy(), api.KindConflict, "was on a removed node")
	_, err = Remove.Call(t.Context(), admin, RemoveRequest{Volume: ref})
	c.Must(err)
	c.Must(deploy())
}

// TestRestoreWaitsForARestartingCopy checks that a restore is repeated instead of using only the other nodes' history.
func TestRestoreWaitsForARestartingCopy(t *testing.T) {
	c, _, replica := startProtected(t)
	r := c.server.disks.All()[0]
	replica.Lose()
	_, named := c.server.history.Named(t.Context(), r, "before")
	_, at := c.server.history.At(t.Context(), r, time.Now())
	if !errors.Is(named, op.ErrInterrupted) || !errors.Is(at, op.ErrInterrupted) {
		t.Errorf("got %v and %v, want interruptions", named, at)
	}
}

// TestRestoreRefusesAGap checks the times around an absence of the copy.
func TestRestoreRefusesAGap(t *testing.T) {
	c, writer, replica := startProtected(t)
	history, r, data := c.server.history, c.server.disks.All()[0], writer.commit(nil)
	restorable := func(at time.Time) string {
		if _, err := history.At(t.Context(), r, at); err != nil {
			return err.Error()
		}
		return ""
	}
	runtest.Eventually(t, "the first base", func() string { return restorable(time.Now()) })
	idle := distinctTime(t)
	replica.Lose()
	c.awaitState("unprotected", writer)
	idleAndAway := distinctTime(t)
	writer.commit(data)
	missed := distinctTime(t)
	replica.boot()
	r = c.awaitState("protected", writer)

	for _, at := range []time.Time{idle, idleAndAway, distinctTime(t)} {
		runtest.Eventually(t, "a time outside the gap", func() string { return restorable(at) })
	}
	ranges := history.Describe(t.Context(), r).Ranges
	if len(ranges) != 2 || ranges[1].From.Before(missed) {
		t.Fatalf("the history covers %v, but lacks the state of %s", ranges, missed)
	}
	_, err := history.At(t.Context(), r, ranges[1].From.Add(-time.Millisecond))
	c.WantError(err, api.KindNotFound, "its history")
}

// startBackedUpDisk is startProtected with a backup that has one write. Only `backup now` makes another.
func startBackedUpDisk(t *testing.T) (c *cluster, writer, replica *board, key string) {
	usb := t.TempDir()
	c, writer, replica = startProtected(t)
	key = string(c.addTarget(usb).Encode())
	admin := c.As(auth.RoleAdmin)
	daily := workload.BackupPolicy{To: "usb", Every: topology.Duration(24 * time.Hour)}
	app := protectedApp("shop", 1, workload.Protection{Copies: new(1), Size: 64 << 20, Backup: daily})
	_, err := api.DeployApp.Call(t.Context(), admin, api.DeployRequest{Name: "shop", App: app})
	c.Must(err)
	backUp := func() string {
		if _, err := volumebackup.Now.Call(t.Context(), admin, volumebackup.Selection{Name: ref}); err != nil {
			return err.Error()
		}
		return ""
	}
	runtest.Eventually(t, "the history has a base", backUp)
	writer.commit(nil)
	runtest.Eventually(t, "the backup", backUp)
	return c, writer, replica, key
}

// A request for an app has the key for its plain volumes.
func TestKeyDoesNotHideTheHistory(t *testing.T) {
	c, writer, replica, key := startBackedUpDisk(t)
	distinctTime(t)
	writer.commit(nil)
	find := func(r RestoreRequest) (history.Source, error) {
		x, _ := c.server.nextDisk(r, nil, c.server.places.All())
		return x.source(t.Context())
	}
	r := RestoreRequest{Volume: "shop", Key: key, At: distinctTime(t)}
	near, err := find(r)
	if err != nil || near.Node != replica.ID {
		t.Fatalf("got %+v (%v), want the history on %s", near, err, replica.Name)
	}

	r.From = "usb"
	if far, err := find(r); err != nil || far.Node != "" || !far.Time.Before(near.Time) {
		t.Errorf("with a target: got %+v (%v), want the backup from before %s", far, err, near.Time)
	}
	_, err = find(RestoreRequest{Volume: "shop", Key: key, At: time.Unix(1e9, 0)})
	c.WantError(err, api.KindNotFound, "no backup of")
}

// A takeover compares the two dates. The time of the upload would make the backup of an idle disk look newer than a copy.
func TestBackupOfADiskIsDatedByItsLastWrite(t *testing.T) {
	c, _, replica, _ := startBackedUpDisk(t)
	versions := c.server.surveyDisk(t.Context(), c.server.places.All()[0].Data, c.server.disks.All()[0]).Versions
	backup := versions[len(versions)-1]
	written := replica.disk.Load().Live().Written
	if written.IsZero() || !backup.Written.Equal(written) {
		t.Errorf("got the backup %+v, want the date %s", backup, written)
	}
}

// distinctTime returns a time that differs from all earlier and later events in the history, which counts milliseconds.
func distinctTime(t *testing.T) time.Time {
	at := time.Now().Add(2 * time.Millisecond)
	runtest.Eventually(t, "a later time", func() string {
		if time.Since(at) < 2*time.Millisecond {
			return "not yet"
		}
		return ""
	})
	return at
}

func TestAwaitStartIgnoresTheInstanceOnALostFormerWriter(t *testing.T) {
	c, former, writer := startProtected(t)
	former.Lose()
	c.awaitDisk("on its new writer", func(r disk.Record) bool { return r.Writer == writer.ID })
	c.Skip(time.Minute) // the former writer is no longer expected back

	ctx := op.WithProgress(t.Context(), func(p op.Progress) {
		if p.Text != "starting the services" {
			t.Errorf("got the step %q, want only the wait for the services", p.Text)
		}
	})
	c.server.places.AwaitStart(ctx, []string{ref})

	instances := c.server.Status().Instances("shop")
	runs := func(i workload.InstanceStatus) bool { return i.Node == writer.ID && i.State == workload.StateRunning }
	if !slices.ContainsFunc(instances, runs) {
		t.Errorf("got the instances %+v, want one running on %s", instances, writer.Name)
	}
}

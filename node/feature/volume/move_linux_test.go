package volume

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// TestInterruptedMoveLeavesDataOnSource loses the destination of a plain volume in the middle of the copy.
func TestInterruptedMoveLeavesDataOnSource(t *testing.T) {
	c, from, to, dir := movingShop(t)
	data := random(4 << 20)
	file := func(b *board) string { return filepath.Join(dir(b), "db") }
	wantData := func(b *board) {
		t.Helper()
		c.wantRunning(b)
		if got, err := os.ReadFile(file(b)); !bytes.Equal(got, data) {
			t.Fatalf("%s has %d bytes that are not the volume's: %v", b.Name, len(got), err)
		}
	}
	c.Must(os.WriteFile(file(from), data, 0o600))

	var halfway atomic.Bool
	paused, resume := context.WithCancel(t.Context())
	wait := c.attemptMove(op.WithProgress(t.Context(), func(p op.Progress) {
		if p.Done > int64(len(data)/2) {
			halfway.Store(true)
			<-paused.Done()
		}
	}), to)
	runtest.Until(t, "half of the copy", halfway.Load)
	to.Lose()
	resume()
	c.WantError(wait(), api.KindUnavailable, "so the services stay on "+from.Name)
	wantData(from)

	to.boot()
	runtest.Until(t, "the partial copy is deleted", func() bool {
		left, _ := filepath.Glob(filepath.Join(to.volumes, podmanName, "_data.*"))
		return len(left) == 0
	})
	if _, err := os.Stat(file(to)); err == nil || to.ran.Load() {
		t.Fatalf("%s has installed or used the partial copy", to.Name)
	}

	setStatus := func(s topology.NodeStatus) {
		_, err := api.PatchNode.Call(t.Context(), c.As(auth.RoleAdmin), api.NodeChange{Node: to.Name, Patch: api.NodePatch{Status: &s}})
		c.Must(err)
		runtest.Until(t, "the status has changed", func() bool { n, _ := c.server.Cluster.Node(to.Name); return n.Status == s })
	}
	var copying atomic.Bool
	drained, proceed := context.WithCancel(t.Context())
	wait = c.attemptMove(op.WithProgress(t.Context(), func(p op.Progress) {
		if p.Done > 0 {
			copying.Store(true)
			<-drained.Done()
		}
	}), to)
	runtest.Until(t, "the copy has begun", copying.Load)
	setStatus(topology.StatusMaintenance)
	proceed()
	c.WantError(wait(), api.KindConflict, "its status has changed to Maintenance")
	wantData(from)
	setStatus(topology.StatusReady)

	for range 2 { // a client repeats a move whose answer it has lost
		c.Must(c.move(t.Context(), to)())
		wantData(to)
	}
}

func TestMoveSucceedsIfAnEarlierAttemptOvertakesIt(t *testing.T) {
	c, from, to, _ := movingShop(t)
	for _, step := range []string{"checking", "copying"} {
		var reached atomic.Bool
		paused, resume := context.WithCancel(t.Context())
		overtaken := c.attemptMove(op.WithProgress(t.Context(), func(p op.Progress) {
			if strings.HasPrefix(p.Text, step) {
				reached.Store(true)
				<-paused.Done()
			} else if reached.Load() && strings.HasPrefix(p.Text, "stopping") {
				t.Error("the move stops services that are already on the destination")
			}
		}), to)
		runtest.Until(t, "the move is "+step, reached.Load)
		c.Must(c.move(t.Context(), to)())
		resume()
		if err := overtaken(); err != nil {
			t.Errorf("a move that was overtaken while %s: got %v, want success", step, err)
		}
		c.wantRunning(to)
		from, to = to, from
	}
}

// movingShop returns a cluster whose plain volume is a directory on from.
func movingShop(t *testing.T) (c *cluster, from, to *board, dir func(*board) string) {
	if unit.Booted() {
		t.Skip("under systemd, a transfer runs as a system service")
	}
	c = startShop(t, workload.Protection{})
	from = c.running()
	for _, b := range c.boards {
		if b != from && b.Node != c.Main {
			to = b
		}
	}
	_, err := from.podman.EnsureVolume(t.Context(), podman.Volume{Name: podmanName})
	c.Must(err)
	from.Report(from.report)
	runtest.Until(t, "the volume is listed", func() bool { return len(c.server.Cluster.Volumes()) == 1 })
	return c, from, to, func(b *board) string { return filepath.Join(b.volumes, podmanName, "_data") }
}

func TestMoveStopsTheServiceOnlyForWhatHasChanged(t *testing.T) {
	c, from, to, dir := movingShop(t)
	const large = 4 << 20
	at := func(name string) string { return filepath.Join(dir(from), name) }
	transfertest.Fill(t, dir(from))
	c.Must(errors.Join(os.WriteFile(at("large"), random(large), 0o600), os.WriteFile(at("log"), []byte("old"), 0o600)))

	var beforeStop, afterStop atomic.Int64
	var stopping atomic.Bool
	c.Must(c.attemptMove(op.WithProgress(t.Context(), func(p op.Progress) {
		switch {
		case p.Text == "stopping the services":
			stopping.Store(true)
			if users := c.server.Users(c.server.places.All()[0].Key); len(users) != 1 {
				t.Errorf("after the first copy, the volume is in use on %v, want the source", users)
			}
			// These are the service's last writes.
			err := errors.Join(os.WriteFile(at("log"), []byte("new"), 0o600), os.Remove(at("zeros")),
				os.Rename(at("shared"), at("renamed")))
			if err != nil {
				t.Error(err)
			}
		case p.Done > 0 && stopping.Load():
			afterStop.Store(p.Done)
			if users := c.server.Users(c.server.places.All()[0].Key); len(users) > 0 {
				t.Errorf("the volume is in use on %v while its changes are copied", users)
			}
		case p.Done > 0:
			beforeStop.Store(p.Done)
		}
	}), to)())

	c.wantRunning(to)
	if got, want := transfertest.Describe(t, dir(to)), transfertest.Describe(t, dir(from)); got != want {
		t.Errorf("the destination has\n%s\nwant\n%s", got, want)
	}
	if before, after := beforeStop.Load(), afterStop.Load(); before < large || after == 0 || after > large/16 {
		t.Errorf("copied %d bytes before the stop and %d after it, want the large file only before it", before, after)
	}
}

func TestMoveFailsIfTheSourceIsReplacedDuringTheCopy(t *testing.T) {
	c, from, to, dir := movingShop(t)
	c.Must(os.WriteFile(filepath.Join(dir(from), "db"), []byte("old"), 0o600))
	err := c.attemptMove(op.WithProgress(t.Context(), func(p op.Progress) {
		if p.Text == "stopping the services" {
			if err := errors.Join(os.Rename(dir(from), dir(from)+"-former"), os.Mkdir(dir(from), 0o755)); err != nil {
				t.Error(err)
			}
		}
	}), to)()
	c.WantError(err, api.KindUnavailable, "the volume was replaced or removed while it was read")
	c.wantRunning(from)
	if to.ran.Load() {
		t.Errorf("the service has run on %s", to.Name)
	}
}

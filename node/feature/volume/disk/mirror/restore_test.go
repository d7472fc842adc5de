package mirror

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestRestoreSurvivesAPowerCut(t *testing.T) {
	if testing.Short() {
		t.Skip("takes over a second")
	}
	// A restore stores the state three times, with four file operations each.
	for i := range int64(18) {
		to, operation := []string{"writer", "copy", "empty node"}[i%3], 2+i/3*2
		t.Run(fmt.Sprintf("on the %s at operation %d", to, operation), func(t *testing.T) {
			c, n, b := pair(t, mib)
			c.fill(c.writer(), 0, mib)
			c.equal()
			c.setMaster(false)
			if to != "writer" {
				n = b
			}
			if to == "empty node" {
				c.must(n.stop())
				c.must(os.RemoveAll(n.dir))
				n.start()
			}
			want := noise(mib / 2) // the disk has grown since
			c.must(os.WriteFile(filepath.Join(n.dir, RestorePrefix+"x"), want, 0o600))
			c.edit(func(r *state.Record) {
				r.Promote(n.id, false)
				r.Restore = "x"
			})
			n.process.Load().fuse.Store(operation)
			_ = c.disk(n.id).Apply(c.current())
			n.powerCut(seeded())
			n.start()
			c.setMaster(true)
			c.expect(c.writer(), 0, append(want, make([]byte, mib/2)...))

			written := c.fill(c.writer(), 0, blockSize)
			n.reboot()
			c.expect(c.writer(), 0, written)
			c.equal()
		})
	}
}

func TestWriterKeepsTheHistoryUntilItsCopyReturns(t *testing.T) {
	c, a, b := pair(t, mib)
	c.minute = quick
	a.reboot()
	c.must(b.stop())
	w := c.writer()
	c.fill(w, 0, mib)
	c.awaitHistory(a)
	c.fill(w, 0, blockSize)
	c.awaitHistory(a)
	want, end := a.image(), w.Log().End()
	b.start()
	c.await("the end of the chain", func() bool { _, growing := w.Log().History().Growing(); return !growing })
	if c.fill(w, 0, blockSize); !bytes.Equal(c.restore(w, end), want) {
		t.Error("the history is gone")
	}
}

func TestFormerCopyKeepsItsHistory(t *testing.T) {
	c, _, b := pair(t, mib)
	want := c.fill(c.writer(), 0, mib)
	c.consistent()
	end := c.disk("b").Log().End()
	c.edit(func(*state.Record) { c.copies = 0 })
	c.await("the deletion", func() bool { _, err := os.Stat(filepath.Join(b.dir, imageName)); return err != nil })
	if b.reboot(); !bytes.Equal(c.restore(c.disk("b"), end), want) {
		t.Error("the history is gone")
	}
	c.fill(c.writer(), 0, blockSize)
	c.edit(func(*state.Record) { c.copies = 1 })
	c.consistent()
}

func TestWriterKeepsSnapshotsWhileItsCopyIsAway(t *testing.T) {
	c, _, b := pair(t, mib)
	w, images := c.writer(), map[string][]byte{}
	c.must(b.stop())
	var last Reply
	for _, name := range []string{"first", "second"} {
		images[name] = c.fill(w, 0, mib)
		c.must(w.Answer(t.Context(), Query{Do: DoKeep, Name: name}, func(r Reply, _ ...io.Reader) error {
			last = r
			return nil
		}))
	}
	if len(last.Pins) != 2 || !w.Status().Keeps {
		t.Fatalf("history = %+v, Keeps = %t, want two pins and true", last, w.Status().Keeps)
	}
	for _, pin := range last.Pins {
		if !bytes.Equal(c.restore(w, pin.Point), images[pin.Name]) {
			t.Errorf("snapshot %q has other data", pin.Name)
		}
	}
}

func TestHistoryOfAReplacedCopyEndsWhenItLeft(t *testing.T) {
	c, _, b := pair(t, mib)
	w := c.writer()
	c.fill(w, 0, mib)
	c.consistent()
	c.must(b.stop())
	left := time.Now().UnixMilli()
	c.fill(w, 0, blockSize)
	c.edit(func(*state.Record) { c.copies = 0 })
	c.await("the end of the link", func() bool {
		return !slices.ContainsFunc(w.Status().Links, func(l state.Link) bool { return l.Node == "b" })
	})
	b.start()
	log := c.disk("b").Log()
	c.await("the end of the chain", func() bool { _, growing := log.History().Growing(); return !growing })
	if chains := log.History().Chains; chains[len(chains)-1].Until > left {
		t.Errorf("the chains %+v reach beyond %d", chains, left)
	}
}

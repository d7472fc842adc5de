//go:build lab && long

package system

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// recoverTime limits the duration that `piccolo recover` reports. `make bench` measures the promised 5 s; here other
// labs share the CPUs.
const recoverTime = 10 * time.Second

// serves waits until a master serves in an epoch.
func (c *cluster) serves(b *lab.Board, epoch uint64) {
	c.t.Helper()
	c.Eventually(ready, fmt.Sprintf("%s serves in epoch %d", b.Name, epoch), func() error {
		st, err := c.api(b).Status(c.t.Context())
		if err != nil {
			return err
		}
		if s := st.Value.Self; s.Epoch != epoch || s.Store == nil || s.Store.State != api.StoreServing {
			return fmt.Errorf("epoch %d, store %+v, %v", s.Epoch, s.Store, st.Value.Advice)
		}
		return nil
	})
}

// awaitStoreLog waits until a master's log reports how its store was recovered.
func (c *cluster) awaitStoreLog(b *lab.Board, part string) {
	c.t.Helper()
	c.Eventually(ready, b.Name+" reports what happened to its store", func() error {
		list, err := c.api(b).Events(c.t.Context(), api.EventQuery{})
		if err != nil {
			return err
		}
		for _, e := range list.Value {
			if e.Kind == "StoreBack" && strings.Contains(e.Message, part) {
				return nil
			}
		}
		return fmt.Errorf("only %v", list.Value)
	})
}

// labelled waits until a board answers with a label of another.
func (c *cluster) labelled(b, about *lab.Board, value string) {
	c.t.Helper()
	c.Eventually(ready, b.Name+" knows what was written", func() error {
		n, err := c.api(b).Node(c.t.Context(), about.Name)
		if err == nil && n.Value.Labels["note"] != value {
			err = fmt.Errorf("labels %v", n.Value.Labels)
		}
		return err
	})
}

// write sets that label through a board.
func (c *cluster) write(b, about *lab.Board, value string) {
	c.t.Helper()
	c.Eventually(ready, "a write through "+b.Name, func() error {
		_, err := c.api(b).PatchNode(c.t.Context(), about.Name, api.NodePatch{Labels: map[string]*string{"note": &value}})
		return err
	})
}

// TestRecover: the commands of docs/recovery.md on two masters. The active one
// is unplugged and comes back while it runs; then it is damaged.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 1)
	active, standby, sub := c.Board(1), c.Board(2), c.Board(3)
	c.joinMasters(standby)
	c.join(sub)
	c.states(ready, isReady, sub)
	c.Eventually(ready, "the standby has all data", func() error {
		n, err := c.api(active).Node(t.Context(), standby.Name)
		if err == nil && n.Value.Seat != topology.SeatStandby {
			err = fmt.Errorf("its membership is %q, want standby", n.Value.Seat)
		}
		return err
	})
	c.write(active, sub, "before")
	c.labelled(standby, sub, "before")
	if got := standby.Do("piccolo", "recover", "--yes"); got.Code != 4 || !strings.Contains(got.Err, "a quorum") {
		t.Errorf("recover with a majority: %d %s", got.Code, got.Err)
	}

	active.Unplug()
	c.shows(standby, "status", "piccolo recover", "lost: board1")
	done := standby.Do("piccolo", "recover", "--yes", "-o", "json")
	t.Logf("%s%s", done.Err, done.Out)
	var report struct {
		Epoch   uint64
		Seconds float64
	}
	if err := json.Unmarshal([]byte(done.Out), &report); err != nil || done.Code != 0 || !strings.Contains(done.Err, "board1") || !strings.Contains(done.Err, "has not responded since") || report.Epoch != 2 {
		t.Fatalf("recover: %d %s%s", done.Code, done.Err, done.Out)
	}
	if report.Seconds <= 0 || report.Seconds > recoverTime.Seconds() {
		t.Errorf("the standby was the master after %.1f s, want at most %v", report.Seconds, recoverTime)
	}
	c.labelled(standby, sub, "before")
	c.write(standby, sub, "after")
	c.seen(standby, sub, isReady)

	// The old one has run all the time.
	active.Plug()
	c.serves(active, 2)
	c.labelled(active, sub, "after")
	c.seen(standby, active, isReady)
	c.piccolo(active, ok("epoch +2"), "status")
	c.awaitStoreLog(active, "epoch 2")

	// A bad card: the log of the standby is spoiled.
	active.Kill(lab.Piccolo)
	active.Exec("sh", "-c", "for f in "+dataDir+"/etcd/member/wal/*.wal; do printf 'a bad card has written this' | dd of=$f bs=1 seek=300 conv=notrunc; done")
	c.write(standby, sub, "meanwhile")
	run(active)
	c.serves(active, 2)
	c.labelled(active, sub, "meanwhile")
	c.awaitStoreLog(active, "damaged")
}

// The active one of two masters is frozen while its standby takes over. No write that it acknowledges after waking up
// is lost.
func TestStalledMasterLosesNoWrite(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 2, lab.Options{}), 1)
	active, standby := c.Board(1), c.Board(2)
	c.joinMasters(standby)
	c.shows(active, "status", "can tolerate the loss of its standby")

	active.Freeze(lab.Piccolo)
	c.shows(standby, "status", "piccolo recover")
	c.piccolo(standby, ok(`is now the active master \(epoch 2,`), "recover --yes")
	// The first of these wait at its door when it wakes up.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	acknowledged := make(chan string, 10000)
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			to, tick := c.api(active), time.NewTicker(10*time.Millisecond)
			defer tick.Stop()
			for ctx.Err() == nil {
				if made, err := to.CreateToken(ctx, api.TokenRequest{Description: "on the way"}); err == nil {
					acknowledged <- made.ID
				}
				<-tick.C
			}
		})
	}
	active.Thaw(lab.Piccolo)
	c.serves(active, 2)
	cancel()
	clients.Wait()
	close(acknowledged)
	list, err := c.api(standby).Tokens(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	kept := map[string]bool{}
	for _, r := range list {
		kept[r.ID] = true
	}
	lost := 0
	for id := range acknowledged {
		if !kept[id] {
			lost++
		}
	}
	if lost > 0 {
		t.Errorf("%d changes are lost that were acknowledged", lost)
	}
}

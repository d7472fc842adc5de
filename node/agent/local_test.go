package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// shop is an instance of a service of the app shop.
func shop(service string) workload.Instance {
	i := workload.Instance{App: "shop", Service: service, Slot: "1", Revision: 1, Spec: workload.ContainerSpec{Image: "app", Restart: workload.Restart{Policy: workload.RestartAlways}}}
	i.ID = workload.InstanceID(i.App, i.Service, i.Slot, i.Spec.Hash())
	return i
}

// waitShop waits for an instance's state and a text in its reason.
func (b *board) waitShop(id string, state workload.InstanceState, reason string) {
	b.t.Helper()
	eventually(b.t, id, func() string {
		for _, s := range b.Instances() {
			if s.ID == id && s.State == state && strings.Contains(s.Reason, reason) {
				return ""
			}
		}
		return fmt.Sprintf("%+v", b.Instances())
	})
}

func (b *board) act(app string, services []string, do workload.LocalAction, want ...string) {
	b.t.Helper()
	done, err := b.Act(app, services, do)
	runtest.OK(b.t, err)
	got := []string{}
	for _, s := range done.Instances {
		got = append(got, s.ID)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		b.t.Errorf("%s %s %v changed %v, want %v", do, app, services, got, want)
	}
}

// offlineShop is a board without a master, with a kept plan of two instances.
func offlineShop(t *testing.T) (b *board, db, web workload.Instance) {
	b = newBoard(t, nil)
	b.podman.PutImage(podman.Image{Names: []string{"app"}})
	db, web = shop("db"), shop("web")
	p := plan(3, "info")
	p.Instances = []workload.Instance{db, web}
	b.plans(t, p)
	b.master.plan, b.master.down = p, errRefusedDial
	return b, db, web
}

// TestHaltedInstancesStayStopped: what a leaving node has stopped is not started again.
func TestHaltedInstancesStayStopped(t *testing.T) {
	t.Parallel()
	b, db, web := offlineShop(t)
	defer b.start()()
	b.waitShop(web.ID, workload.StateRunning, "")
	b.waitShop(db.ID, workload.StateRunning, "")
	b.Halt()
	b.waitShop(web.ID, workload.StateStopped, "")
	b.waitShop(db.ID, workload.StateStopped, "")
}

// TestOfflineStopEndsOnReconnect: a local stop survives a daemon restart, and ends when a master is reached, because
// its plan wins.
func TestOfflineStopEndsOnReconnect(t *testing.T) {
	t.Parallel()
	b, db, web := offlineShop(t)
	stop := b.start()
	b.waitShop(web.ID, workload.StateRunning, "")
	b.waitShop(db.ID, workload.StateRunning, "")
	b.act("shop", []string{"web"}, workload.LocalStop, web.ID)
	b.act("shop", []string{"web"}, workload.LocalStop)
	b.waitShop(web.ID, workload.StateStopped, workload.StoppedLocally)
	stop()
	stop = b.start()
	defer stop()
	b.waitShop(db.ID, workload.StateRunning, "")
	b.waitShop(web.ID, workload.StateStopped, workload.StoppedLocally)
	if got := b.StoppedLocally(); !slices.Equal(got, []string{web.ID}) {
		t.Error(got)
	}
	b.master.edit(func(m *fakeMaster) { m.down = nil })
	b.Retry()
	b.waitShop(web.ID, workload.StateRunning, "")
	if got := b.StoppedLocally(); len(got) != 0 {
		t.Error(got)
	}
	if _, err := os.Stat(filepath.Join(b.dir, "cache", localName)); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}

// TestStopOnABrokenDisk: what may have filled the disk is stopped anyway, and the
// stop is stored when it is repeated and the disk is writable.
func TestStopOnABrokenDisk(t *testing.T) {
	t.Parallel()
	b, _, web := offlineShop(t)
	b.start()
	b.waitShop(web.ID, workload.StateRunning, "")
	disk := filepath.Join(b.dir, "cache")
	runtest.OK(t, os.Rename(disk, disk+".away"))
	done, err := b.Act("shop", []string{"web"}, workload.LocalStop)
	if err != nil || len(done.Instances) != 1 || !strings.Contains(done.Unkept, "save local stops: ") {
		t.Errorf("stop without the disk = %+v, %v, want one instance and a warning that the stop was not saved", done, err)
	}
	b.waitShop(web.ID, workload.StateStopped, workload.StoppedLocally)
	runtest.OK(t, os.Rename(disk+".away", disk))
	if done, err = b.Act("shop", []string{"web"}, workload.LocalStop); err != nil || done.Unkept != "" {
		t.Errorf("stop with the disk back = %+v, %v, want it saved", done, err)
	}
	if _, err := os.Stat(filepath.Join(disk, localName)); err != nil {
		t.Error(err)
	}
}

// TestOnlineStopPersists: a local stop lasts until it is undone or the plan overrides it.
func TestOnlineStopPersists(t *testing.T) {
	t.Parallel()
	b, db, web := offlineShop(t)
	b.master.down = nil
	b.online()
	b.waitShop(web.ID, workload.StateRunning, "")
	b.act("shop", nil, workload.LocalStop, db.ID, web.ID)
	b.waitShop(web.ID, workload.StateStopped, workload.StoppedLocally)
	b.master.edit(func(m *fakeMaster) { m.cut(errors.New("a short loss")) })
	b.waitMaster("attached again", func(m *fakeMaster) bool { return len(m.hellos) >= 2 })
	b.waitMode(ModeOnline)
	p := plan(4, "info")
	halted := db
	halted.Stopped = true
	p.Instances = []workload.Instance{halted, web}
	b.give(p)
	b.waitConfirm(4, "")
	if got := b.StoppedLocally(); !slices.Equal(got, []string{web.ID}) {
		t.Errorf("the plan stops db itself now: %v", got)
	}
	b.waitShop(db.ID, workload.StateStopped, "stopped by the node's plan")
	b.act("shop", nil, workload.LocalStart, web.ID)
	b.waitShop(web.ID, workload.StateRunning, "")
	b.act("shop", []string{"db"}, workload.LocalStop)
	if got := b.StoppedLocally(); len(got) > 0 {
		t.Errorf("the plan has stopped db already: %v", got)
	}
	b.act("shop", nil, workload.LocalRestart, web.ID)
	b.waitShop(web.ID, workload.StateRunning, "")
	if _, err := b.Act("shop", []string{"db"}, workload.LocalStart); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("start of db = %v, want ErrTransition", err)
	}
	if _, err := b.Act("shop", []string{"none"}, workload.LocalStop); !errors.Is(err, ErrNoInstance) || !strings.Contains(err.Error(), "stop shop/none: ") {
		t.Errorf("stop of an unknown service = %v, want ErrNoInstance naming shop/none", err)
	}
}

func TestDamagedLocalStopsYieldToThePlan(t *testing.T) {
	t.Parallel()
	b, _, web := offlineShop(t)
	runtest.OK(t, os.WriteFile(filepath.Join(b.dir, "cache", localName), []byte("x"), 0o600))
	b.start()
	b.waitShop(web.ID, workload.StateRunning, "")
}

package volumebackup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestNewLeaderContinuesASeries starts with three archives that are kept for a year, and an unfinished fourth.
func TestNewLeaderContinuesASeries(t *testing.T) {
	const year = 365 * 24 * time.Hour
	ca, root, dir, ctx := newCA(t), t.TempDir(), Dir("shop", "db"), t.Context()
	key := newKey(t, ca)
	var s *Service
	c := featuretest.Start(t, func(h *feature.Host) {
		h.Backups, h.Identity = bundles{key: key}, newIdentity(t, ca, topology.RoleMaster)
		s = Serve(h, place.New(h))
	})
	c.RunNode(ServeNode)
	admin := c.As(auth.RoleAdmin)
	_, err := AddTarget.Call(ctx, admin, TargetRequest{Name: "usb", Config: target.Config{URL: root}, Node: "main"})
	c.Must(err)
	st, err := s.Open(ctx, "usb")
	c.Must(err)
	defer st.Close()
	made := time.Now().Add(-time.Hour)
	add := func(numbers ...int) {
		for _, n := range numbers {
			put(t, st, nameOf(dir, n, made, volumeSuffix), nil)
		}
	}
	expires := func(keep, after time.Duration, want int) *Series {
		t.Helper()
		r, l, err := st.Series(ctx, dir, keep)
		if got := r.expired(parseArchives(l.Complete), time.Now().Add(after), year); len(got) != want || err != nil {
			t.Errorf("expired %v, want %d: %v", got, want, err)
		}
		return r
	}
	add(1, 2, 3)
	c.Must(expires(year, 0, 0).Begin(ctx, st))

	u := &upload{task: taskOf(workload.Data{App: "shop", Name: "db"})}
	u.list, err = st.archives(ctx, dir)
	isCurrent := func(now time.Time) bool {
		s := &Service{h: &feature.Host{Now: func() time.Time { return now }}}
		current, err := s.isCurrent(ctx, st, u)
		c.Must(err)
		return current
	}
	if err != nil || !isCurrent(made) || isCurrent(made.Add(DefaultKeep)) {
		t.Errorf("data that only seems unchanged must be read once per retention: %v", err)
	}

	spec := workload.ContainerSpec{Image: "db:1", Mounts: []workload.Mount{{Type: workload.MountVolume, Source: "db", Target: "/db"}}}
	_, _, err = c.Master.Apps().PutApp(ctx, workload.App{
		Name: "shop", Services: []workload.Service{{Name: "db", Replicas: 1, Spec: spec}}, Volumes: map[string]workload.Volume{"db": {}},
		Protections: map[string]workload.Protection{"db": {Backup: workload.BackupPolicy{To: "usb", Keep: topology.Duration(time.Minute), Stop: true}}},
	}, apps.Change{By: "test", Reason: "deploy"})
	c.Must(err)
	runtest.Eventually(t, "the interruption is reported", func() string {
		if list, err := ListStatus.Call(ctx, admin, op.None{}); len(list) != 2 || list[0].Error != errInterrupted.Message {
			return fmt.Sprint(list, err)
		}
		return ""
	})
	if slices.ContainsFunc(s.alerts(), func(a workload.Alert) bool { return a.Kind == alertFailed && a.App == "shop" }) {
		t.Error("a change of the leader has raised an alert")
	}
	s.withState(s.tasks()[0], func(st *state) {
		if wait := st.untilDue(u.task, time.Now()); wait > 0 || !st.repeat {
			t.Errorf("wait = %s, repeat = %t, want an immediate repeat", wait, st.repeat)
		}
	})

	expires(time.Minute, 0, 0)
	add(4, 5)
	expires(time.Minute, 0, 1)
	expires(time.Minute, year, 4)
	expires(time.Second, 0, 0)
	c.Must(os.Truncate(filepath.Join(root, st.root, stateDir, dir, "keep.json"), 10))
	c.WantError(expires(time.Minute, year, 0).Err, api.KindConflict, "backup prune")

	_, err = Prune.Call(ctx, c.As(auth.RoleOperator, "shop"), PruneRequest{Selection: Selection{"shop/db"}})
	c.WantError(err, api.KindDenied, "only administrators")
	if done, err := Prune.Call(ctx, admin, PruneRequest{Selection: Selection{"shop/db"}}); done.Deleted != 4 || err != nil {
		t.Errorf("pruned %v, %v", done, err)
	}
	c.Must(expires(time.Minute, year, 0).Err)
}

func TestDirectoriesStaySmall(t *testing.T) {
	r, counts := &Series{Dir: "a", counts: map[string]int{}}, map[string]int{}
	for range maxSeries {
		dir, err := r.Place()
		if counts[dir]++; err != nil || counts[dir]*20 > 1<<16 {
			t.Fatalf("%s has %d objects: %v", dir, counts[dir], err)
		}
	}
	if _, err := r.Place(); err == nil {
		t.Error("a series has no limit")
	}
}

func TestStartingNodeIsNoFailure(t *testing.T) {
	st, now, away := &state{}, time.Now(), Explain(topology.ErrNotConnected, "cannot open the target")
	db := taskOf(workload.Data{})
	st.fail(away, true, now)
	if st.Error != "" || st.untilDue(db, now) != retryDelay {
		t.Errorf("state after the first attempt = %+v, want a retry and no error", st)
	}
	if st.fail(away, true, now.Add(attachTimeout)); st.Error == "" {
		t.Error("a node that stays away is not reported")
	}
	st = &state{}
	if st.fail(errors.New("disk full"), true, now); st.Error == "" {
		t.Error("another failure is not reported at once")
	}
}

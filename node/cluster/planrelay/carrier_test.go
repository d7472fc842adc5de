package planrelay

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// A node that missed its newest plan has it from a neighbour
// once both have lost the masters, also after a power cut of the neighbour.
func TestMissedPlanArrivesFromANeighbor(t *testing.T) {
	ca := authority(t, "home")
	m, x, y := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub), member(t, ca, topology.RoleSub)
	synctest.Test(t, func(t *testing.T) {
		in := newIsland(t)
		old, late := in.add(y, 40, nil), in.add(x, 41, nil)
		stop := old.run(t.Context())
		defer late.run(t.Context())()
		in.edit(func() { in.masters = [][]byte{write(t, m, x, workload.FirstEpoch(), 60)} })
		old.Newest(60)
		settle(time.Second)
		in.edit(func() {
			if late.revision != 41 {
				t.Error("a plan of a neighbour is applied while there is a master")
			}
		})
		stop() // the daemon ends, and keeps what it carries
		in.start(old, nil)
		defer old.run(t.Context())()
		in.cut()
		settle(2 * time.Second)
		in.edit(func() {
			if !slices.Equal(late.applied, []int64{60}) || len(old.applied) != 0 {
				t.Errorf("applied revisions = %v and %v, want [60] and none", late.applied, old.applied)
			}
		})
		received := 0
		in.edit(func() { received = late.received })
		settle(time.Minute)
		in.edit(func() {
			if len(late.applied) != 1 || late.received-received > 6 {
				t.Errorf("applied %v, and received %d messages in a quiet minute; want one plan and at most 6 messages", late.applied, late.received-received)
			}
		})
	})
}

// A rolling update costs no write while the masters are there,
// and the loss of the masters one.
func TestPlansAreWrittenOnlyWhenMastersAreLost(t *testing.T) {
	ca := authority(t, "home")
	m, x, y := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub), member(t, ca, topology.RoleSub)
	z := member(t, ca, topology.RoleSub)
	synctest.Test(t, func(t *testing.T) {
		in := newIsland(t)
		n := in.add(y, 40, nil)
		defer n.run(t.Context())()
		onDisk := func() int {
			kept, err := cache.Load[[][]byte](n.disk, cacheName)
			if err != nil {
				return 0
			}
			return len(kept.Value)
		}
		for revision := int64(60); revision < 120; revision++ {
			in.edit(func() { in.masters = [][]byte{write(t, m, x, workload.FirstEpoch(), revision)} })
			n.Newest(revision)
			n.Newest(revision) // with every heartbeat
			settle(5 * time.Second)
		}
		in.edit(func() {
			if onDisk() != 0 || in.fetches != 60 {
				t.Errorf("%d sealed plans are on the disk during the update, after %d fetches", onDisk(), in.fetches)
			}
		})
		settle(saveAfter)
		if onDisk() != 1 {
			t.Error("ten minutes later it is only in memory")
		}
		in.edit(func() {
			in.masters = [][]byte{write(t, m, x, workload.FirstEpoch(), 200), write(t, m, z, workload.FirstEpoch(), 201)}
		})
		n.Newest(201)
		settle(time.Second)
		in.cut()
		settle(askAgain)
		if onDisk() != 2 {
			t.Error("the masters are lost, and what was newest is only in memory")
		}
	})
}

// What the disk did not take is kept later, though nothing changes.
func TestPlansAreSavedOnceTheDiskHasSpace(t *testing.T) {
	ca := authority(t, "home")
	m, x, y := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub), member(t, ca, topology.RoleSub)
	synctest.Test(t, func(t *testing.T) {
		in, dir := newIsland(t), filepath.Join(t.TempDir(), "cache")
		disk := must[*cache.Cache](t)(cache.New(cache.Options{Dir: dir}))
		n := in.add(y, 40, func(o *Options) { o.Cache = disk })
		defer n.run(t.Context())()
		if err := os.Rename(dir, dir+"-away"); err != nil {
			t.Fatal(err)
		}
		in.edit(func() { in.masters = [][]byte{write(t, m, x, workload.FirstEpoch(), 60)} })
		n.Newest(60)
		settle(saveAfter + time.Second)
		if err := os.Rename(dir+"-away", dir); err != nil {
			t.Fatal(err)
		}
		settle(saveAfter)
		if _, err := cache.Load[[][]byte](disk, cacheName); err != nil {
			t.Error(err)
		}
	})
}

// What is not this node's, not a master's, or not newer changes
// nothing.
func TestForeignAndOldPlansAreRefused(t *testing.T) {
	ca, foreign := authority(t, "home"), authority(t, "home")
	m, x, y := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub), member(t, ca, topology.RoleSub)
	first := workload.FirstEpoch()
	good := write(t, m, x, first, 60)
	for name, bad := range map[string][]byte{
		"another node's":    write(t, m, y, first, 60),
		"a sub's":           write(t, y, x, first, 60),
		"another cluster's": write(t, member(t, foreign, topology.RoleMaster), x, first, 60),
		"an older one":      write(t, m, x, first, 41),
		"the same":          write(t, m, x, first, 42),
		"an older epoch's":  write(t, m, x, workload.Epoch{}, 60),
		"cut off":           good[:len(good)-20],
		"altered":           alter(t, good, func(l *SealedPlan) { l.Revision = 61 }),
		"another epoch":     alter(t, good, func(l *SealedPlan) { l.Epoch = 3 }),
		"re-addressed":      alter(t, write(t, m, y, first, 60), func(l *SealedPlan) { l.Node = x.ID() }),
		"signed too late":   alter(t, good, func(l *SealedPlan) { l.Signed = l.Signed.Add(200 * 24 * time.Hour) }),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				in := newIsland(t)
				n := in.add(x, 42, nil)
				n.alone = true
				if name == "an older epoch's" {
					n.epoch = 2
				}
				defer n.run(t.Context())()
				n.Receive(append([]byte{kindPlan}, bad...))
				settle(time.Second)
				if len(n.applied) != 0 {
					t.Errorf("applied revisions = %v, want none", n.applied)
				}
				n.epoch = 1
				n.Receive(append([]byte{kindPlan}, good...))
				settle(time.Second)
				if !slices.Equal(n.applied, []int64{60}) {
					t.Errorf("applied revisions after a valid plan = %v, want [60]", n.applied)
				}
			})
		})
	}
}

func TestMasterWithoutMajorityRelaysItsPlans(t *testing.T) {
	ca := authority(t, "home")
	m, x := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub)
	synctest.Test(t, func(t *testing.T) {
		in := newIsland(t)
		master := in.add(m, 50, func(o *Options) {
			o.Written = func(node string) []byte {
				if node != x.ID() {
					return nil
				}
				return write(t, m, x, workload.FirstEpoch(), 60)
			}
		})
		n := in.add(x, 41, nil)
		defer master.run(t.Context())()
		defer n.run(t.Context())()
		in.cut()
		settle(2 * time.Second)
		in.edit(func() {
			if !slices.Equal(n.applied, []int64{60}) {
				t.Errorf("applied revisions = %v, want [60]", n.applied)
			}
		})
	})
}

// TestCacheIsBounded: of too much, the newest are carried.
func TestCacheIsBounded(t *testing.T) {
	var b planCache
	b.plans = map[string]carried{}
	big := make([]byte, MaxSealedPlan)
	for i := range int64(20) {
		b.put(SealedPlan{Node: string(rune('a' + i)), Epoch: 1, Revision: 1 + i}, big)
	}
	if got := b.sorted(); len(got) != maxCarried/MaxSealedPlan || got[0].Revision != 20 {
		t.Errorf("%d sealed plans are carried, the newest of revision %d", len(got), got[0].Revision)
	}
	b.keepOnly(func(node string) bool { return node == "t" })
	if len(b.plans) != 1 {
		t.Errorf("%d sealed plans are left", len(b.plans))
	}
}

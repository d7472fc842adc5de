package store_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// A leader whose disk is full hands leadership to a member that
// has space, and the other members keep writing.
func TestFullLeaderTransfersLeadership(t *testing.T) {
	runtest.Slow(t)
	g := storetest.Cluster(t, 3)
	full := g.Leader()
	put := func(i int, opts ...store.WriteOption) error {
		_, _, err := fruits(g.Member(i)).Put(bg(), "a", fruit{g.Name(i), 1}, opts...)
		return err
	}
	other, last := (full+1)%3, (full+2)%3
	g.FillDisk(full)
	g.FillDisk(other)
	eventually(t, "the one that has space leads", func() bool { return g.Member(other).Leader().Name == g.Name(last) })
	for _, i := range []int{full, other} {
		eventually(t, "a write through a full disk is refused", func() bool { return errors.Is(put(i), store.ErrDiskFull) })
		eventually(t, "an urgent one is not", func() bool { return put(i, store.Urgent()) == nil })
	}
	eventually(t, "it is written where there is space", func() bool { return put(last) == nil })

	g.FillDisk(last)
	g.FreeDisk(other)
	eventually(t, "the one that has space now leads", func() bool { return g.Member(full).Leader().Name == g.Name(other) })
	g.FreeDisk(full)
	eventually(t, "it is written through the first", func() bool { return put(full) == nil })
}

// If no other member can lead, writes through other members are refused too, except for small urgent ones.
func TestFullLoneVoterAcceptsOnlyUrgentWrites(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 1)
	// Large values take seconds with the race detector on a busy machine.
	standby := add(t, g, func(o *store.Options) { o.RequestTimeout, o.TryTimeout = time.Minute, time.Minute })
	put := func(name string, opts ...store.WriteOption) error {
		_, _, err := fruits(g.Member(standby)).Put(bg(), "a", fruit{name, 1}, opts...)
		return err
	}
	check(t, put("before"))
	g.FillDisk(0)
	var err error
	more := "more"
	eventually(t, "the standby refuses", func() bool { more += "+"; err = put(more); return err != nil })
	if !errors.Is(err, store.ErrDiskFull) || !strings.Contains(err.Error(), "board0") {
		t.Errorf("refused with %v", err)
	}
	if _, err := g.Member(standby).Grant(bg(), store.MinTTL); !errors.Is(err, store.ErrDiskFull) {
		t.Errorf("a lease: %v, want ErrDiskFull", err)
	}
	if err := put(strings.Repeat("x", 600<<10), store.Urgent()); err != nil {
		t.Errorf("urgent: %v", err)
	}
	if err := put(strings.Repeat("y", 600<<10), store.Urgent()); !errors.Is(err, store.ErrDiskFull) {
		t.Errorf("urgent, and too much: %v, want ErrDiskFull", err)
	}
	g.FreeDisk(0)
	eventually(t, "the standby writes again", func() bool { return put("after") == nil })
	if err := put("urgent", store.Urgent()); err != nil {
		t.Errorf("urgent, with space: %v", err)
	}
}

func TestRemovalOnFullDisk(t *testing.T) {
	t.Parallel()
	patient := func(o *store.Options) { o.RequestTimeout, o.TryTimeout = time.Minute, time.Minute }
	g := storetest.Cluster(t, 1)
	leader, standby := g.Member(0), g.Member(add(t, g, patient))
	version := 0
	put := func(m *store.Member, size int, opts ...store.WriteOption) error {
		version++
		_, _, err := fruits(m).Put(bg(), "a", fruit{strings.Repeat("x", size), version}, opts...)
		return err
	}
	removal := store.ForRemoval()
	check(t, leader.BeginRemoval(bg())) // has no effect yet
	check(t, put(leader, 1))
	g.FillDisk(0)
	eventually(t, "the standby refuses", func() bool { return errors.Is(put(standby, 1), store.ErrDiskFull) })
	wantErr(t, "background work before a removal", put(leader, 1, removal), store.ErrDiskFull)
	wantErr(t, "a delete before a removal", fruits(leader).Delete(bg(), "a", store.AnyRevision), store.ErrDiskFull)

	check(t, standby.BeginRemoval(bg()))
	check(t, fruits(standby).Delete(bg(), "a", store.AnyRevision))
	check(t, put(leader, 1, removal))
	wantErr(t, "another write", put(leader, 1), store.ErrDiskFull)
	_, err := leader.Grant(bg(), time.Minute)
	wantErr(t, "another lease", err, store.ErrDiskFull)
	_, err = leader.GrantForRemoval(bg(), time.Minute)
	check(t, err)

	for range 3 {
		check(t, put(standby, 600<<10, removal))
	}
	wantErr(t, "a write beyond the budget", put(standby, 600<<10, removal), store.ErrDiskFull)
	check(t, fruits(standby).Delete(bg(), "a", store.AnyRevision))
}

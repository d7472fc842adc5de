package place

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

func TestHoldGuardsLocationUntilItExpires(t *testing.T) {
	var s *Service
	c, ctx := featuretest.Start(t, func(h *feature.Host) { s = New(h) }), t.Context()
	db, files := workload.Data{Key: "piccolo-shop-db", Volume: "piccolo-shop-db"}, workload.Data{Key: "shop:/srv/a b", Path: "/srv/a b"}
	hold, err := s.Hold(ctx, "moving", db, files)
	c.Must(err)
	_, err = s.TryLock(ctx, "other", files.Key)
	c.WantError(err, api.KindConflict, "another operation")
	c.Must(hold.Set(c.Main.ID, db, files))
	if home := s.homes()[files.Key]; home.Wait != "moving" || home.Node != c.Main.ID {
		t.Errorf("during the hold: %+v", home)
	}

	c.Must(s.holds.Remove(ctx, hold.id)) // as if its lease had expired
	if err := hold.Set("n-000000000002", db); err == nil {
		t.Error("an expired hold changed a location")
	}
	hold.Release()
	lock, err := s.Lock(ctx, db.Key)
	c.Must(err)
	defer lock.Release()
	if home := s.homes()[db.Key]; home.Wait != "" || home.Node != c.Main.ID {
		t.Errorf("after the hold: %+v", home)
	}

	c.Must(s.Set(ctx, "n-000000000002", db, files))
	if l, _ := s.Location(db.Key); strings.Join(l.Old, " ") != c.Main.ID {
		t.Errorf("after a move: %+v", l)
	}
	c.Must(s.Forget(ctx, db.Key, c.Main.ID))
	c.Must(s.Forget(ctx, files.Key, c.Main.ID))
	if left := s.Locations(); len(left) != 1 || left[0].Key != files.Key || len(left[0].Old) != 0 {
		t.Errorf("without old copies: %+v", left)
	}
}

func TestLeftHoldOutlastsItsLeaseWhileAttemptsRenewIt(t *testing.T) {
	t.Parallel()
	const ttl = 4 * time.Second
	var s *Service
	var began time.Time
	attempt := func(ctx context.Context, _ auth.Principal, _ string) (held bool, _ error) {
		if began.IsZero() {
			began = time.Now()
			lease, err := s.h.Store.Grant(ctx, ttl)
			if err != nil {
				return false, err
			}
			left := holdRecord{Keys: []string{"db"}, Reason: "restoring", Operation: operation.Current(ctx).ID}
			if err := s.holds.Save(ctx, "left", left, nil, store.WithLease(lease)); err != nil {
				return false, err
			}
		}
		s.RenewLeftovers(ctx)
		if time.Since(began) < ttl+2*time.Second {
			return false, api.Interruptedf("the node restarts")
		}
		return s.holds.Has("left"), nil
	}
	c := featuretest.Start(t, func(h *feature.Host) {
		s = New(h)
		operation.Of(h).Define(operation.Kind{Name: "swap", Needs: auth.AppsWrite, Work: operation.WorkOf(attempt)})
	})
	request := operation.Request{Kind: "swap", Plan: func() (any, error) { return "", nil }}
	var held bool
	c.Must(operation.Of(s.h).Do(t.Context(), auth.Admin("anna"), request, &held))
	if !held {
		t.Error("the hold has expired before the last attempt")
	}
}

// An old copy on a removed node cannot be deleted, so it must not keep the Location of a deleted volume.
func TestLocationEndsWithTheLastCopyOnAMember(t *testing.T) {
	var s *Service
	c := featuretest.Start(t, func(h *feature.Host) { s = New(h) })
	const key, removed = "piccolo-shop-db", "n-000000000099"
	attic := c.Join("attic")
	l := Location{Key: key, Node: c.Main.ID, Old: []string{attic.ID, removed}}
	c.Must(records.Commit(t.Context(), s.locations.Put(recordKey(key), 0, l)))

	c.Must(s.Forget(t.Context(), key, attic.ID))
	if _, ok := s.Location(key); !ok {
		t.Fatal("the location is gone, although the removed node could rejoin with its old copy")
	}
	c.Must(s.Forget(t.Context(), key, c.Main.ID))
	if l, ok := s.Location(key); ok {
		t.Errorf("got the location %+v of a deleted volume", l)
	}
}

func TestHoldRejectsStalePlan(t *testing.T) {
	var s *Service
	var schedules atomic.Int32
	var armed atomic.Bool
	c := featuretest.Start(t, func(h *feature.Host) {
		s = New(h)
		h.Plan("probe", func(string) any {
			if !armed.Load() {
				return nil
			}
			if schedules.Add(1) == 1 { // the scheduler has read the holds, and has not written the plans yet
				if _, err := s.Lock(t.Context(), "db"); err != nil {
					t.Error(err)
				}
				return "stale"
			}
			if h.Fresh(t.Context()) == nil && string(h.OwnPlan().Features["probe"]) == `"stale"` {
				t.Error("a plan was written that predates a hold")
			}
			return "current"
		})
	})
	armed.Store(true)
	s.h.Changed()
	runtest.Until(t, "the next plan is written", func() bool { return string(c.Master.PlanOf(c.Main.ID).Features["probe"]) == `"current"` })
}

// TestPrefetchWaitsForAHold: a move that is repeated after the loss of a master finds that master's hold.
func TestPrefetchWaitsForAHold(t *testing.T) {
	var s *Service
	c := featuretest.Start(t, func(h *feature.Host) { s = New(h) })
	lock, err := s.Lock(t.Context(), "db")
	c.Must(err)
	ctx := op.WithProgress(t.Context(), func(op.Progress) { lock.Release() })
	c.Must(s.Prefetch(ctx, c.Main.ID, []string{"db"}))
}

// TestLocationOutlastsTheReportOfAnOldCopy: until the next report, the scheduler takes a deleted copy for the volume.
func TestLocationOutlastsTheReportOfAnOldCopy(t *testing.T) {
	var s *Service
	c := featuretest.Start(t, func(h *feature.Host) { s = New(h) })
	db := workload.Data{Key: "piccolo-shop-db", Volume: "piccolo-shop-db"}
	c.Main.Report(func(_ workload.Plan, r *workload.Report) { r.Volumes = []string{db.Volume} })
	c.Main.Run(func(*feature.Node) {})
	runtest.Until(t, "the volume is listed", func() bool { return len(s.h.Cluster.Volumes()) == 1 })
	c.Must(s.Set(t.Context(), "n-000000000002", db))

	waits := op.WithProgress(t.Context(), func(op.Progress) { c.Main.Report(func(workload.Plan, *workload.Report) {}) })
	c.Must(s.Forget(waits, db.Key, c.Main.ID))
	if len(s.h.Cluster.Volumes()) > 0 || len(s.Locations()) > 0 {
		t.Errorf("got the volumes %+v and the locations %+v, want none", s.h.Cluster.Volumes(), s.Locations())
	}
}

package api_test

import (
	"context"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// deployed is one app, of which revision 2 has failed by a second restart.
type deployed struct {
	api.Apps
	record  workload.AppRecord
	rollout workload.Rollout
	put     workload.App
}

func (d *deployed) App(string) (workload.AppRecord, workload.App, error) {
	return d.record, d.Revisions("")[2-d.record.Revision], nil
}

func (d *deployed) Revisions(string) []workload.App {
	service := func(name string) []workload.Service { return []workload.Service{{Name: "web"}, {Name: name}} }
	return []workload.App{{Name: "shop", Revision: 2, Services: service("new")}, {Name: "shop", Revision: 1, Services: service("old")}}
}

func (d *deployed) Adapt(app workload.App) (workload.App, []string) { return app, nil }

func (d *deployed) PutApp(_ context.Context, app workload.App, _, _ string) (workload.App, bool, error) {
	d.put, d.record.Stopped = app, false
	return app, true, nil
}

func (d *deployed) ReviseApp(_ context.Context, _, _, _ string, edit func(*workload.App) error) (workload.App, bool, error) {
	d.put = d.Revisions("")[2-d.rollout.Good]
	return d.put, true, edit(&d.put)
}

func (d *deployed) EditApp(_ context.Context, _ string, edit func(*workload.AppRecord, workload.Rollout) error) (workload.AppRecord, error) {
	d.record.Generation++
	return d.record, edit(&d.record, d.rollout)
}

// TestRestartAfterARollback restarts and scales what runs, and its turns are never those
// that failed.
func TestRestartAfterARollback(t *testing.T) {
	t.Parallel()
	f := start(t)
	apps := func() (*deployed, *api.Service) {
		failed := map[string]int{"web": 2}
		d := &deployed{record: workload.AppRecord{Name: "shop", Revision: 2, Turns: failed}}
		d.rollout = workload.Rollout{App: "shop", Revision: 2, Turns: failed, State: workload.RolloutRolledBack, Good: 1, GoodTurns: map[string]int{"web": 1, "old": 4}}
		s := f.Service
		s.AppRecords = d
		return d, s
	}
	d, s := apps()
	if _, err := api.RestartApp.Run(t.Context(), s.Router, admin, api.RestartRequest{App: "shop", Services: []string{"web"}}); err != nil {
		t.Fatal(err)
	}
	if r := d.record; r.Revision != 1 || r.Turns["web"] != 3 || r.Turns["old"] != 4 {
		t.Errorf("restarted: %+v", r)
	}
	_, s = apps()
	if _, err := api.RestartApp.Run(t.Context(), s.Router, admin, api.RestartRequest{App: "shop", Services: []string{"new"}}); kindOf(err) != api.KindNotFound {
		t.Errorf("a service of what failed: %v", err)
	}
	d, s = apps()
	if _, err := api.ScaleApp.Run(t.Context(), s.Router, admin, api.ScaleRequest{App: "shop", Replicas: map[string]int{"old": 3}}); err != nil || len(d.put.Services) != 2 || d.put.Services[1].Replicas != 3 {
		t.Errorf("scaled: %+v, %v", d.put, err)
	}
	d, s = apps()
	d.record.Stopped = true
	if _, err := api.StartApp.Run(t.Context(), s.Router, admin, api.StartRequest{App: "shop"}); err != nil || d.record.Revision != 1 || d.record.Turns["web"] != 1 || d.record.Stopped {
		t.Errorf("started: %+v, %v", d.record, err)
	}
	d, s = apps()
	if _, err := api.StopApp.Run(t.Context(), s.Router, admin, api.StopRequest{App: "shop"}); err != nil || d.record.Revision != 2 || !d.record.Stopped {
		t.Errorf("stopped: %+v, %v", d.record, err)
	}
}

// TestChangesOfAStoppedApp start nothing, and say so.
func TestChangesOfAStoppedApp(t *testing.T) {
	t.Parallel()
	f := start(t)
	d := &deployed{record: workload.AppRecord{Name: "shop", Revision: 2, Stopped: true}, rollout: workload.Rollout{Good: 1}}
	s := f.Service
	s.AppRecords = d
	if got, err := api.ScaleApp.Run(t.Context(), s.Router, admin, api.ScaleRequest{App: "shop", Replicas: map[string]int{"web": 3}}); err != nil || !got.Stopped {
		t.Errorf("scaled: %+v, %v", got, err)
	}
	if got, err := api.RollBackApp.Run(t.Context(), s.Router, admin, api.RollbackRequest{App: "shop", Revision: 2}); err != nil || !got.Stopped || d.put.Revision != 2 {
		t.Errorf("rolled back: %+v, %+v, %v", got, d.put, err)
	}
}

func TestSubListsItsInstancesAndRefersToAMaster(t *testing.T) {
	s, root := newSnapshot().serve(t, false), auth.Local("n-sub", topology.RoleSub)
	if list, err := api.ListInstances.Run(t.Context(), s.Router, root, api.AppQuery{App: "shop"}); err != nil || len(list) != 1 {
		t.Errorf("instances: %v, %v", list, err)
	}
	for what, ask := range map[string]func() error{
		"apps":    func() error { return err1(api.ListApps.Run(t.Context(), s.Router, root, op.None{})) },
		"app":     func() error { return err1(api.GetApp.Run(t.Context(), s.Router, root, "shop")) },
		"volumes": func() error { return err1(api.ListVolumes.Run(t.Context(), s.Router, root, api.AppQuery{App: ""})) },
	} {
		if err := ask(); kindOf(err) != api.KindUnavailable {
			t.Errorf("%s: error = %v, want KindUnavailable", what, err)
		}
	}
}

// TestStartEmptyIsRecorded: who is refused is on record, as with every other change.
func TestStartEmptyIsRecorded(t *testing.T) {
	t.Parallel()
	f := start(t)
	_, err := api.StartApp.Run(t.Context(), f.Service.Router, auth.Node(f.board.ID, topology.RoleSub), api.StartRequest{App: "shop", Empty: true})
	if kindOf(err) != api.KindDenied || len(f.audit) != 1 || f.audit[0].Outcome != "denied" {
		t.Errorf("%v, recorded %+v", err, f.audit)
	}
}

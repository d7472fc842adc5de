package apps

import (
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

func TestNewAppDoesNotAdoptARemovedOne(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		planned, reported, contested, adopts bool
	}{
		"still planned":   {planned: true},
		"still reported":  {reported: true},
		"nothing left":    {adopts: true},
		"after a restore": {reported: true, contested: true, adopts: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, false, func(o *Options) { o.Contested = func(string) bool { return test.contested } })
			n := c.ready("a")
			planned := func() []workload.Instance {
				s, err := c.situation(nil)
				runtest.OK(t, err)
				return s.Schedule().Plans[n.ID]
			}
			c.mustPutApp(shop("a:1"))
			old := planned()[0]
			if test.planned {
				putRow(t, c.opts.Plans, n.ID, workload.Plan{Node: n.ID, Instances: []workload.Instance{old}})
			}
			if test.reported {
				status := workload.InstanceStatus{ID: old.ID, App: old.App, Service: old.Service, Slot: old.Slot, Revision: old.Revision, State: workload.StateStopping}
				putRow(t, c.opts.Reports, n.ID, workload.Report{Node: n.ID, Instances: []workload.InstanceStatus{status}})
			}
			runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
			c.mustPutApp(shop("a:1"))
			now := planned()
			if len(now) != 1 || (now[0].ID == old.ID) != test.adopts || (now[0].FirstRevision > old.Revision) == test.adopts {
				t.Fatalf("got %+v after %s", now, old.ID)
			}

			putRow(t, c.opts.Plans, n.ID, workload.Plan{Node: n.ID, Instances: now})
			next := shop("a:1")
			next.Timezone = "UTC"
			if tried, _, err := c.TryApp(shop("a:1"), nil); err != nil || len(tried.Moves) > 0 {
				t.Errorf("a dry run gives %+v, %v", tried.Moves, err)
			}
			c.mustPutApp(next)
			if later := planned(); len(later) != 1 || later[0].ID != now[0].ID {
				t.Errorf("the next revision replaces %s by %+v", now[0].ID, later)
			}
		})
	}
}

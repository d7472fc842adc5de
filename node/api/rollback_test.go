package api_test

import (
	"context"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

// twoRevisions is an app with a running and an earlier revision.
type twoRevisions struct {
	deployed
	running, earlier workload.App
}

func (r *twoRevisions) Revisions(string) []workload.App { return []workload.App{r.running, r.earlier} }

func (r *twoRevisions) ReviseApp(
	_ context.Context, _, _, _ string, edit func(*workload.App) error,
) (workload.App, bool, error) {
	err := edit(&r.running)
	return r.running, true, err
}

func TestRollbackReportsLostProtection(t *testing.T) {
	t.Parallel()
	revision := func(number int, p workload.Protection) workload.App {
		db := workload.Service{Name: "db"}
		db.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "pg", Target: "/data"}}
		return workload.App{
			Name:        "shop",
			Revision:    number,
			Services:    []workload.Service{db},
			Protections: map[string]workload.Protection{"pg": p},
		}
	}
	const (
		lost = "volume shop/pg no longer gets "
		undo = ": to undo that, deploy it with the x-piccolo settings of revision 2"
		disk = "; its protected disk is kept under a new name (see `piccolo volume ls shop`) " +
			"until you run `piccolo volume rm` on that name"
	)
	history := workload.Protection{Copies: new(0)}
	copies := workload.Protection{Copies: new(1)}
	both := workload.Protection{Copies: new(1), Backup: workload.BackupPolicy{To: "nas"}}
	s := start(t).Service
	for name, c := range map[string]struct {
		from, to workload.Protection
		want     string
	}{
		"both end":     {from: both, want: lost + "copies or new backups" + undo + disk},
		"backups end":  {from: both, to: copies, want: lost + "new backups" + undo},
		"copies end":   {from: copies, to: history, want: lost + "copies" + undo},
		"history ends": {from: history, want: lost + "a history" + undo + disk},
		"unchanged":    {from: both, to: both},
		"added":        {to: both},
	} {
		s.AppRecords = &twoRevisions{
			deployed: deployed{record: workload.AppRecord{Name: "shop", Revision: 2}},
			running:  revision(2, c.from),
			earlier:  revision(1, c.to),
		}
		d, err := api.RollBackApp.Run(t.Context(), s.Router, admin, api.RollbackRequest{App: "shop", Revision: 1})
		if got := strings.Join(d.Notes, "\n"); err != nil || got != c.want {
			t.Errorf("%s: notes = %q, error = %v, want %q", name, got, err, c.want)
		}
	}
}

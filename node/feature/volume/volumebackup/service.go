package volumebackup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// Service is the masters' side of backups.
type Service struct {
	// Disks must be set before a node with protected volumes runs.
	Disks Disks

	h       *feature.Host
	places  *place.Service
	targets *records.Set[record]
	oldCAs  *records.Direct[[]byte]
	readers readers
	// suspendedAt is when the schedule last waited for a shutdown of the cluster. The backups that became overdue while
	// the cluster was off get minGrace before they raise an alert.
	suspendedAt atomic.Pointer[time.Time]

	mu               sync.Mutex
	plain, protected *lane
}

// Serve adds the operations, the schedule and the alerts to a node. disks are the records that Disks reads.
func Serve(h *feature.Host, places *place.Service, disks ...records.Input) *Service {
	s := &Service{h: h, places: places, plain: newLane(), protected: newLane()}
	s.targets = feature.Open[record](h, records.Kind{
		Prefix:    "backup-targets",
		Tag:       "backup-target",
		Noun:      "backup target",
		List:      "piccolo backup target ls",
		Limit:     maxTargets,
		Unplanned: true,
	})
	s.oldCAs = feature.OpenDirect[[]byte](h, oldCAs)
	op.Handle(h.Router, ListTargets, s.listTargets)
	op.Handle(h.Router, AddTarget, s.addTarget)
	op.HandleAction(h.Router, RemoveTarget, s.removeTarget)
	op.Handle(h.Router, ListStatus, s.listStatus)
	op.Handle(h.Router, ListArchives, s.listArchives)
	op.Handle(h.Router, Now, s.backUpNow)
	op.Handle(h.Router, Prune, s.prune)
	triggers := map[*lane]master.Change{
		s.plain:     master.NodesChanged | master.ReportsChanged | master.PlansChanged,
		s.protected: 0,
	}
	for l, on := range triggers {
		step := func(ctx context.Context, _ records.Writer) time.Duration { return s.step(ctx, l) }
		h.Reconcile(step, on|master.AppsChanged, append(disks, s.targets, places)...)
	}
	h.Alerts(s.alerts)
	h.AlertsAfter(missingDelay, s.missingAlerts)
	h.APIHooks.BackupAdvice = s.missingAdvice
	h.Admit(s.admit)
	places.Backup = s.newest
	return s
}

// admit refuses an app whose backups could never succeed.
func (s *Service) admit(app workload.App) error {
	for _, d := range app.Data() {
		to := d.Protection.Backup.To
		if to == "" {
			continue
		}
		if !s.targets.Has(to) {
			return api.Invalidf("%s/%s: backup target %q not found", d.App, d.Name, to).
				WithHint("run `piccolo backup target ls` to list the targets, " +
					"or `piccolo backup target add` to add one")
		}
		for _, name := range d.Services {
			if svc := app.Service(name); svc.Mode == workload.ModeGlobal || svc.Replicas > 1 {
				return api.Invalidf("%s/%s: cannot back up the data of service %s, "+
					"because each of its instances has its own", d.App, d.Name, name).
					WithHint("run one instance, or remove `backup`")
			}
		}
	}
	return nil
}

// Status is the state of one volume's backups, or of the cluster's on one target.
type Status struct {
	// Name is APP/VOLUME or "cluster".
	Name   string `json:"name"`
	App    string `json:"app,omitempty"`
	Target string `json:"target"`
	Verdict
	// Last is when the data was last uploaded or found unchanged.
	Last time.Time `json:"last,omitzero"`
	// Archive is the newest backup. A protected volume has none.
	Archive Archive `json:"archive,omitzero"`
	// DiskBytes is the size of the newest backup of a protected volume's disk: its base and all later writes. It is
	// absent until the current leader has backed up the disk.
	DiskBytes int64 `json:"disk_bytes,omitempty"`
	Running   bool  `json:"running,omitempty"`
	Late      bool  `json:"late,omitempty"`
	// Changed means that files changed while Archive was made, and no pause prevented that. Archive has the cause.
	Changed bool `json:"changed,omitempty"`
	// Lacks describes what a cluster that is restored from this backup would need, and no registry has.
	Lacks []string `json:"lacks,omitempty"`
	// Waiting is the reason why a backup that is due cannot be made yet.
	Waiting string `json:"waiting,omitempty"`
	// Error is the reason why the last attempt failed.
	Error string `json:"error,omitempty"`
}

// RestoreHint explains how to restore the newest backup. It returns "" if there is none.
func (s Status) RestoreHint() string {
	if at := cmp.Or(s.Archive.Time, s.Last); !at.IsZero() {
		when := at.UTC().Format("2006-01-02 15:04 MST")
		return fmt.Sprintf("restore the backup of %s with %s", when, restoreCommand(s.Name))
	}
	return ""
}

func restoreCommand(volume string) string {
	return "`piccolo volume restore " + volume + "`"
}

// newest returns the newest backup of some data, if it has a target. The version has no date if this master knows of
// none. The target may be unreachable, or have backups from a time when the volume had copies.
func (s *Service) newest(d workload.Data) (inventory.Version, bool) {
	t := taskOf(d)
	v := inventory.Version{Source: inventory.Backup, Place: t.To}
	if t.To == "" {
		return v, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.laneOf(t).states[t.key()]
	switch {
	case st == nil:
	case t.protected():
		v.Written = st.diskWritten
	case st.Archive.Name != "":
		v.Written = st.Archive.Time
		v.Bytes = new(st.Archive.Bytes)
	}
	return v, true
}

// Selection selects backups.
type Selection struct {
	// Name is APP/VOLUME, APP or "cluster".
	Name string `json:"-" query:"name" arg:""`
}

// ArchivesRequest selects the backups of a volume or of the cluster.
type ArchivesRequest struct {
	Selection
	From string `json:"-" query:"from" help:"{TARGET} to list (default: the one that receives the backups)"`
}

// App returns the app of APP/VOLUME or APP, and "" for the cluster.
func (s Selection) App() string {
	if s.Name == clusterName {
		return ""
	}
	app, _, _ := strings.Cut(s.Name, "/")
	return app
}

// ListStatus lists the scheduled backups.
var ListStatus = op.Op[op.None, []Status]{
	ID: "listBackupStatus", Route: "GET /api/v1/backups/status", Summary: "list the scheduled backups",
	Needs: auth.BackupsRead, On: op.Filtered[op.None], ServedBy: op.Leader,
}

// ListArchives lists the backups of the cluster on a target, or those of all volumes that have had a name, oldest
// first.
var ListArchives = op.Op[ArchivesRequest, []Archive]{
	ID: "listBackupArchives", Route: "GET /api/v1/backups/archives", Summary: "list the backups on a target",
	Needs: auth.BackupsRead, On: func(r ArchivesRequest) auth.Resource { return auth.OfApp(r.App()) }, Flags: op.Long,
}

// Now backs up the selected data, even if it is unchanged. Without a name it backs up everything.
var Now = op.Op[Selection, []Status]{
	ID:         "runBackups",
	Route:      "POST /api/v1/backups/runs",
	Summary:    "back up now",
	Needs:      auth.NewAction("backups:run", auth.RoleOperator),
	On:         func(s Selection) auth.Resource { return auth.OfApp(s.App()) },
	ServedBy:   op.Leader,
	Flags:      op.Long,
	Repeatable: op.Always[Selection],
	Audit:      func(s Selection) (string, string) { return "back up", cmp.Or(s.Name, "all") },
}

func (s *Service) listStatus(_ context.Context, p auth.Principal, _ op.None) ([]Status, error) {
	visible := slices.DeleteFunc(s.tasks(), func(t task) bool { return !p.Sees(t.data.App) })
	return s.withVerdicts(s.statuses(visible)), nil
}

func (s *Service) listArchives(ctx context.Context, _ auth.Principal, r ArchivesRequest) ([]Archive, error) {
	app, volume, _ := strings.Cut(r.Name, "/")
	if r.Name != clusterName && (topology.ValidateName(app) != nil || volume == "") {
		return nil, api.Invalidf("invalid name %.80q: must be APP/VOLUME or %q", r.Name, clusterName)
	}
	for _, t := range s.tasks() {
		if t.name == r.Name && r.From == "" {
			r.From = t.To
		}
	}
	if r.From == "" {
		return nil, api.NotFoundf("%.80s has no scheduled backups", r.Name).WithHint("use --from to name a target")
	}
	st, err := s.Open(ctx, r.From)
	if err != nil {
		return nil, err
	}
	defer st.Close()
	if r.Name == clusterName {
		return st.archives(ctx, clusterDir)
	}
	v, err := s.places.Find(r.Name)
	if err != nil { // the app may have been removed
		v.App, v.Name = app, volume
	}
	c, err := s.catalog(ctx, st, v.Data)
	list := c.archives()
	return list, cmp.Or(err, c.incomplete, st.describeAll(ctx, list))
}

func (s *Service) backUpNow(ctx context.Context, _ auth.Principal, r Selection) ([]Status, error) {
	all := s.tasks()
	if len(all) == 0 {
		return nil, api.NotFoundf("the cluster has no backup target").
			WithHint("add one with `piccolo backup target add`, " +
				"or save the cluster's state with `piccolo backup save FILE`")
	}
	var done []task
	var failures []error
	for _, t := range all {
		selected := r.Name == "" || r.Name == t.name || r.Name == t.data.App
		if !selected || slices.ContainsFunc(done, t.is) {
			continue
		}
		group := t.group(all, s.outline)
		done = append(done, group...)
		failures = append(failures, s.run(ctx, group, true))
	}
	if len(done) == 0 {
		return nil, api.NotFoundf("no scheduled backup matches %.80q", r.Name).
			WithHint("run `piccolo backup status` to list the scheduled backups")
	}
	return s.withVerdicts(s.statuses(done)), Join(failures)
}

// Join returns one error for the user that names every failure in errs, or nil if there is none.
func Join(errs []error) error {
	var messages []string
	for _, err := range errs {
		if err != nil {
			messages = append(messages, api.Classify(err).Message)
		}
	}
	if len(messages) == 0 {
		return nil
	}
	e := *api.Classify(cmp.Or(errs...))
	e.Message = strings.Join(messages, "; ")
	return &e
}

// Explain prefixes the message of err, and keeps its kind and hint.
func Explain(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	e := *api.Classify(err)
	e.Message = fmt.Sprintf(format, args...) + ": " + api.Words(e.Message)
	if e.Kind == api.KindInternal { // targets and disks fail, which is no fault of Piccolo
		e.Kind = api.KindConflict
	}
	return &e
}

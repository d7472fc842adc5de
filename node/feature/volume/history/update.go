package history

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// keptUpdates is the number of updates whose snapshots are kept. A failed update and its rollback count as two.
	keptUpdates = 3
	retryDelay  = time.Second
)

// updates is the stored record of a disk's updates.
type updates struct {
	// Revision is the only revision of the app whose new containers may use the disk.
	Revision int `json:"revision"`
	// Spec identifies the containers that write to the disk in that revision.
	Spec string `json:"spec"`
	// Snapshots is ordered from oldest to newest.
	Snapshots []updateSnapshot `json:"snapshots,omitempty"`
	// AppSpec identifies all containers of the revision. Deploy is the snapshot before the last update that replaced only
	// containers that do not mount the disk.
	AppSpec string `json:"app_spec,omitempty"`
	Deploy  string `json:"deploy,omitempty"`
}

// updateSnapshot is a snapshot of the data as the containers with a certain Spec left it.
type updateSnapshot struct {
	Name string `json:"name"`
	Spec string `json:"spec"`
}

// trial is an update whose new containers have not served yet. Only an unbroken observation can tell, so a new leader
// or a failover ends it.
type trial struct {
	term     store.Term
	epoch    uint64
	app      workload.App
	services []string
	// before is the snapshot that preceded the update.
	before updateSnapshot
}

// usersOf returns the services of a revision that mount a disk, and a digest of their containers' specs.
func usersOf(app workload.App, r disk.Record) (services []string, spec string) {
	for _, d := range app.Data() {
		if _, ok := r.Volume(d.Key); ok {
			services = append(services, d.Services...)
		}
	}
	services = slices.Compact(slices.Sorted(slices.Values(services)))
	return services, specOf(app, services)
}

// appSpec returns a digest of the specs of all containers of a revision.
func appSpec(app workload.App) string {
	var services []string
	for _, s := range app.Services {
		services = append(services, s.Name)
	}
	return specOf(app, services)
}

func specOf(app workload.App, services []string) string {
	sum := sha256.New()
	for _, name := range services {
		fmt.Fprintln(sum, name, app.Service(name).Spec.Hash())
	}
	return fmt.Sprintf("%.12x", sum.Sum(nil))
}

// homes limits each disk to the revision that prepareUpdate has admitted, so that no new container changes the data
// before its snapshot is taken.
func (s *Service) homes() map[string]workload.Home {
	homes := map[string]workload.Home{}
	for _, r := range s.disks.All() {
		row, ok := s.updates.Get(r.ID)
		if !ok {
			continue
		}
		home := workload.Home{Revision: row.Value.Revision}
		for _, app := range s.h.Apps() {
			if app.Name == r.App && app.Revision != home.Revision {
				_, spec := usersOf(app, r)
				// prepareUpdate stops the disk's services, if it must, once it has their images.
				home.Postponed = spec != row.Value.Spec || appSpec(app) != row.Value.AppSpec
				home.Failure = s.snapshotFailure(r.ID, app.Revision)
			}
		}
		for _, key := range r.Keys() {
			homes[key] = home
		}
	}
	return homes
}

// prepareUpdates lets each app's revision use its disks.
func (s *Service) prepareUpdates(ctx context.Context, w records.Writer) (again time.Duration) {
	disks := s.disks.All()
	for _, row := range s.updates.All() {
		if !slices.ContainsFunc(disks, func(r disk.Record) bool { return r.ID == row.Key }) {
			s.forgetFailure(row.Key)
			if w.Commit(ctx, s.updates.Delete(row.Key, row.Revision)) != nil {
				again = retryDelay
			}
		}
	}
	for _, r := range disks {
		for _, app := range s.h.Apps() {
			if app.Name == r.App && s.prepareUpdate(ctx, w, r, app) != nil {
				again = retryDelay
			}
		}
	}
	return again
}

// prepareUpdate takes a snapshot if the revision replaces a container. If that container uses the disk, it first pulls
// the images and stops the disk's services.
func (s *Service) prepareUpdate(ctx context.Context, w records.Writer, r disk.Record, app workload.App) error {
	row, known := s.updates.Get(r.ID)
	next := row.Value
	next.Revision = app.Revision
	next.Snapshots = slices.Clone(row.Value.Snapshots)
	next.AppSpec = appSpec(app)
	var services []string
	services, next.Spec = usersOf(app, r)
	sameRevision := next.Revision == row.Value.Revision
	sameUsers := next.Spec == row.Value.Spec
	sameApp := next.AppSpec == row.Value.AppSpec
	if known && sameRevision && sameUsers && sameApp {
		s.forgetFailure(r.ID)
		return nil
	}
	save := func(ctx context.Context) error {
		s.forgetFailure(r.ID)
		return w.Commit(ctx, s.updates.Put(r.ID, row.Revision, next))
	}
	replacesNothing := sameUsers && (sameApp || sameRevision)
	if !known || r.Phase == state.Creating || replacesNothing {
		return save(ctx)
	}
	record, rollout, _ := s.h.Rollout(r.App)
	wentBack := rollout.WentBack(record)
	if !wentBack && rollout.State == workload.RolloutPaused && rollout.Revision == app.Revision {
		s.forgetFailure(r.ID)
		return nil // nothing is replaced until the user acts
	}
	if sameUsers {
		// A disk without a writer cannot change, and must not keep the other services from being updated.
		if !wentBack && !s.Missing(r) && s.reachable(r.Writer) {
			name, err := s.snapshotWhileRunning(ctx, r, next.Deploy)
			if err != nil {
				return s.recordFailure(r, app, err)
			}
			next.Deploy = name
		}
		return save(ctx)
	}

	if s.Missing(r) {
		return api.Unavailablef("the writer is missing") // its services cannot start anyway
	}
	if !wentBack { // a rollback waits for nothing
		if pulled, _ := s.places.Prefetched(ctx, r.Writer, r.Keys(), app); !pulled { // the rollout reports a failure
			return nil
		}
		if _, err := s.syncLogs(ctx, r, ""); err != nil {
			return s.recordFailure(r, app, err)
		}
	}

	// Stop the services, so that the snapshot has the data as the old containers left it.
	hold, err := s.Hold(ctx, "taking a snapshot before the update", r)
	if err != nil {
		return err
	}
	defer hold.Release()
	ctx = hold.Context()
	if now, _ := s.updates.Get(r.ID); now.Revision != row.Revision {
		return store.ErrConflict
	}

	// Undoing a failed update makes the snapshot too.
	made := updateSnapshot{Name: s.SnapshotName("update"), Spec: row.Value.Spec}
	keptByUndo, err := s.undoTrial(ctx, w, r, next.Spec, made.Name)
	if err != nil {
		s.warn(r, err, "cannot restore the data of the earlier revision")
	}
	if !keptByUndo {
		_, err = s.syncLogs(ctx, r, made.Name)
	}
	s.mu.Lock()
	delete(s.trials, r.ID)
	if err == nil && !keptByUndo {
		s.trials[r.ID] = trial{term: w.Term, epoch: r.Epoch, app: app, services: services, before: made}
	}
	s.mu.Unlock()
	switch {
	case err == nil || keptByUndo:
		next.Snapshots = append(next.Snapshots, made)
	case wentBack: // the failed revision must not keep running
		s.warn(r, err, "rolling back without a snapshot")
	default:
		return s.recordFailure(r, app, err)
	}

	next.Snapshots = s.unpinOldest(ctx, r, next.Snapshots)
	return save(ctx)
}

// snapshotWhileRunning takes the snapshot for an update that leaves the disk's services running, and removes the
// previous one of that kind.
func (s *Service) snapshotWhileRunning(ctx context.Context, r disk.Record, previous string) (name string, err error) {
	name = s.SnapshotName("deploy")
	if _, err := s.syncLogs(ctx, r, name); err != nil {
		return "", err
	}
	if previous != "" && previous != name {
		s.askAll(ctx, r.Nodes(), r.ID, mirror.Query{Do: mirror.DoUnpin, Name: previous}, listTimeout)
	}
	return name, nil
}

// unpinOldest removes all but the newest keptUpdates snapshots from the nodes, and returns those that remain.
func (s *Service) unpinOldest(ctx context.Context, r disk.Record, snapshots []updateSnapshot) []updateSnapshot {
	for len(snapshots) > keptUpdates {
		s.askAll(ctx, r.Nodes(), r.ID, mirror.Query{Do: mirror.DoUnpin, Name: snapshots[0].Name}, listTimeout)
		snapshots = snapshots[1:]
	}
	return snapshots
}

func (s *Service) warn(r disk.Record, err error, what string) {
	s.h.Event(workload.Event{
		Kind: "VolumeSnapshotFailed", App: r.App, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("app %s: volume %s: %s: %s", r.App, r.Volumes[0].Name, what, api.Classify(err).Message),
	})
}

// undoTrial restores the snapshot of an update that was rolled back automatically before it served. It reports whether
// it has kept the update's data as the snapshot name.
func (s *Service) undoTrial(
	ctx context.Context, w records.Writer, r disk.Record, spec, name string,
) (kept bool, err error) {
	s.watchTrials(ctx, w)
	s.mu.Lock()
	t, ok := s.trials[r.ID]
	s.mu.Unlock()
	if record, rollout, _ := s.h.Rollout(r.App); !ok || !rollout.WentBack(record) || t.before.Spec != spec {
		return false, nil
	}
	src, err := s.Named(ctx, r, t.before.Name)
	if err != nil {
		return false, err
	}
	image, err := s.Prepare(ctx, r, src, r.Writer)
	if err != nil {
		return false, err
	}
	defer image.Close()
	name, err = image.Activate(ctx, w, name)
	return name != "", err
}

// watchTrials ends the trials whose services may have been endpoints.
func (s *Service) watchTrials(_ context.Context, w records.Writer) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.trials, func(id string, t trial) bool {
		intact := func(r disk.Record) bool { return r.ID == id && r.Epoch == t.epoch && s.reachable(r.Writer) }
		if t.term != w.Term || !slices.ContainsFunc(s.disks.All(), intact) {
			return true // the observation was interrupted
		}
		return slices.ContainsFunc(s.h.Cluster.Instances(t.app.Name), t.served)
	})
	return 0
}

// served reports whether an instance is an endpoint, or may have been one. Without a health check, every run counts.
func (t trial) served(i workload.InstanceStatus) bool {
	if !slices.Contains(t.services, i.Service) {
		return false
	}
	if i.State == workload.StateIdle { // a job's short runs are not reported
		return i.Revision == t.app.Revision
	}
	if i.State == workload.StateHealthy {
		return true
	}
	ranEarlier := i.StartedAt != nil && (i.Failures > 0 || i.Revision == t.app.Revision)
	ran := i.State.Runs() || ranEarlier
	return ran && !i.Checked(t.app.Service(i.Service).Spec.Readiness())
}

// RollBack restores the disks of an app to the state in which an earlier revision left them. It calls deploy once their
// services have stopped. Disks whose services are the same in that revision stay as they are.
func (s *Service) RollBack(ctx context.Context, to workload.App, deploy func() error) (notes []string, err error) {
	var images []*Image
	var disks []disk.Record
	for _, r := range s.disks.All() {
		row, _ := s.updates.Get(r.ID) // zero for a new disk
		services, spec := usersOf(to, r)
		if r.App != to.Name || len(services) == 0 || spec == row.Value.Spec {
			continue
		}
		image, err := s.prepareRollBack(ctx, r, to, row.Value)
		if err != nil {
			return nil, volumebackup.Explain(err, "cannot roll back volume %s/%s", r.App, r.Volumes[0].Name)
		}
		defer image.Close()
		images = append(images, image)
		disks = append(disks, r)
	}
	if len(disks) == 0 {
		return nil, api.Conflictf("no service with a protected volume differs in revision %d", to.Revision).
			WithHint("roll back without --with-data, and use `piccolo volume restore --at` for the data")
	}
	hold, err := s.Hold(ctx, "rolling back its data", disks...)
	if err != nil {
		return nil, err
	}
	defer hold.Release()
	if err := deploy(); err != nil {
		return nil, err
	}
	for i, r := range disks {
		kept, err := images[i].Activate(hold.Context(), records.Writer{}, s.SnapshotName("restore"))
		row, _ := s.updates.Get(r.ID)
		if err == nil {
			_, row.Value.Spec = usersOf(to, r)
			row.Value.AppSpec = appSpec(to)
			err = records.Commit(ctx, s.updates.Put(r.ID, row.Revision, row.Value))
		}
		if err != nil {
			return nil, volumebackup.Explain(err, "the app was rolled back, but volume %s/%s may not be",
				r.App, r.Volumes[0].Name)
		}
		notes = append(notes, fmt.Sprintf("volume %s/%s has its state of %s; the later data is kept as snapshot %s",
			r.App, r.Volumes[0].Name, images[i].Time.Format(time.RFC3339), kept))
	}
	return notes, nil
}

func (s *Service) prepareRollBack(ctx context.Context, r disk.Record, to workload.App, u updates) (*Image, error) {
	for _, d := range to.Data() {
		if _, ok := r.Volume(d.Key); ok && d.Protection.Copies == nil {
			return nil, api.Conflictf("%s has no copies in revision %d", d.Name, to.Revision).
				WithHint("restore a snapshot with `piccolo volume restore`, then roll back without --with-data")
		}
	}
	_, spec := usersOf(to, r)
	for _, snapshot := range slices.Backward(u.Snapshots) {
		if snapshot.Spec == spec {
			src, err := s.Named(ctx, r, snapshot.Name)
			if err == nil {
				err = s.places.Prefetch(ctx, r.Writer, r.Keys(), to)
			}
			if err != nil {
				return nil, err
			}
			return s.Prepare(ctx, r, src, r.Writer)
		}
	}
	return nil, api.NotFoundf("it has no snapshot from that revision: those of the last %d updates are kept",
		keptUpdates).
		WithHint("roll back without --with-data, and use `piccolo volume restore --at` for the data")
}

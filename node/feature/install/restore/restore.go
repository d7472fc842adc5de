package restore

import (
	"context"
	"os"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/topology"
)

// Options configures a restore.
type Options struct {
	Kit recoverykit.Kit
	// At selects the newest backups from before that time. The default is the newest ones.
	At time.Time
	// Provision has the boards, the release and the login.
	Provision provision.Options
	// KnownMasters lists the addresses, as HOST:PORT, at which this machine has reached the cluster's masters.
	KnownMasters []string
	// Confirm is called before anything is changed, and ends the restore if it returns an error.
	Confirm func(Plan) error
	// Dial returns a client for the cluster. It is called once, after the login.
	Dial func() (op.Doer, error)
}

// Result describes what a restore has done.
type Result struct {
	provision.Report
	Plan    Plan              `json:"plan"`
	Volumes []volume.Restored `json:"volumes"`
	Missing []Missing         `json:"missing"`
}

type run struct {
	Options
	batch  *provision.Batch
	boards []provision.Inspected
	// backup describes the cluster's backup, and file has it.
	backup setup.Verified
	file   *os.File
	// diskBoard is the board that has a directory target.
	diskBoard int

	cluster op.Doer
	// restored is when the cluster got its new master, by its own clock.
	restored time.Time
	// mastersAreDead means that this run has asked the old masters, and that none has answered.
	mastersAreDead bool
}

// Run restores the cluster, its nodes and its volumes, and reports its steps with op.Report. Once the cluster has a
// master again, a failure does not end the run: the Result has it.
func Run(ctx context.Context, o Options) (Result, error) {
	batch, err := provision.Connect(ctx, o.Provision, o.Kit.Key.Fingerprint)
	if err != nil {
		return Result{}, err
	}
	r := &run{Options: o, batch: batch, boards: batch.Boards()}
	defer r.close()

	plan, err := r.plan(ctx)
	r.step(ctx, "")
	if err != nil {
		return Result{}, err
	}
	if err := o.Confirm(plan); err != nil {
		return Result{}, err
	}
	if o.Provision.DryRun {
		return Result{Report: batch.Report(), Plan: plan}, nil
	}

	if err := r.restoreCluster(ctx, plan); err != nil {
		return Result{}, err
	}
	res := Result{Report: r.replaceNodes(ctx, plan), Plan: plan, Volumes: []volume.Restored{}}
	res.AddFailure(r.repairTarget(ctx, plan))
	volumes, err := r.restoreVolumes(ctx)
	res.Volumes = append(res.Volumes, volumes...)
	res.AddFailure(volumebackup.Explain(err, "restore the volumes"))

	state, err := r.observe(ctx)
	state.volumes = res.Volumes
	res.Missing = state.missing()
	res.AddFailure(volumebackup.Explain(err, "check the services"))
	return res, ctx.Err()
}

func (r *run) close() {
	r.batch.Close()
	if r.file != nil {
		_ = r.file.Close() // it has no name
	}
}

// step reports a step. The empty text ends the previous one, before a board's lines follow.
func (r *run) step(ctx context.Context, text string) { op.Report(ctx, op.Progress{Text: text}) }

// plan checks everything that can be checked without a change.
func (r *run) plan(ctx context.Context) (p Plan, err error) {
	if r.batch.HasMaster() {
		p, err = r.planRest(ctx)
	} else {
		p, err = r.planAll(ctx)
	}
	if err != nil {
		return p, err
	}
	return p, r.batch.Assign(p.apply(r.boards))
}

// planAll plans the restore of a cluster that has no master.
func (r *run) planAll(ctx context.Context) (p Plan, err error) {
	if err := r.fetchBackup(ctx, r.At); err != nil {
		return p, err
	}
	if err := r.checkRelease(r.backup.Nodes); err != nil {
		return p, err
	}
	if err := r.checkNoMaster(ctx); err != nil {
		return p, err
	}
	r.mastersAreDead = true
	p = assign(r.boards, replaceable(r.backup.Nodes, nil, r.boards, time.Time{}), nil)
	p.BackupTime = r.backup.Time
	_, err = p.firstMaster()
	return p, err
}

// planRest plans the continuation of an earlier restore.
func (r *run) planRest(ctx context.Context) (Plan, error) {
	current, err := r.batch.Nodes(ctx)
	if err != nil {
		return Plan{}, err
	}
	if err := r.checkRelease(current); err != nil {
		return Plan{}, err
	}
	r.restored = firstMasterSince(current, r.batch.Boards())

	// Only the restored backup still has a node that was removed, and whose successor has not joined. Later backups
	// have the new nodes. It may have expired since.
	at := r.At
	if at.IsZero() {
		at = r.restored.Add(-time.Second)
	}
	if err := r.fetchBackup(ctx, at); err != nil && api.Classify(err).Kind != api.KindNotFound {
		return Plan{}, err
	}
	return assign(r.boards, replaceable(r.backup.Nodes, current, r.boards, r.restored), current), nil
}

// firstMasterSince returns when the first of the boards became a master.
func firstMasterSince(nodes []topology.Node, boards []provision.Inspected) (since time.Time) {
	for _, b := range boards {
		n, _ := nodeWithID(nodes, b.NodeID)
		if n.Role == topology.RoleMaster && (since.IsZero() || n.CreatedAt.Before(since)) {
			since = n.CreatedAt
		}
	}
	return since
}

// restoreCluster prepares all boards, restores the backup unless the cluster is running, and connects to it.
func (r *run) restoreCluster(ctx context.Context, p Plan) (err error) {
	if err := r.batch.Prepare(ctx); err != nil {
		return err
	}
	if !r.batch.HasMaster() {
		first, _ := p.firstMaster() // planAll has checked it
		if err := r.batch.Restore(ctx, first, r.file, r.Kit.Key); err != nil {
			return err
		}
	}
	if err := r.batch.Login(ctx); err != nil {
		return err
	}
	if r.cluster, err = r.Dial(); err != nil {
		return err
	}
	nodes, err := api.ListNodes.Call(ctx, r.cluster, op.None{})
	if err != nil {
		return api.Classify(volumebackup.Explain(err, "cannot query the cluster's API")).
			WithHint("run `piccolo status` for the cause, and then the same command again")
	}
	r.restored = firstMasterSince(nodes, r.batch.Boards())
	return nil
}

// replaceNodes joins the boards in the places of the old nodes.
func (r *run) replaceNodes(ctx context.Context, p Plan) provision.Report {
	replaces := map[int]*provision.Predecessor{}
	for i, a := range p.Boards {
		if a.Old.ID != "" {
			remove := func(ctx context.Context) error { return r.remove(ctx, a) }
			replaces[i] = &provision.Predecessor{Node: a.Old, Remove: remove}
		}
	}
	r.batch.Join(ctx, replaces)

	report := r.batch.Report()
	for i, a := range p.Boards {
		if a.Old.ID != "" && report.Boards[i].State == provision.StateReady {
			err := poll(ctx, nodeTimeout, func() error { return r.configure(ctx, a.Old) })
			report.AddFailure(volumebackup.Explain(err, "give node %s its settings", a.Name))
		}
	}
	report.AddFailure(r.batch.Login(ctx)) // again, to learn the addresses of the other masters
	return report
}

// repairTarget gives the cluster the kit's target if its own record does not work. The disk may be on another node
// now, or the credentials may have changed since the backup.
func (r *run) repairTarget(ctx context.Context, p Plan) error {
	probe := volumebackup.ArchivesRequest{From: r.Kit.Target}
	probe.Name = "cluster"
	if _, err := volumebackup.ListArchives.Call(ctx, r.cluster, probe); err == nil {
		return nil
	}
	r.step(ctx, "updating backup target "+r.Kit.Target+" from the kit")
	request := volumebackup.TargetRequest{Name: r.Kit.Target, Config: r.Kit.Config, HostKey: r.Kit.HostKey, Replace: true}
	if r.Kit.Config.Kind() == target.Directory {
		request.Node = p.Boards[r.diskBoard].Name
	}
	_, err := volumebackup.AddTarget.Call(ctx, r.cluster, request)
	return err
}

// restoreVolumes restores the data that is on no node. A node that has survived has newer data than any backup, so it
// first gets the time to reconnect.
func (r *run) restoreVolumes(ctx context.Context) ([]volume.Restored, error) {
	nodes, err := r.nodes(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		if isNew := !n.CreatedAt.Before(r.restored); isNew {
			continue
		}
		if _, err := r.survives(ctx, n); err != nil {
			return nil, err
		}
	}
	request := volume.RestoreRequest{All: true, At: r.At, Key: string(r.Kit.Key.Encode())}
	return volume.RestoreAndWait(ctx, r.cluster, request)
}

package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// RestoreRequest selects volumes and the state to restore.
type RestoreRequest struct {
	// Volume is APP/NAME, or APP for all its volumes that have backups. All selects every volume whose data is
	// missing instead.
	Volume string `json:"volume,omitempty"`
	All    bool   `json:"all,omitempty"`
	// From is a backup target. For a plain volume, the default is the one that receives its backups.
	From string `json:"from,omitempty"`
	// Key is the content of the recovery key's file. It is never stored.
	Key string `json:"key,omitempty"`
	// TrustOldKeys allows a Key from before the cluster got new keys, and with it the backups of that time.
	TrustOldKeys bool `json:"trust_old_keys,omitempty"`
	// At selects the newest state from before that time. The default is the newest state. Without From, a protected
	// volume's history is preferred to its backups.
	At time.Time `json:"at,omitzero"`
	// Snapshot selects a snapshot of a protected volume.
	Snapshot string `json:"snapshot,omitempty"`
	// Deleted selects the backups that a volume had before it was deleted and created again.
	Deleted bool `json:"deleted,omitempty"`
	// As restores into a new volume of that name, and leaves the original and its services alone.
	As string `json:"as,omitempty"`
	// Node receives data that is on no reachable node. The default is the best node that can run the services.
	Node string `json:"node,omitempty"`
	// IgnoreNewer restores missing data although a reachable node may have a newer version.
	IgnoreNewer bool `json:"ignore_newer,omitempty"`
	// SkipDamaged leaves out the files whose content is missing or damaged on the target, instead of failing.
	SkipDamaged bool `json:"skip_damaged,omitempty"`
	// ID names the operation. With it, the request can be repeated, and the restore continues if the caller disconnects.
	ID string `json:"-" query:"id"`
}

// selects reports whether the request is for a volume. The name of an app selects those with copies or backups.
func (r RestoreRequest) selects(v place.Volume) bool {
	if v.Remote {
		return false
	}
	if r.All || v.Ref() == r.Volume {
		return true
	}
	return v.App == r.Volume && v.Protection != workload.Protection{}
}

// Restored is the outcome for one volume.
type Restored struct {
	Volume string `json:"volume"`
	// Node is the name of the node that has the volume.
	Node string `json:"node,omitempty"`
	// Time is that of the restored state.
	Time time.Time `json:"time,omitzero"`
	// Replaced is the path on that node of the previous contents, if there were any.
	Replaced string `json:"replaced,omitempty"`
	// Snapshot has the previous contents of a protected volume.
	Snapshot string `json:"snapshot,omitempty"`
	// Recreated means that the volume was recently created again, and that the target also has the deleted one.
	Recreated bool `json:"recreated,omitempty"`
	// Inconsistent is the reason why the volume may never have had the restored state.
	Inconsistent string `json:"inconsistent,omitempty"`
	// Damaged names the files that SkipDamaged has left out, or the first 20 and the number of the others.
	Damaged string `json:"damaged,omitempty"`
	// Skipped is the reason why the volume was left alone.
	Skipped string `json:"skipped,omitempty"`
	// Error is the reason why the volume could not be restored. It appears only in the result of a failed operation.
	Error string `json:"error,omitempty"`
}

// maxDamagedPaths limits the names in Restored.Damaged, which is stored with the operation.
const maxDamagedPaths = 20

// describeDamaged returns Restored.Damaged.
func describeDamaged(paths []string) string {
	var quoted []string
	for _, path := range paths[:min(len(paths), maxDamagedPaths)] {
		quoted = append(quoted, fmt.Sprintf("%.200q", path))
	}
	text := strings.Join(quoted, ", ")
	if more := len(paths) - len(quoted); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// dataIsPresent is the only reason for skipping a volume that needs no attention.
const dataIsPresent = "its data is present"

// StillMissing reports whether a restore of all missing volumes has left this one without its data.
func (r Restored) StillMissing() bool {
	return r.Error != "" || r.Skipped != "" && r.Skipped != dataIsPresent
}

// Restore replaces volumes with an earlier state. Their services stop meanwhile, and the previous contents are kept.
var Restore = op.Op[RestoreRequest, []Restored]{
	ID: "restoreVolumes", Route: "POST /api/v1/restores", Summary: "restore volumes",
	Needs: auth.AppsWrite, On: func(r RestoreRequest) auth.Resource { return OfVolume(r.Volume + "/") },
	ServedBy: op.Leader, Flags: op.Long, Repeatable: func(r RestoreRequest) bool { return r.ID != "" },
	Audit: func(r RestoreRequest) (string, string) { return r.operation(), cmp.Or(r.Volume, "all") },
	Check: func(r RestoreRequest) error {
		switch {
		case r.All == (r.Volume != ""):
			return api.Invalidf("specify either a volume or --all")
		case r.Snapshot != "" && (!strings.Contains(r.Volume, "/") || !r.At.IsZero() || r.From+r.Key != ""):
			return api.Invalidf("--snapshot requires a single volume, " +
				"and cannot be combined with --at, --from or --key")
		case r.Deleted && (!strings.Contains(r.Volume, "/") || r.Key == ""):
			return api.Invalidf("--deleted requires the recovery key and a single volume, as APP/VOLUME")
		case r.As != "" && !strings.Contains(r.Volume, "/"):
			return api.Invalidf("--as requires a single volume, as APP/VOLUME")
		case r.As != "":
			return cmp.Or(topology.ValidateName(r.As), operation.CheckID(r.ID))
		}
		return operation.CheckID(r.ID)
	},
}

// operation describes the request for the audit log, without the key.
func (r RestoreRequest) operation() string {
	text := "restore volume"
	if r.Deleted {
		text = "restore deleted volume"
	}
	if r.From != "" {
		text += " from " + topology.Shorten(r.From)
	}
	if r.TrustOldKeys {
		text += " trusting old keys"
	}
	if r.IgnoreNewer {
		text += " ignoring newer versions"
	}
	if r.SkipDamaged {
		text += " skipping damaged files"
	}
	if r.Snapshot != "" {
		text += " to snapshot " + topology.Shorten(r.Snapshot)
	}
	if !r.At.IsZero() {
		text += " at " + r.At.UTC().Format(time.RFC3339)
	}
	if r.As != "" {
		text += " as " + topology.Shorten(r.As)
	}
	return text
}

// restorePlan is the stored form of a RestoreRequest. The request has no key.
type restorePlan struct {
	Request RestoreRequest `json:"request"`
	HasKey  bool           `json:"has_key,omitempty"`
}

func (r RestoreRequest) withoutKey() restorePlan {
	plan := restorePlan{Request: r, HasKey: r.Key != ""}
	plan.Request.Key = ""
	return plan
}

// restore serves Restore.
func (s *server) restore(ctx context.Context, p auth.Principal, r RestoreRequest) ([]Restored, error) {
	summary := "restore " + cmp.Or(r.Volume, "all missing volumes")
	if r.As != "" {
		summary += " as " + r.As
	}
	out := []Restored{}
	err := s.operations.Do(ctx, p, operation.Request{
		ID: r.ID, Kind: kindRestore, App: OfVolume(r.Volume + "/").App, Summary: summary, Options: r.withoutKey(),
		Secret: r.Key,
		Plan:   func() (any, error) { return s.planRestore(ctx, p, r) },
	}, &out)
	return out, err
}

// planRestore checks a request before its operation is stored.
func (s *server) planRestore(_ context.Context, p auth.Principal, r RestoreRequest) (restorePlan, error) {
	if v, ok := s.anonymous.Find(r.Volume); ok {
		return r.withoutKey(), s.checkAnonymousRestore(p, v, r)
	}
	_, _, err := s.selectVolumes(p, r)
	return r.withoutKey(), err
}

// selectVolumes returns the volumes that a request is for. It fails unless p may access them all.
func (s *server) selectVolumes(p auth.Principal, r RestoreRequest) (plain, mirrored []place.Volume, _ error) {
	for _, v := range s.places.All() {
		if !r.selects(v) {
			continue
		}
		if err := s.places.Allow(p, v.Data); err != nil {
			return nil, nil, err
		}
		if v.Protection.Copies != nil || r.Snapshot != "" {
			mirrored = append(mirrored, v)
		} else {
			plain = append(plain, v)
		}
	}
	if len(plain)+len(mirrored) == 0 && !r.All {
		v, err := s.findAny(p, r.Volume)
		if err != nil || v.Protection.Copies == nil {
			return nil, nil, cmp.Or(err, place.NotFound(r.Volume))
		}
		mirrored = append(mirrored, v)
	}
	return plain, mirrored, nil
}

// attemptRestore is one attempt of a restore. It returns a result for every volume, also if some have failed.
func (s *server) attemptRestore(ctx context.Context, p auth.Principal, plan restorePlan) ([]Restored, error) {
	r := plan.Request
	j, err := s.openJournal(ctx)
	if err != nil {
		return j.Replaced, err
	}
	v, isAnonymous := s.anonymous.Find(r.Volume)
	if isAnonymous && len(j.Replaced) == 0 {
		return s.restoreAnonymous(ctx, p, v, r, j)
	}
	if !j.Finished && !isAnonymous {
		if err := s.restoreRemaining(ctx, p, plan, j); err != nil {
			return j.Replaced, err
		}
	}

	s.places.ReleaseLeftovers(ctx)
	var replaced []string
	for _, done := range j.Replaced {
		replaced = append(replaced, done.Volume)
	}
	s.places.AwaitStart(ctx, replaced)
	results := append(append([]Restored{}, j.Replaced...), j.Others...)
	if j.Problem != nil {
		return results, j.Problem.Err()
	}
	return results, nil
}

// restoreRemaining restores the volumes that are not in the journal yet: the protected ones by disk, and the plain ones
// in groups that share a node. The failure of a group goes into the journal, because it must not keep the other apps
// down. restoreRemaining itself fails only if the attempt cannot continue.
func (s *server) restoreRemaining(ctx context.Context, p auth.Principal, plan restorePlan, j *journal) error {
	r := plan.Request
	plain, mirrored, err := s.selectVolumes(p, r)
	if err != nil {
		return err
	}
	replaced := func(v place.Volume) bool {
		d, _ := s.disks.Of(v.Key) // zero for a plain volume
		onSameDisk := slices.ContainsFunc(d.Volumes, func(o disk.Volume) bool { return j.has(d.App + "/" + o.Name) })
		return j.has(v.Ref()) || onSameDisk || j.has(v.App+"/"+r.As)
	}
	plain = slices.DeleteFunc(plain, replaced)
	mirrored = slices.DeleteFunc(mirrored, replaced)

	var others []Restored
	var failures []error
	if r.All && s.backups.LacksImages() {
		if plan.HasKey {
			if r.Key, err = operation.Secret(ctx, "the recovery key"); err != nil {
				return err
			}
		}
		others, failures = s.restoreImages(ctx, r)
	}
	for len(plain)+len(mirrored) > 0 {
		if err := operation.Save(ctx, j); err != nil {
			return err
		}
		if plan.HasKey {
			if r.Key, err = operation.Secret(ctx, "the recovery key"); err != nil {
				return err
			}
		}
		var group restoreGroup
		if len(mirrored) > 0 {
			group, mirrored = s.nextDisk(r, j, mirrored)
		} else {
			group, plain = s.nextNode(r, j, plain)
		}

		nodes := s.Cluster.Nodes()
		skipped, err := group.restore(ctx)
		others = append(others, skipped...)
		if err == nil {
			continue
		}
		err = s.interruptedIfLost(ctx, nodes, err)
		if isInterruption(err) || ctx.Err() != nil || j.Pending != nil {
			return volumebackup.Join(append([]error{err}, failures...))
		}
		failures = append(failures, err)
		for _, ref := range group.refs() {
			if !j.has(ref) {
				others = append(others, Restored{Volume: ref, Error: operation.FinalProblem(err).Detail})
			}
		}
	}

	j.Finished = true
	j.Others = others
	if err := volumebackup.Join(failures); err != nil {
		j.Problem = operation.FinalProblem(err)
	}
	if len(j.Replaced) == 0 { // there is nothing to wait for, or to guard
		return nil
	}
	return operation.Commit(ctx, j)
}

// restoreGroup is the restore of volumes that are replaced together. It adds those that it replaces to the journal.
type restoreGroup interface {
	restore(context.Context) (skipped []Restored, _ error)
	// refs names the volumes that were to be replaced.
	refs() []string
}

// lossTimeout is how long the masters may need to notice that a node has died.
const lossTimeout = 3 * time.Second

// interruptedIfLost turns err into an interruption if one of the nodes has been lost since they were listed. A user
// often starts a restore because a board has just died, and the next attempt then restores its data elsewhere.
func (s *server) interruptedIfLost(ctx context.Context, before []topology.Node, err error) error {
	e := api.Classify(err)
	if e.Kind != api.KindUnavailable || isInterruption(err) {
		return err
	}
	lostSince := func(n topology.Node) bool { return !n.Lost() && !s.reachable(n.ID) }
	for deadline := time.Now().Add(lossTimeout); !slices.ContainsFunc(before, lostSince); {
		if time.Now().After(deadline) || !wake.Sleep(ctx, reportPoll) {
			return err
		}
	}
	return api.Interruptedf("%s", e.Message).WithHint("%s", e.Hint)
}

// nextNode returns the restore of the first volume and of those that must be on its node, and the other volumes.
func (s *server) nextNode(r RestoreRequest, j *journal, volumes []place.Volume) (*restore, []place.Volume) {
	x := &restore{server: s, RestoreRequest: r, journal: j, together: s.colocated(volumes[0])}
	rest := slices.DeleteFunc(volumes, func(v place.Volume) bool {
		belongs := slices.ContainsFunc(x.together, func(o place.Volume) bool { return o.Ref() == v.Ref() })
		if belongs {
			x.parts = append(x.parts, &restorePart{Volume: v})
		}
		return belongs
	})
	return x, rest
}

// recoveryKey parses the request's key.
func (r RestoreRequest) recoveryKey() (clusterbackup.Key, error) {
	if r.Key == "" {
		return clusterbackup.Key{}, api.Invalidf("a recovery key is required to read backups").
			WithHint(clusterbackup.KeyHint)
	}
	return clusterbackup.ParseKey([]byte(r.Key))
}

// wanted returns the backups that the request selects.
func (r RestoreRequest) wanted() (w volumebackup.Wanted, err error) {
	w = volumebackup.Wanted{From: r.From, TrustOldKeys: r.TrustOldKeys, At: r.At, Deleted: r.Deleted}
	w.SkipDamaged = r.SkipDamaged
	w.Key, err = r.recoveryKey()
	return w, err
}

// restore is a restore of plain volumes that must be on one node. It replaces none of them until all have arrived.
type restore struct {
	*server
	RestoreRequest
	journal *journal
	parts   []*restorePart
	// together also has the volumes on that node that are not restored.
	together []place.Volume
	to       topology.Node
	files    *unpacker
	skipped  []Restored
}

type restorePart struct {
	place.Volume
	source *volumebackup.Source
	// missing means that no reachable node has the data.
	missing bool
	// staged is set once the files are beside the volume.
	staged *transfer.Staged
}

func (x *restore) restore(ctx context.Context) ([]Restored, error) {
	err := x.run(ctx)
	return x.skipped, err
}

func (x *restore) refs() (refs []string) {
	for _, p := range x.parts {
		if !slices.ContainsFunc(x.skipped, func(r Restored) bool { return r.Volume == p.Ref() }) {
			refs = append(refs, p.Ref())
		}
	}
	return refs
}

// run finds and checks the backups while the services still run, and then restores them.
func (x *restore) run(ctx context.Context) (err error) {
	if err := x.findMissing(ctx); err != nil || len(x.parts) == 0 {
		return err
	}
	defer func() { err = volumebackup.Explain(err, "cannot restore %s", strings.Join(x.refs(), ", ")) }()

	wanted, err := x.wanted()
	if err != nil {
		return err
	}
	for _, p := range x.parts {
		if p.source, err = x.backups.Find(ctx, p.Data, wanted); err != nil {
			return err
		}
		defer p.source.Close()
	}

	if err := x.checkNewest(ctx); err != nil || len(x.parts) == 0 {
		return err
	}

	if err := x.chooseNode(); err != nil {
		return err
	}
	x.files = x.unpackOn(x.to)
	defer x.files.close()
	for _, p := range x.parts {
		if err := x.checkReplaceable(ctx, p); err != nil {
			return err
		}
		// A whole archive is authentic only at its end, so it is verified before a container could see its files.
		mustVerify := p.source.Index == nil && (!p.missing || x.As != "")
		if mustVerify || p.source.Disk != "" {
			if err := x.files.prepare(ctx, p.source); err != nil {
				return err
			}
		}
	}

	if x.As != "" {
		return x.restoreAsNew(ctx)
	}
	if err := x.checkRoom(ctx); err != nil {
		return err
	}
	defer x.discardStaged(ctx)
	if err := x.stageBesideVolumes(ctx); err != nil {
		return err
	}
	return x.replaceVolumes(ctx)
}

// checkReplaceable returns an error if the restore would replace a host path that others use.
func (x *restore) checkReplaceable(ctx context.Context, p *restorePart) error {
	if x.As != "" {
		return nil
	}
	if err := x.checkPathNotShared(x.to.ID, p.Place, x.together...); err != nil {
		return err
	}
	return transfer.On(x.Host, x.to.ID).CheckOutsideProjects(ctx, p.Place, x.to.Name)
}

// checkNewest refuses to restore missing data of which a node may have a newer version. With All, it skips that data.
func (x *restore) checkNewest(ctx context.Context) error {
	if x.IgnoreNewer || x.As != "" {
		return nil
	}
	var wanted []*restorePart
	for _, p := range x.parts {
		var err error
		if p.missing {
			backup := inventory.Version{Source: inventory.Backup, Written: p.source.Time}
			err = checkNewest(x.places.Survey(ctx, p.Volume), backup)
		}
		switch {
		case err == nil:
			wanted = append(wanted, p)
		case x.All:
			e := api.Classify(err)
			x.skipped = append(x.skipped, Restored{Volume: p.Ref(), Skipped: e.Message + ": " + e.Hint})
		default:
			return err
		}
	}
	x.parts = wanted
	return nil
}

// checkRoom refuses archives that do not fit beside the present files, while the services still run.
func (x *restore) checkRoom(ctx context.Context) error {
	var named transfer.Space // named volumes share a disk, but each host path may have its own
	for _, p := range x.parts {
		need := p.source.Needs
		if need.Bytes == 0 {
			continue
		}
		if p.Place.Volume != "" {
			named = named.Plus(need)
			need = named
		}
		if err := x.files.checkRoom(ctx, p.Place, "on node "+x.to.Name, need, transfer.Reserve); err != nil {
			return err
		}
	}
	return nil
}

// findMissing finds out which parts are missing. With All, it drops the others and those without backups.
func (x *restore) findMissing(ctx context.Context) error {
	var wanted []*restorePart
	for _, p := range x.parts {
		n, err := x.places.Where(p.Data)
		if errors.Is(err, op.ErrInterrupted) {
			return err
		}
		onNoNode := err != nil && api.Classify(err).Kind == api.KindNotFound
		p.missing = n.Lost() || onNoNode
		backedUp := p.Protection.Backup.To != ""
		// A service waits on its new node for a missing directory.
		askNode := backedUp || x.All && p.Path != ""
		if err == nil && askNode {
			var exists bool
			exists, err = transfer.On(x.Host, n.ID).Exists(ctx, p.Place)
			p.missing = err == nil && !exists
		}

		switch {
		case x.All && !backedUp && p.missing:
			x.skipped = append(x.skipped, Restored{Volume: p.Ref(), Skipped: "its data is missing, and it has no backups"})
		case x.All && !backedUp:
		case err != nil && !p.missing:
			return volumebackup.Explain(err, "cannot restore %s", p.Ref())
		case x.All && !p.missing:
			x.skipped = append(x.skipped, Restored{Volume: p.Ref(), Node: n.Name, Skipped: dataIsPresent})
		default:
			wanted = append(wanted, p)
		}
	}
	x.parts = wanted
	return nil
}

// chooseNode selects the node that has any of the volumes, or else one that can run their services.
func (x *restore) chooseNode() (err error) {
	if x.Node != "" {
		if x.to, err = x.Cluster.Node(x.Node); err != nil || x.As != "" {
			return err
		}
	}
	var candidates []string
	for i, v := range x.together {
		if n, err := x.places.Where(v.Data); err == nil && x.to.ID != "" && n.ID != x.to.ID {
			return api.Conflictf("volume %s is on node %s, not on %s", v.Ref(), n.Name, x.to.Name).
				WithHint("move it with `piccolo volume move`")
		} else if err == nil {
			x.to = n
			return nil
		}
		allowed := (&move{server: x.server}).candidates(v)
		if i == 0 {
			candidates = allowed
		}
		candidates = slices.DeleteFunc(candidates, func(id string) bool { return !slices.Contains(allowed, id) })
	}
	unsuitableChoice := x.to.ID != "" && !slices.Contains(candidates, x.to.ID)
	if len(candidates) == 0 || unsuitableChoice {
		return api.Conflictf("its services cannot run on %s", cmp.Or(x.to.Name, "any node")).
			WithHint("join a node that satisfies the services' pin, constraints, platform and reservations")
	}
	x.to, err = x.Cluster.Node(cmp.Or(x.to.ID, candidates[0]))
	return err
}

// restoreAsNew restores the only part into a new volume.
func (x *restore) restoreAsNew(ctx context.Context) error {
	p := x.parts[0]
	p.source.Options.File = false // a single file goes into the volume's directory
	stage := func(ctx context.Context, into transfer.Place) (*transfer.Staged, error) {
		return x.files.stage(ctx, p.source, into)
	}
	return x.newVolume(ctx, x.journal, x.to.ID, p.App, x.As, x.outcome(p), stage)
}

// outcome describes a part that was restored.
func (x *restore) outcome(p *restorePart) Restored {
	r := Restored{Volume: p.Ref(), Node: x.to.Name, Time: x.files.time(p.source), Inconsistent: p.source.Inconsistent}
	r.Damaged = describeDamaged(p.source.LeftOut)
	return r
}

// newVolume creates a plain volume of an app from what stage extracts, and adds result to the journal under its name.
func (s *server) newVolume(ctx context.Context, j *journal, node, app, name string, result Restored,
	stage func(context.Context, transfer.Place) (*transfer.Staged, error),
) error {
	into := transfer.Place{Volume: workload.VolumeName(app, name, workload.Volume{}), App: app}
	lock, err := s.places.Lock(ctx, into.Volume)
	if err != nil {
		return err
	}
	defer lock.Release()

	if !j.Creating {
		exists, err := transfer.On(s.Host, node).Exists(ctx, into)
		if err != nil {
			return err
		}
		_, located := s.places.Location(into.Volume)
		listed := slices.ContainsFunc(s.copies(), func(c VolumeCopy) bool { return c.key == into.Volume })
		isDefined := func(v place.Volume) bool { return v.Key == into.Volume || v.Ref() == app+"/"+name }
		if exists || located || listed || slices.ContainsFunc(s.places.All(), isDefined) {
			return api.Conflictf("volume %s/%s already exists", app, name).WithHint("choose another name")
		}
		j.Creating = true
		if err := operation.Save(ctx, j); err != nil {
			return err
		}
	}

	staged, err := stage(lock.Context(), into)
	if err != nil {
		return err
	}
	defer staged.Discard(ctx)
	result.Volume = app + "/" + name
	part := replacementPart{Key: into.Volume, Result: result, staged: staged}
	if err := s.swapIn(lock, j, &replacement{Node: node, Parts: []replacementPart{part}}); err != nil {
		return err
	}
	// Other commands find the volume only once its node has reported it.
	for deadline := time.Now().Add(reportTimeout); len(s.copiesOf(into.Volume)) == 0 && time.Now().Before(deadline); {
		if !wake.Sleep(ctx, reportPoll) {
			break
		}
	}
	return nil
}

const (
	reportTimeout = 30 * time.Second
	reportPoll    = 50 * time.Millisecond
)

// nowhere is the location of data whose node is unknown. No node has this ID, so the services wait.
const nowhere = "-"

// holdPlain keeps the services of volumes from running. Those on a lost node cannot be stopped, but are tied to that
// node.
func (s *server) holdPlain(ctx context.Context, reason string, volumes []place.Volume) (*place.Hold, error) {
	m := &move{volumes: volumes}
	var users []string
	for _, v := range volumes {
		users = append(users, s.Users(v.Key)...)
	}
	if len(users) > 0 && !slices.ContainsFunc(users, s.reachable) {
		return s.places.Lock(ctx, m.keys()...)
	}
	return s.places.Hold(ctx, reason, m.data()...)
}

func (s *server) reachable(id string) bool {
	n, err := s.Cluster.Node(id)
	return err == nil && !n.Lost()
}

// replaceVolumes stops the services, extracts the remaining backups beside their volumes, and then swaps them all in.
func (x *restore) replaceVolumes(ctx context.Context) error {
	var volumes []place.Volume
	for _, p := range x.parts {
		volumes = append(volumes, p.Volume)
	}
	hold, err := x.holdPlain(ctx, "restoring its data", volumes)
	if err != nil {
		return err
	}
	defer hold.Release()
	ctx = hold.Context()

	parts := make([]replacementPart, len(x.parts))
	for i, p := range x.parts {
		nodes := append(x.places.Nodes(p.Data), nowhere)
		if nodes[0] != x.to.ID && x.reachable(nodes[0]) {
			return api.Interruptedf("volume %s has moved meanwhile, or its node has returned", p.Ref()).
				WithHint("try again")
		} else if nodes[0] == x.to.ID {
			continue
		}
		// Staging creates an empty volume, which must not pass for the lost one if the restore is interrupted.
		if err := hold.Pin(nodes[0], x.to.ID, p.Data); err != nil {
			return err
		}
		if n, err := x.Cluster.Node(nodes[0]); err == nil { // it may only be cut off from the masters
			text := fmt.Sprintf("%s is lost: until it returns, it may still run the services on its old copy of %s",
				n.Name, p.Ref())
			op.Report(ctx, op.Progress{Text: text})
		}
		parts[i].Locate = true
	}

	for i, p := range x.parts {
		if err := x.stage(ctx, i); err != nil {
			return err
		}
		parts[i].staged = p.staged
	}

	if slices.ContainsFunc(x.parts, func(p *restorePart) bool { return slices.Contains(x.Users(p.Key), x.to.ID) }) {
		return api.Conflictf("a service has started meanwhile").WithHint("try again")
	}
	for i, p := range x.parts {
		parts[i].Key = p.Key
		parts[i].Result = x.outcome(p)
		parts[i].Event = fmt.Sprintf("app %s: restored volume %s from its backup of %s",
			p.App, p.Name, parts[i].Result.Time.Format(time.RFC3339))
	}
	return x.swapIn(hold, x.journal, &replacement{Node: x.to.ID, Parts: parts})
}

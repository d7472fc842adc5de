package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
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
	// At selects the newest state from before that time. The default is the newest state.
	At time.Time `json:"at,omitzero"`
	// Snapshot selects a snapshot of a protected volume. With At but neither From nor Key, its history is used too.
	Snapshot string `json:"snapshot,omitempty"`
	// Deleted selects the backups that a volume had before it was deleted and created again.
	Deleted bool `json:"deleted,omitempty"`
	// As restores into a new volume of that name, and leaves the original and its services alone.
	As string `json:"as,omitempty"`
	// Node receives data that is on no reachable node. The default is the best node that can run the services.
	Node string `json:"node,omitempty"`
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
	// Skipped is the reason why the volume was left alone.
	Skipped string `json:"skipped,omitempty"`
	// Starting means that the master could not finish waiting for the services. To continue the wait, request
	// /api/v1/volumes/{volume}/started.
	Starting bool `json:"starting,omitempty"`
}

// Restore replaces volumes with an earlier state. Their services stop meanwhile, and the previous contents are kept.
var Restore = op.Op[RestoreRequest, []Restored]{
	ID: "restoreVolumes", Route: "POST /api/v1/restores", Summary: "restore volumes",
	Needs: auth.AppsWrite, On: func(r RestoreRequest) auth.Resource { return OfVolume(r.Volume + "/") },
	ServedBy: op.Leader, Flags: op.Long, Repeatable: op.Always[RestoreRequest],
	Audit: func(r RestoreRequest) (string, string) { return r.operation(), cmp.Or(r.Volume, "all") },
	Check: func(r RestoreRequest) error {
		switch {
		case r.All == (r.Volume != ""):
			return api.Invalidf("specify either a volume or --all")
		case r.Snapshot != "" && (!strings.Contains(r.Volume, "/") || !r.At.IsZero() || r.From+r.Key != ""):
			return api.Invalidf("--snapshot requires a single volume, " +
				"and cannot be combined with --at, --from or --key")
		case r.Deleted && (!strings.Contains(r.Volume, "/") || r.Key == ""):
			return api.Invalidf("--deleted requires --key and a single volume, as APP/VOLUME")
		case r.As != "" && !strings.Contains(r.Volume, "/"):
			return api.Invalidf("--as requires a single volume, as APP/VOLUME")
		case r.As != "":
			return topology.ValidateName(r.As)
		}
		return nil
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

// restore serves Restore. It restores the protected volumes by disk, and the plain ones in groups that share a node.
func (s *server) restore(ctx context.Context, p auth.Principal, r RestoreRequest) ([]Restored, error) {
	if v, ok := s.anonymous.Find(r.Volume); ok {
		return s.restoreAnonymous(ctx, p, v, r)
	}
	var plain, mirrored []place.Volume
	for _, v := range s.places.All() {
		if !r.selects(v) {
			continue
		}
		if err := s.places.Allow(p, v.Data); err != nil {
			return nil, err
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
			return nil, cmp.Or(err, place.NotFound(r.Volume))
		}
		mirrored = append(mirrored, v)
	}

	out := []Restored{}
	failures := []error{}
	if len(mirrored) > 0 {
		done, err := s.restoreProtected(ctx, r, mirrored)
		out = append(out, done...)
		failures = append(failures, err)
	}
	for len(plain) > 0 { // one group's failure must not keep the other apps down
		together := s.colocated(plain[0])
		x := &restore{server: s, RestoreRequest: r, together: together}
		plain = slices.DeleteFunc(plain, func(v place.Volume) bool {
			belongs := slices.ContainsFunc(together, func(o place.Volume) bool { return o.Ref() == v.Ref() })
			if belongs {
				x.parts = append(x.parts, &restorePart{Volume: v})
			}
			return belongs
		})
		failures = append(failures, x.run(ctx))
		out = append(out, x.done...)
	}

	var replaced []string
	for _, done := range out {
		if done.Skipped == "" && r.As == "" && volumebackup.Join(failures) == nil {
			replaced = append(replaced, done.Volume)
		}
	}
	s.places.AwaitStart(ctx, replaced)
	for i := range out {
		out[i].Starting = ctx.Err() != nil && slices.Contains(replaced, out[i].Volume)
	}
	return out, volumebackup.Join(failures)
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
	w.Key, err = r.recoveryKey()
	return w, err
}

// restore is a restore of plain volumes that must be on one node. It replaces none of them until all have arrived.
type restore struct {
	*server
	RestoreRequest
	parts []*restorePart
	// together also has the volumes on that node that are not restored.
	together []place.Volume
	to       topology.Node
	files    *unpacker
	done     []Restored
}

type restorePart struct {
	place.Volume
	source *volumebackup.Source
	// missing means that no reachable node has the data.
	missing bool
}

// run finds and checks the backups while the services still run, and then restores them.
func (x *restore) run(ctx context.Context) (err error) {
	if err := x.findMissing(ctx); err != nil || len(x.parts) == 0 {
		return err
	}
	var refs []string
	for _, p := range x.parts {
		refs = append(refs, p.Ref())
	}
	defer func() { err = volumebackup.Explain(err, "cannot restore %s", strings.Join(refs, ", ")) }()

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

	if err := x.chooseNode(); err != nil {
		return err
	}
	x.files = x.unpackOn(x.to)
	defer x.files.close()
	for _, p := range x.parts {
		if err := x.checkPathNotShared(x.to.ID, p.Place, x.together...); err != nil && x.As == "" {
			return err
		}
		if err := p.source.CheckNode(x.to); err != nil {
			return err
		}
		// A damaged backup must not even stop a service or create a volume.
		if !p.missing || x.As != "" || p.source.Disk != "" {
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
	return x.replaceVolumes(ctx)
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
			x.done = append(x.done, Restored{Volume: p.Ref(), Skipped: "its data is missing, and it has no backups"})
		case x.All && !backedUp:
		case err != nil && !p.missing:
			return volumebackup.Explain(err, "cannot restore %s", p.Ref())
		case x.All && !p.missing:
			x.done = append(x.done, Restored{Volume: p.Ref(), Node: n.Name, Skipped: "its data is present"})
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
	name, err := x.newVolume(ctx, x.to.ID, p.App, x.As, stage)
	if err == nil {
		x.done = append(x.done, x.outcome(name, p))
	}
	return err
}

// outcome describes a part that was restored into the volume with the given name.
func (x *restore) outcome(volume string, p *restorePart) Restored {
	return Restored{Volume: volume, Node: x.to.Name, Time: x.files.time(p.source), Inconsistent: p.source.Inconsistent}
}

// newVolume creates a plain volume of an app from what stage extracts, and returns its Podman name.
func (s *server) newVolume(ctx context.Context, node, app, name string,
	stage func(context.Context, transfer.Place) (*transfer.Staged, error),
) (string, error) {
	into := transfer.Place{Volume: workload.VolumeName(app, name, workload.Volume{}), App: app}
	lock, err := s.places.Lock(ctx, into.Volume)
	if err != nil {
		return "", err
	}
	defer lock.Release()

	exists, err := transfer.On(s.Host, node).Exists(ctx, into)
	if err != nil {
		return "", err
	}
	_, located := s.places.Location(into.Volume)
	isCopy := func(c VolumeCopy) bool { return c.key == into.Volume }
	isDefined := func(v place.Volume) bool { return v.Key == into.Volume || v.Ref() == app+"/"+name }
	if exists || located || slices.ContainsFunc(s.copies(), isCopy) || slices.ContainsFunc(s.places.All(), isDefined) {
		return "", api.Conflictf("volume %s/%s already exists", app, name).WithHint("choose another name")
	}

	staged, err := stage(lock.Context(), into)
	if err != nil {
		return "", err
	}
	defer staged.Discard(ctx)
	if _, err = staged.Commit(lock.Context()); err != nil {
		return "", err
	}
	// Other commands find the volume only once its node has reported it.
	for deadline := time.Now().Add(reportTimeout); len(s.copiesOf(into.Volume)) == 0 && time.Now().Before(deadline); {
		if !wake.Sleep(ctx, reportPoll) {
			break
		}
	}
	return into.Volume, nil
}

const (
	reportTimeout = 30 * time.Second
	reportPoll    = 50 * time.Millisecond
)

// nowhere is the location of data whose node is unknown. No node has this ID, so the services wait.
const nowhere = "-"

// hold keeps the services of all parts from running. Those on a lost node cannot be stopped, but are tied to that node.
func (x *restore) hold(ctx context.Context) (*place.Hold, error) {
	m := &move{}
	var users []string
	for _, p := range x.parts {
		m.volumes = append(m.volumes, p.Volume)
		users = append(users, x.Users(p.Key)...)
	}
	if len(users) > 0 && !slices.ContainsFunc(users, x.reachable) {
		return x.places.Lock(ctx, m.keys()...)
	}
	return x.places.Hold(ctx, "restoring its data", m.data()...)
}

func (x *restore) reachable(id string) bool {
	n, err := x.Cluster.Node(id)
	return err == nil && !n.Lost()
}

// replaceVolumes stops the services, extracts every backup beside its volume, and then swaps them all in.
func (x *restore) replaceVolumes(ctx context.Context) error {
	hold, err := x.hold(ctx)
	if err != nil {
		return err
	}
	defer hold.Release()
	ctx = hold.Context()

	var missing []workload.Data
	for _, p := range x.parts {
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
		missing = append(missing, p.Data)
	}

	// A path that is inside another one, or is listed twice, is extracted only once.
	staged := make([]*transfer.Staged, len(x.parts))
	for i, p := range x.parts {
		contains := func(o *restorePart) bool {
			return o.Place.Path != p.Place.Path && within(p.Place.Path, o.Place.Path)
		}
		same := func(o *restorePart) bool { return o.Place.String() == p.Place.String() }
		if slices.ContainsFunc(x.parts, contains) || slices.ContainsFunc(x.parts[:i], same) {
			continue
		}
		p.source.Options = p.source.Options.Restoring(x.targetRevision(p.App), p.Place.Path)
		if staged[i], err = x.files.stage(ctx, p.source, p.Place); err != nil {
			return err
		}
		defer staged[i].Discard(ctx)
	}

	if slices.ContainsFunc(x.parts, func(p *restorePart) bool { return slices.Contains(x.Users(p.Key), x.to.ID) }) {
		return api.Conflictf("a service has started meanwhile").WithHint("try again")
	}
	for i, p := range x.parts {
		done := x.outcome(p.Ref(), p)
		if staged[i] != nil {
			if done.Replaced, err = staged[i].Commit(ctx); err != nil {
				return err
			}
		}
		x.done = append(x.done, done)
		x.Event(workload.Event{
			Kind: "VolumeRestored", Node: x.to.Name, App: p.App,
			Message: fmt.Sprintf("app %s: restored volume %s from its backup of %s",
				p.App, p.Name, done.Time.Format(time.RFC3339)),
		})
	}
	if len(missing) == 0 {
		return nil
	}
	return hold.Set(x.to.ID, missing...)
}

func restoreCommand() op.Command {
	return op.Command{
		Path: "volume restore", Args: "[VOLUME]", Usage: "restore volumes from their backups or their history",
		Help: "VOLUME is APP/VOLUME, or an app for all its volumes that have backups. " +
			"The services stop meanwhile, " +
			"and the previous contents are kept until you run `piccolo volume rm --old`. " +
			"Data that was on a lost or removed node is restored on another one. " +
			"--all restores only such data, so it is safe to repeat. " +
			"Without --key, a protected volume is restored from its history, " +
			"together with the other volumes on its disk, and its previous state is kept as a snapshot. " +
			"The old copy of an anonymous volume, as `piccolo volume ls` names it, " +
			"goes back to its service without any option.",
		Examples: []string{
			"piccolo volume restore shop/pgdata --key recovery.key",
			"piccolo volume restore shop/pgdata --from nas --key recovery.key --at 2026-05-17 --as old",
			"piccolo volume restore shop/pgdata --at 14:03:20",
			"piccolo volume restore --all --key recovery.key",
		},
		Action: op.Custom(runRestore),
	}
}

type restoreFlags struct {
	Volume   string `arg:""`
	All      bool   `help:"restore every volume whose data is missing"`
	From     string `help:"backup {TARGET} to read (default: the volume's)"`
	Key      string `help:"{FILE} containing the cluster's recovery key"`
	At       string `help:"restore the newest state from before {TIME}"`
	Snapshot string `help:"restore snapshot {NAME} of a protected volume"`
	Deleted  bool   `help:"restore a volume as it was before it was deleted and created again"`
	As       string `help:"restore into a new volume {NAME}, and leave the original alone"`
	Node     string `help:"{NODE} for data whose node is gone"`
	Yes      bool   `help:"do not ask for confirmation"`

	TrustOldKeys bool `flag:"trust-old-keys" help:"accept a backup from before the cluster got new keys"`
}

func runRestore(ctx context.Context, c op.Doer, f restoreFlags) (out op.Output, err error) {
	r := RestoreRequest{
		Volume:       f.Volume,
		All:          f.All,
		From:         f.From,
		Snapshot:     f.Snapshot,
		Deleted:      f.Deleted,
		As:           f.As,
		Node:         f.Node,
		TrustOldKeys: f.TrustOldKeys,
	}
	if r.At, err = volumebackup.ParseTime(f.At, time.Now()); err != nil {
		return out, err
	}
	if f.Key != "" {
		if r.Key, err = readKey(f.Key); err != nil {
			return out, err
		}
	}
	if err = Restore.Check(r); err == nil && !r.All && r.As == "" {
		question := "Stop the services of " + namesOnSameDisk(ctx, c, r.Volume) +
			" and replace the data with an earlier state?"
		err = op.TerminalOf(ctx).Confirm(question)
	}
	if err != nil {
		return out, err
	}
	done, err := Restore.Call(ctx, c, r)
	var starting []string
	for i := range done {
		if done[i].Starting {
			starting = append(starting, done[i].Volume)
			done[i].Starting = false
		}
	}
	if err == nil {
		err = continueWaiting(ctx, c, starting)
	}

	out = op.Output{Value: done, Text: "No volumes have backups.", Columns: []string{"VOLUME", "NODE", "RESULT"}}
	for _, d := range done {
		result := "restored to its state of " + d.Time.Local().Format(time.DateTime)
		if d.Skipped != "" {
			result = "skipped: " + d.Skipped
		} else if d.Replaced != "" {
			result += "; the previous contents are kept"
		} else if d.Snapshot != "" {
			result += "; the previous state is snapshot " + d.Snapshot
		}
		if d.Inconsistent != "" {
			result += "; the backup is inconsistent, so check the data: " + d.Inconsistent
		}
		if d.Recreated {
			result += "; it was recently created again: use --deleted to restore the deleted volume instead"
		}
		out.Rows = append(out.Rows, []any{d.Volume, d.Node, result})
	}
	return out, err
}

// namesOnSameDisk returns a volume's name, together with those of the other volumes on its disk.
func namesOnSameDisk(ctx context.Context, c op.Doer, ref string) string {
	list, _ := List.Call(ctx, c, VolumeQuery{}) // the restore reports the error
	for _, v := range list {
		if v.Ref() == ref && v.Disk != nil {
			return v.App + "/" + strings.Join(v.Disk.Volumes, ", "+v.App+"/")
		}
	}
	return ref
}

// readKey returns the content of a file only if it is a recovery key, so that no other file is sent by mistake.
func readKey(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", api.Invalidf("cannot read the recovery key: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, clusterbackup.MaxKeyFile+1))
	if err != nil {
		return "", api.Invalidf("cannot read the recovery key: %w", err)
	}
	_, err = clusterbackup.ParseKey(text)
	return textfile.Decode(string(text)), err
}

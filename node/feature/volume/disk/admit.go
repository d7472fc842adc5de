package disk

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// admitTimeout limits the questions to the nodes during a deploy. What takes longer is checked before
// the service stops.
const admitTimeout = 8 * time.Second

// maxOwnDisks limits the disks of an app whose user is limited to some apps.
const maxOwnDisks = maxDisks / 4

// admit refuses an app whose protection the cluster cannot provide.
func (s *Service) admit(app workload.App) error {
	ctx, cancel := context.WithTimeout(context.Background(), admitTimeout)
	defer cancel()
	for _, d := range app.Data() {
		named := app.Volumes[d.Name].Name != "" || d.External // sharing a volume by name needs host access
		mayShare := named && d.Protection.Copies == nil
		if r, ok := s.Of(d.Key); ok && r.App != app.Name && !mayShare {
			return api.Conflictf("volume %s/%s has the name of a protected volume of another app", d.App, d.Name).
				WithHint("rename the volume")
		} else if ok && r.App == app.Name && d.Protection.Copies == nil {
			if err := s.checkRoomForPlain(ctx, r, app, d); err != nil {
				return err
			}
		}
	}

	// The disks that other apps are about to get count too. Otherwise two deploys could be promised the same space.
	all := groups(app, s.All())
	var pending []Record
	if slices.ContainsFunc(all, group.needsChange) {
		pending = s.pendingRecords(ctx, app.Name)
	}
	added := countNewDisks(all)
	used := len(s.disksWithPending(pending))
	if added > 0 && used+added > maxDisks {
		return api.Conflictf("too many protected volumes: "+
			"app %s needs %d new disks, and %d of the cluster's %d are in use", app.Name, added, used, maxDisks).
			WithHint("remove copies from some volumes, or delete unused ones with `piccolo volume rm`")
	}

	for _, g := range all {
		if err := cmp.Or(g.checkNotTiedToNode(), s.checkPathsNotShared(g)); err != nil {
			return err
		}
		var err error
		pending, err = s.reserveDisk(ctx, g, pending)
		for isTemporary(err) && wake.Sleep(ctx, retryDelay) {
			pending, err = s.reserveDisk(ctx, g, pending)
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// reserveDisk adds the record that a group needs to pending, if it fits beside them.
func (s *Service) reserveDisk(ctx context.Context, g group, pending []Record) ([]Record, error) {
	// The leader may store this group's change meanwhile, which must not count twice.
	before := Record{Contents: Contents{Volumes: []Volume{{Key: g.data[0].Key}}}}
	if len(g.disks) > 0 {
		before = g.disks[0]
	}
	g.pending = append(slices.Clip(pending), before)
	r, err := s.desiredRecord(ctx, g)
	if err == nil && len(g.disks) == 1 && r.Settings.Copies > g.disks[0].Settings.Copies {
		missing, _ := state.Missing(r.Record, s.facts(r))
		var nodes []string
		nodes, err = s.nodesForCopies(ctx, g, r, missing)
		for _, id := range nodes {
			r.Copies = append(slices.Clip(r.Copies), state.Copy{Node: id})
		}
	}
	if err != nil {
		return pending, err
	}
	return append(pending, r), nil
}

// pendingRecords returns the records that the leader has yet to store for the other apps.
func (s *Service) pendingRecords(ctx context.Context, except string) (pending []Record) {
	ctx, cancel := context.WithTimeout(ctx, admitTimeout/2)
	defer cancel()
	for _, app := range s.h.Apps() {
		for _, g := range groups(app, s.All()) {
			if app.Name != except && g.needsChange() {
				pending, _ = s.reserveDisk(ctx, g, pending) // what cannot be provided takes no space
			}
		}
	}
	return pending
}

// needsChange reports whether the group needs a new disk, or a change of its disk.
func (g group) needsChange() bool {
	settings, _ := g.settings()
	return len(g.newData()) > 0 || settings != g.disks[0].Settings
}

func countNewDisks(all []group) int {
	return len(slices.DeleteFunc(slices.Clone(all), func(g group) bool { return len(g.disks) > 0 }))
}

// checkQuota refuses new disks beyond an app's share. Disks that the app no longer uses count too.
func (s *Service) checkQuota(app workload.App) error {
	own := slices.DeleteFunc(s.All(), func(r Record) bool { return r.App != app.Name })
	if added := countNewDisks(groups(app, own)); added > 0 && len(own)+added > maxOwnDisks {
		return fmt.Errorf("app %s would have %d disks of protected volumes, including unused ones, and the limit is %d",
			app.Name, len(own)+added, maxOwnDisks)
	}
	return nil
}

// checkRoomForPlain refuses a conversion to a plain volume for which the writer is known to lack room.
func (s *Service) checkRoomForPlain(ctx context.Context, r Record, app workload.App, d workload.Data) error {
	v, _ := r.Volume(d.Key)
	if v.Stage != Settled {
		return nil
	}
	node := transfer.On(s.h, r.Writer)
	from, err := node.Stat(ctx, transfer.Place{Path: r.Path(v)})
	to, toErr := node.Stat(ctx, transfer.PlaceOf(app, d))
	if err != nil || toErr != nil {
		return nil
	}
	where := fmt.Sprintf("on node %s to make %s/%s a plain volume", s.nameOf(r.Writer), d.App, d.Name)
	return to.CheckRoom(where, from.Needs(), transfer.Reserve)
}

// checkNotTiedToNode refuses plain data that would keep a service of the group on one node.
func (g group) checkNotTiedToNode() error {
	for _, d := range g.app.Data() {
		if d.Protection.Copies != nil || d.Remote || g.app.Volumes[d.Source()].Floating {
			continue
		}
		for _, service := range d.Services {
			if !slices.Contains(g.services, service) {
				continue
			}
			if d.Volume != "" || g.app.Service(service).Placement.Node != "" {
				return api.Invalidf("volume %s has copies, but service %s also writes to %s, which stays on one node",
					g.label(), service, d.Source()).
					WithHint("give both the same copies, or declare the second as a floating volume")
			}
		}
	}
	return nil
}

// checkPathsNotShared refuses to convert a host path that another app mounts, because that app would keep the original.
func (s *Service) checkPathsNotShared(g group) error {
	for _, d := range g.newData() {
		for _, v := range s.places.All() {
			if d.Path != "" && v.App != d.App && strings.HasPrefix(v.Path+"/", d.Path+"/") {
				return api.Conflictf("%s cannot have copies, because another app also writes to it", d.Path)
			}
		}
	}
	return nil
}

// desiredRecord returns the record that a group needs, or why the cluster cannot provide it. It changes nothing. It
// calls nodes only if the disk must gain volumes or grow.
func (s *Service) desiredRecord(ctx context.Context, g group) (Record, error) {
	settings, maxLoss := g.settings()
	r := Record{Record: state.Record{ID: newID(), App: g.app.Name}}
	if len(g.disks) > 0 {
		r = g.disks[0]
	}

	newQuota := settings.Quota != 0 && settings.Quota != r.Settings.Quota
	shrinks := newQuota && settings.Quota+sizeUnit <= r.Size
	switch {
	case len(g.disks) > 1:
		return r, api.Conflictf("volumes %s and %s are on separate disks, so one service cannot use both",
			r.label(), g.disks[1].label()).
			WithHint("remove copies from one of them and deploy, then add it to the other service")
	case r.App != g.app.Name:
		return r, api.Conflictf("volume %s is a protected volume of another app", g.label())
	case shrinks && len(g.data) >= len(r.Volumes):
		return r, api.Invalidf("volume %s cannot shrink from %s to %s",
			g.label(), op.Bytes(r.Size), op.Bytes(settings.Quota)).
			WithHint("remove copies and deploy, then add them again with the smaller size; " +
				"the history stays with the old disk")
	case len(g.disks) == 0 && len(s.records.All()) >= maxDisks:
		return r, api.Conflictf("too many protected volumes: the limit is %d", maxDisks)
	}

	dataNode, data, err := s.findPlainData(ctx, g)
	if err != nil {
		return r, err
	}
	if dataNode != "" && r.Writer != "" && dataNode != r.Writer {
		return r, api.Conflictf("the new volumes of %s are on %s, but its disk is on %s",
			g.label(), s.nameOf(dataNode), s.nameOf(r.Writer)).
			WithHint("run `piccolo volume move %s %s` first", r.label(), s.nameOf(dataNode))
	}

	next := r
	next.Settings = settings
	next.MaxLoss = maxLoss
	next.Volumes = slices.Clone(r.Volumes)
	next.resize(settings.size(r.Size, diskShare(data)))
	if err := s.checkFit(ctx, g, r, next.Size, data); err != nil {
		return r, failIfRefused(err, g.newData()...)
	}

	if len(g.disks) == 0 {
		err = s.placeNewDisk(ctx, g, &next, dataNode)
	} else {
		err = s.checkRoomToGrow(ctx, r, next, g.pending...)
	}
	if dataNode != "" {
		err = failIfRefused(err, g.newData()...)
	}

	for _, d := range g.newData() {
		v := Volume{Key: d.Key, Name: d.Name, Path: d.Path, Dir: d.Name + "-" + newID()[:6], Stage: Stopping}
		next.Volumes = append(next.Volumes, v)
	}
	return next, err
}

func newID() string { return strings.ToLower(rand.Text()[:12]) }

// findPlainData returns the node that has the plain data of the group's new volumes, if any, and the size of that data.
// It fails if several nodes have some, because only the writer can copy files to the disk.
func (s *Service) findPlainData(ctx context.Context, g group) (dataNode string, data transfer.Space, err error) {
	for _, d := range g.newData() {
		inherited, err := s.measureInherited(ctx, g.app, d)
		if err != nil {
			return "", data, err
		}
		data = data.Plus(inherited)
		node, err := s.plainDataNode(g.app, d)
		if err != nil {
			return "", data, err
		} else if node == "" {
			continue
		}
		u, err := s.measurePlainData(ctx, g.app, d, node)
		if err != nil {
			return "", data, err
		}
		if !u.Exists || u.Empty {
			continue
		}
		dataNode = cmp.Or(dataNode, node)
		if dataNode != node {
			return "", data, api.Conflictf("the volumes of %s are on different nodes", g.label()).
				WithHint("move them to one with `piccolo volume move`")
		}
		data = data.Plus(u.Needs())
	}
	if dataNode == "" && len(g.disks) == 0 {
		dataNode = s.anonymousVolumeNode(g)
	}
	return dataNode, data, nil
}

// measureInherited returns the space that new data needs for the files of the anonymous volumes that it replaces.
func (s *Service) measureInherited(
	ctx context.Context, app workload.App, d workload.Data,
) (total transfer.Space, err error) {
	if s.Inherited == nil {
		return total, nil
	}
	for _, v := range s.Inherited(app, d) {
		u, err := transfer.On(s.h, v.Node.ID).Stat(ctx, v.Place())
		if err != nil {
			return total, s.temporaryIfReattaching(v.Node.ID, err)
		}
		total = total.Plus(u.Needs())
	}
	return total, nil
}

// anonymousVolumeNode returns the ID of a node on which one of the group's services has an anonymous volume that
// belongs on the disk, or "". Only the writer can copy it there.
func (s *Service) anonymousVolumeNode(g group) string {
	for _, i := range s.h.Status().Placed(g.app.Name) {
		below := func(target string) bool { return g.app.ProtectsPath(i.Service, target) }
		belongs := slices.ContainsFunc(i.Anonymous, below) || len(g.app.Service(i.Service).AnonymousData(i)) > 0
		inGroup := i.State != workload.StateLost && slices.Contains(g.services, i.Service)
		if inGroup && belongs {
			return i.Node
		}
	}
	return ""
}

// plainDataNode returns the ID of the node that may have plain data, or "" if none does. It fails if the data was on a
// removed node, because the protected volume would silently start empty.
func (s *Service) plainDataNode(app workload.App, d workload.Data) (string, error) {
	piece := s.places.Inventory().Piece(d)
	piece.Kind = inventory.Single // as it will be with copies
	if inventory.Choose(piece).Action == inventory.AskRemoved {
		return "", api.Conflictf("volume %s was on a removed node", piece.Ref()).
			WithHint("bring the node back or restore the volume before you add copies, "+
				"or give it up with `piccolo app start %s --empty`; "+
				"if the app was removed, run `piccolo volume rm %s` instead", d.App, piece.Ref())
	}

	if len(s.places.Nodes(d)) > 0 {
		n, err := s.places.Where(d)
		if err != nil && s.expectsNode(func(id string) bool {
			return slices.Contains(s.places.Nodes(d), id)
		}) {
			err = temporary{err}
		}
		return n.ID, err
	}

	// No service has used the data yet, but a host path may already exist on the node of a pinned service.
	pin := app.Service(d.Services[0]).Placement.Node
	if d.Path != "" && pin != "" {
		n, err := s.h.Cluster.Node(pin)
		return n.ID, err
	}
	return "", nil
}

// measurePlainData returns the plain data's usage on a node, or an error if it cannot be converted.
func (s *Service) measurePlainData(
	ctx context.Context, app workload.App, d workload.Data, node string,
) (transfer.Usage, error) {
	u, err := transfer.On(s.h, node).Stat(ctx, transfer.PlaceOf(app, d))
	switch {
	case err != nil:
		return u, s.temporaryIfReattaching(node, err)
	case u.File:
		return u, api.Invalidf("%s is a single file, but only a directory can have copies", d.Path).
			WithHint("mount its directory instead")
	case !u.Exists && len(u.Kept) > 0:
		return u, errOnlyOldCopies(s.nameOf(node), d.App+"/"+d.Name, u)
	case !u.Exists && d.Path != "" && len(s.places.Nodes(d)) > 0:
		return u, api.Conflictf("node %s does not have %s", s.nameOf(node), d.Path).
			WithHint("mount its disk, or create the directory")
	}
	return u, nil
}

// errOnlyOldCopies returns the error for a volume of which a node has nothing but what was replaced.
func errOnlyOldCopies(node, volume string, u transfer.Usage) *api.Error {
	whole := u.LastWholeCopy()
	if whole == "" {
		return api.Conflictf("node %s has only some replaced files of volume %s, in %s", node, volume, u.Kept[len(u.Kept)-1]).
			WithHint("to start empty, delete them with `piccolo volume rm`; to use a backup, run `piccolo volume restore`")
	}
	return api.Conflictf("node %s has only an old copy of volume %s, in %s", node, volume, whole).
		WithHint("to start empty, delete it with `piccolo volume rm`; to use it, rename it to %s", u.Path)
}

// placeNewDisk chooses the writer and the copies of a new disk, and makes r its first record. If dataNode has plain
// data for the disk, it must be the first writer.
func (s *Service) placeNewDisk(ctx context.Context, g group, r *Record, dataNode string) error {
	need := 1 + r.Settings.Copies
	if dataNode != "" {
		if err := s.checkRoom(ctx, dataNode, r.footprint(), g.pending...); err != nil {
			return err
		}
		r.Writer = dataNode
		need--
	}
	nodes, err := s.nodesForCopies(ctx, g, *r, need)
	if err != nil {
		return err
	}

	if dataNode == "" {
		r.Writer = nodes[0]
	} else if order := s.candidates(g); len(order) > 0 && order[0] != dataNode {
		eitherCritical := s.neededForQuorum(dataNode) || s.neededForQuorum(order[0])
		if eitherCritical && slices.Contains(nodes, order[0]) && s.anonymousVolumeNode(g) == "" {
			r.Target = order[0] // the writer moves once the data has been copied
		}
	}

	f := s.facts(*r)
	if r.Target != "" && !s.neededForQuorum(r.Target) { // one more copy replaces the origin after the move
		nodes, _ = s.nodesForCopies(ctx, g, *r, need+1)
		f.Copies++
	}
	f.Spare = nodes
	f.Filled = false
	r.Record, _ = state.Step(state.New(r.Record, f.Cluster), f)
	return nil
}

// candidates returns the nodes that can run the group's services, best first: see orderByQuorumRisk and, for equal
// nodes, orderByLoad.
func (s *Service) candidates(g group) []string {
	settings, _ := g.settings()
	others := slices.DeleteFunc(s.disksWithPending(g.pending), g.hasDisk)
	return orderByQuorumRisk(orderByLoad(s.h.Candidates(g.app, g.services), others), s.neededForQuorum, settings.Copies)
}

// neededForQuorum reports whether the masters lose their quorum with this node.
func (s *Service) neededForQuorum(id string) bool {
	voters := slices.DeleteFunc(s.h.Cluster.Nodes(), func(n topology.Node) bool { return n.Seat != topology.SeatVoter })
	return len(voters) < 3 && slices.ContainsFunc(voters, func(n topology.Node) bool { return n.ID == id })
}

// nodesForCopies returns the best n nodes that could take a copy of r. If there are fewer, it returns them with an
// error.
func (s *Service) nodesForCopies(ctx context.Context, g group, r Record, n int) (found []string, err error) {
	for _, id := range s.candidates(g) {
		if len(found) >= n || slices.Contains(r.Nodes(), id) || r.Deleting(id) {
			continue
		}
		if refusal := s.checkRoom(ctx, id, r.footprint(), g.pending...); refusal != nil {
			err = cmp.Or(err, refusal)
		} else {
			found = append(found, id)
		}
	}
	if len(found) >= n {
		return found, nil
	}

	// Explain the shortage with the first node's refusal. It is temporary if another node is expected back.
	tooFew := api.Conflictf("volume %s needs %d nodes that can run %s, but too few are available",
		g.label(), 1+r.Settings.Copies, strings.Join(g.services, ", ")).
		WithHint("add a node or lower copies; each node must be Ready and satisfy the pin, constraints, " +
			"devices and reservations")
	if cause, ok := errors.AsType[*api.Error](err); ok {
		tooFew.Hint = cmp.Or(cause.Hint, tooFew.Hint)
	}
	if err != nil {
		tooFew.Message += ": " + strings.TrimSuffix(err.Error(), " ("+tooFew.Hint+")")
	}
	unused := func(id string) bool { return !slices.Contains(found, id) && !slices.Contains(r.Nodes(), id) }
	if isTemporary(err) || s.expectsNode(unused) {
		return found, temporary{tooFew}
	}
	return found, tooFew
}

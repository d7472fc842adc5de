package volume

import (
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// RemoveRequest selects the files to delete.
type RemoveRequest struct {
	// Volume is APP/NAME, or the Podman name or host path of a volume that no app defines.
	Volume string `json:"-" path:"volume"`
	// Old deletes only old copies and replaced contents.
	Old bool `json:"-" query:"old" help:"delete only the old copies and replaced contents"`
	// Node limits the removal to one node.
	Node string `json:"-" query:"node" help:"delete only the files on {NODE}"`
}

// allOldCopies reports whether the request is for the old copies on every node.
func (r RemoveRequest) allOldCopies() bool { return r.Old && r.Node == "" }

// Removed is the result of a removal.
type Removed struct {
	// Nodes lists the names of the nodes on which files were deleted.
	Nodes []string `json:"nodes"`
	// Kept lists the old copies of a protected volume that remain under another name, such as a host path.
	Kept []string `json:"kept,omitempty"`
}

// Remove deletes the files of a volume. It refuses to delete the current files of a volume that a service mounts.
var Remove = op.Op[RemoveRequest, Removed]{
	ID: "removeVolume", Route: "DELETE /api/v1/volumes/{volume}", Summary: "delete a volume's files",
	Needs: auth.NewAction("volumes:remove", auth.RoleAdmin), Flags: op.Long,
	On: func(r RemoveRequest) auth.Resource { return OfVolume(r.Volume) },
	Audit: func(r RemoveRequest) (string, string) {
		operation := "remove volume"
		if r.Old {
			operation = "remove old copies of volume"
		}
		if r.Node != "" {
			operation += " on " + topology.Shorten(r.Node)
		}
		return operation, r.Volume
	},
}

// remove serves Remove. Deleting a whole volume also ends the wait for its files on a removed node, which would
// otherwise hold up a new volume of the same name.
func (s *server) remove(ctx context.Context, _ auth.Principal, r RemoveRequest) (Removed, error) {
	if v, ok := s.anonymous.Find(r.Volume); ok {
		return s.removeAnonymous(ctx, v, r)
	}
	if r.Old || r.Node != "" {
		return s.removeFiles(ctx, r)
	}

	_, keyOnDisk, _ := s.diskOf(r.Volume) // empty for a plain volume
	out, err := s.removeFiles(ctx, r)
	if err != nil && api.Classify(err).Kind != api.KindNotFound {
		return out, err
	}
	app, name, _ := strings.Cut(r.Volume, "/")
	keys := []string{
		keyOnDisk,
		r.Volume,
		workload.VolumeName(app, name, workload.Volume{}),
		app + ":" + workload.OwnPath(app, name),
	}
	forgotten, forgetErr := s.places.ForgetRemoved(ctx, keys)
	if forgotten || forgetErr != nil {
		return out, forgetErr
	}
	return out, err
}

// removeFiles removes a protected volume from its disk first, and then deletes the plain copies.
func (s *server) removeFiles(ctx context.Context, r RemoveRequest) (Removed, error) {
	out := Removed{Nodes: []string{}}
	d, key, isProtected := s.diskOf(r.Volume)
	for _, c := range s.withLeftovers(r.Volume) {
		s.places.AwaitUnused(ctx, c.key)
	}

	if isProtected && !r.Old && r.Node == "" {
		if err := s.disks.Remove(ctx, d, key); err != nil {
			return out, err
		}
		out.Nodes = append(out.Nodes, s.disks.Info(d).Writer)
	}
	// After a cluster restore, the disk may no longer exist, and the old files may be the only ones.
	if isProtected && r.allOldCopies() {
		isMounted := d.Verified(s.Epoch().Number) && s.disks.Status(d.Writer, d.ID).Mounted
		if !isMounted {
			return out, api.Conflictf("the disk of volume %s is not mounted, so its old copies may be all that is left",
				r.Volume).
				WithHint("use --node to delete one anyway")
		}
	}

	var keys []string
	for _, c := range s.withLeftovers(r.Volume) {
		keys = append(keys, c.key)
	}
	if len(keys) == 0 && isProtected {
		for _, c := range s.copies() {
			if c.key == key && c.App == "" {
				out.Kept = append(out.Kept, c.Ref())
			}
		}
		return out, nil
	} else if len(keys) == 0 {
		return out, place.NotFound(r.Volume)
	}

	lock, err := s.places.Lock(ctx, keys...)
	if err != nil {
		return out, err
	}
	defer lock.Release()
	copies, err := s.removable(ctx, r)
	if err != nil {
		return out, err
	}

	ctx = lock.Context()
	for _, c := range copies {
		node := transfer.On(s.Host, c.Node)
		what := "files"
		if r.Old {
			what = "any old copies"
		}
		op.Report(ctx, op.Progress{Text: "deleting " + what + " on " + c.NodeName})
		if r.Old && !c.Old {
			err = node.RemoveOld(ctx, c.place)
		} else if err = s.removeCopy(ctx, node, c); err == nil {
			err = s.places.Forget(ctx, c.key, c.Node)
		}
		if err != nil {
			return out, err
		}
		if !slices.Contains(out.Nodes, c.NodeName) {
			out.Nodes = append(out.Nodes, c.NodeName)
		}
	}
	return out, nil
}

// withLeftovers is like copiesOf, but APP/NAME also selects the volumes and directories that a removed app has left.
func (s *server) withLeftovers(ref string) []VolumeCopy {
	list := s.copiesOf(ref)
	app, name, _ := strings.Cut(ref, "/")
	if app == "" || name == "" {
		return list
	}
	for _, c := range s.copiesOf(workload.VolumeName(app, name, workload.Volume{})) {
		c.place.App = app
		list = append(list, c)
	}
	return append(list, s.copiesOf(workload.OwnPath(app, name))...)
}

// removeCopy deletes one copy. Of a named volume that is bound to a host path, it deletes the files only if they are an
// old copy.
func (s *server) removeCopy(ctx context.Context, node transfer.Node, c VolumeCopy) error {
	if c.Path == "" && c.place.Path != "" { // a named volume that is bound to a host path
		if err := node.Remove(ctx, transfer.Place{Volume: c.Name}); err != nil || !c.Old {
			return err
		}
	}
	return node.Remove(ctx, c.place)
}

// removable returns the copies that the request selects, old ones first, or an error if one of them must stay.
func (s *server) removable(ctx context.Context, r RemoveRequest) ([]VolumeCopy, error) {
	copies := s.withLeftovers(r.Volume)
	hasCurrent := slices.ContainsFunc(copies, func(c VolumeCopy) bool { return !c.Old })
	if r.allOldCopies() && !hasCurrent {
		return nil, api.Conflictf("only old copies of volume %s are left", r.Volume).
			WithHint("use --node to delete one anyway")
	}

	for i, c := range copies {
		if d, ok := s.disks.Of(c.key); ok && c.Disk != nil {
			v, _ := d.Volume(c.key)
			copies[i].place = placeOnDisk(d, v)
		}
	}
	copies = slices.DeleteFunc(copies, func(c VolumeCopy) bool {
		if c.Disk == nil {
			return false
		}
		if !r.Old { // only package disk removes the current files of a protected volume
			return true
		}
		kept, _ := transfer.On(s.Host, c.Node).OldCopies(ctx, c.place) // after an error, they stay listed
		return len(kept) == 0
	})
	if r.Node != "" {
		n, err := s.Cluster.Node(r.Node)
		if err != nil {
			return nil, err
		}
		if copies = slices.DeleteFunc(copies, func(c VolumeCopy) bool { return c.Node != n.ID }); len(copies) == 0 {
			return nil, api.NotFoundf("volume %s has no files on node %s", r.Volume, n.Name)
		}
	}

	var old, current []VolumeCopy
	for _, c := range copies {
		if err := s.checkRemovable(ctx, r, c); err != nil {
			return nil, err
		}
		if c.Old {
			old = append(old, c)
		} else {
			current = append(current, c)
		}
	}
	return append(old, current...), nil
}

// checkRemovable returns an error if the files that the request selects in a copy must stay.
func (s *server) checkRemovable(ctx context.Context, r RemoveRequest, c VolumeCopy) error {
	n, err := s.Cluster.Node(c.Node)
	if err != nil {
		return err
	}
	if c.Unsaved && r.allOldCopies() && !n.Lost() {
		return api.Conflictf("the old copy of volume %s on node %s may have writes that exist nowhere else", r.Volume, n.Name).
			WithHint("save it with `piccolo volume export %s FILE --node %s`, or delete it with --node %[2]s", r.Volume, n.Name)
	}
	facts := removalFacts{
		nodeLost: n.Lost(),
		onlyOld:  r.Old,
		isOld:    c.Old,
		inUse:    len(c.UsedBy) > 0,
		neededByApp: func() bool {
			return slices.ContainsFunc(s.places.All(), func(v place.Volume) bool {
				return v.Key == c.key && slices.Contains(s.places.Nodes(v.Data), c.Node)
			})
		},
	}
	switch facts.decide() {
	case refuseLostNode:
		return api.Unavailablef("volume %s has files on node %s, which is lost", r.Volume, n.Name).
			WithHint("choose another node with --node")
	case refuseInUse:
		return api.Conflictf("the files of volume %s on node %s belong to a service", r.Volume, n.Name).
			WithHint("use --old to delete only old copies, or remove the app first")
	case deleteCopy:
		if err := s.checkPathNotShared(c.Node, c.place); err != nil {
			return err
		}
	}
	// shop/db-data and shop-db/data have the same Podman name, and only the node knows its owner.
	if c.Ref() != r.Volume {
		if _, err := transfer.On(s.Host, c.Node).Exists(ctx, c.place); err != nil {
			return err
		}
	}
	return nil
}

// removalVerdict is what a removal may do to one copy of a volume.
type removalVerdict string

const (
	refuseLostNode removalVerdict = "refuse: the node is lost"
	refuseInUse    removalVerdict = "refuse: a service needs the files"
	deleteReplaced removalVerdict = "delete only the replaced contents"
	deleteCopy     removalVerdict = "delete the copy, unless its path is shared"
)

// removalFacts is what decides whether a copy of a volume may be deleted.
type removalFacts struct {
	nodeLost bool
	// onlyOld means that the user has asked to delete only old copies and replaced contents.
	onlyOld bool
	// isOld means that the copy does not have the volume's current files.
	isOld bool
	// inUse means that an instance mounts the copy.
	inUse bool
	// neededByApp reports whether an app expects its data on the copy's node. It searches all apps, so
	// it is called last.
	neededByApp func() bool
}

func (f removalFacts) decide() removalVerdict {
	switch {
	case f.nodeLost:
		return refuseLostNode
	case f.onlyOld && !f.isOld:
		return deleteReplaced
	case f.inUse:
		return refuseInUse
	case !f.isOld && f.neededByApp():
		return refuseInUse
	}
	return deleteCopy
}

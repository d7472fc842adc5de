package volume

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// anonymousCopies returns the entries of the anonymous volumes.
func (s *server) anonymousCopies() (list []VolumeCopy) {
	for _, v := range s.anonymous.All() {
		c := VolumeCopy{Target: v.Target, Old: len(v.UsedBy) == 0, key: v.Name, place: v.Place()}
		c.KeptVolume = workload.KeptVolume{
			Name:     v.Name,
			App:      v.App,
			Volume:   strings.TrimPrefix(v.Ref(), v.App+"/"),
			Node:     v.Node.ID,
			NodeName: v.Node.Name,
			UsedBy:   v.UsedBy,
		}
		c.Floating = !c.Old && !s.anonymous.HoldsData(v)
		if v.Node.Lost() {
			c.AsOf = new(v.Node.LostAt())
		}
		if c.Old {
			c.Left = cmp.Or(v.Left, v.Node.LostAt())
			c.Unsaved = s.isUnsaved(v)
		}
		list = append(list, c)
	}
	return list
}

// checkReachable returns an error if the node of an anonymous volume is lost.
func (s *server) checkReachable(v anonymous.Volume) error {
	if !v.Node.Lost() {
		return nil
	}
	return cmp.Or[error](s.places.Restarting(v.Node.ID),
		api.Unavailablef("volume %s is on node %s, which is lost", v.Ref(), v.Node.Name).
			WithHint("bring the node back first"))
}

func (s *server) removeAnonymous(ctx context.Context, v anonymous.Volume, r RemoveRequest) (Removed, error) {
	out := Removed{Nodes: []string{v.Node.Name}}
	if r.Node != "" {
		if n, err := s.Cluster.Node(r.Node); err != nil || n.ID != v.Node.ID {
			return Removed{}, cmp.Or[error](err, api.NotFoundf("volume %s has no files on node %s", r.Volume, n.Name))
		}
	}
	if err := s.checkReachable(v); err != nil {
		return Removed{}, err
	}
	if app, _ := s.Cluster.App(v.App); len(v.UsedBy) > 0 && app.Service(v.Service) != nil {
		return Removed{}, api.Conflictf("the files of volume %s belong to a service", r.Volume).
			WithHint("each old copy has a name of its own: see `piccolo volume ls %s`", v.App)
	}
	s.places.Await(ctx, "waiting for the service to stop", func() bool {
		now, ok := s.anonymous.Find(r.Volume)
		return !ok || now.Old() || now.Node.Lost()
	})
	if _, ok := s.anonymous.Find(r.Volume); !ok { // it was empty
		return out, nil
	}
	return out, s.anonymous.Remove(ctx, v)
}

// checkAnonymousRestore returns an error unless p may restore an anonymous volume as requested.
func (s *server) checkAnonymousRestore(p auth.Principal, v anonymous.Volume, r RestoreRequest) error {
	if r != (RestoreRequest{Volume: r.Volume, ID: r.ID, IgnoreNewer: r.IgnoreNewer}) {
		return api.Invalidf("volume %s is anonymous, so it has no backups or history", r.Volume).
			WithHint("restore it without options")
	}
	return cmp.Or(s.Cluster.MayReach(p, v.App), s.checkReachable(v))
}

// restoreAnonymous gives an old copy, and those that its instance left at the same time, back to the service. The
// service keeps running until the files are on its node, and its present files become old copies.
func (s *server) restoreAnonymous(
	ctx context.Context, p auth.Principal, v anonymous.Volume, r RestoreRequest, j *journal,
) ([]Restored, error) {
	if err := s.checkAnonymousRestore(p, v, r); err != nil {
		return nil, err
	}
	if len(v.UsedBy) > 0 {
		return []Restored{{Volume: r.Volume, Node: v.Node.Name, Skipped: "its service uses it"}}, nil
	} else if !v.Old() {
		return nil, api.Interruptedf("the former instance of volume %s is still stopping", r.Volume).
			WithHint("try again in a minute")
	}

	together := slices.DeleteFunc(s.anonymous.All(), func(o anonymous.Volume) bool {
		return o.Node.ID != v.Node.ID || o.Slot != v.Slot || !o.Left.Equal(v.Left) || s.checkStillAnonymous(o) != nil
	})
	if err := s.checkStillAnonymous(v); err != nil {
		return nil, err
	}

	if s.anonymous.Awaited(v.Slot) {
		var out []Restored
		for _, o := range together {
			out = append(out, Restored{Volume: o.Ref(), Node: o.Node.Name, Time: o.Left})
		}
		return out, s.anonymous.Resume(ctx, together)
	}
	receiver, err := s.receivingInstance(v)
	if err != nil {
		return nil, err
	}
	pending := &replacement{Node: receiver.Node}
	for i, o := range together {
		together[i].Slot = workload.SlotName(receiver.App, receiver.Service, receiver.Slot)
		result := Restored{Volume: o.Ref(), Node: receiver.NodeName, Time: o.Left}
		pending.Parts = append(pending.Parts, replacementPart{Result: result})
	}
	to, err := s.Cluster.Node(receiver.Node)
	if err != nil {
		return nil, err
	}
	passed, err := s.anonymous.PassIf(ctx, together, to, func(arrived []anonymous.Volume) error {
		for _, o := range arrived {
			pending.Anonymous = append(pending.Anonymous, o.Name)
		}
		return j.decide(ctx, pending)
	})
	if err != nil {
		return nil, err
	}
	if err := j.complete(ctx, pending.Parts); err != nil {
		return nil, err
	}
	for _, o := range together {
		if o.Node.ID != to.ID {
			_ = s.anonymous.MarkSaved(ctx, o) // otherwise an alert points to it
		}
	}
	s.places.AwaitReplaced(ctx, receiver)
	for _, o := range passed {
		if now, _ := s.anonymous.Find(o.Ref()); now.Old() && now.Problem != "" {
			return nil, api.Unavailablef("cannot restore %s: %s", o.Target, now.Problem)
		}
	}
	return j.Replaced, nil
}

// confirmHandover finds out from a node's reports whether it has given the pending volumes to their service.
func (s *server) confirmHandover(ctx context.Context, j *journal) error {
	r := j.Pending
	given := func() bool {
		return slices.ContainsFunc(s.anonymous.All(), func(v anonymous.Volume) bool {
			return v.Node.ID == r.Node && slices.Contains(r.Anonymous, v.Name) && len(v.UsedBy) > 0
		})
	}
	limited, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	s.places.Await(limited, "waiting for the report of "+r.Parts[0].Result.Node, given)
	switch {
	case given():
		return j.complete(ctx, r.Parts)
	case !s.reachable(r.Node):
		return api.Unavailablef("node %s was lost during the restore", r.Parts[0].Result.Node).OutcomeUnknown().
			WithHint("run `piccolo volume ls` when it has returned")
	}
	return j.complete(ctx, nil)
}

// receivingInstance returns the instance that gets an old copy: the one in the same slot, or else the service's only
// one.
func (s *server) receivingInstance(v anonymous.Volume) (workload.InstanceStatus, error) {
	all := slices.DeleteFunc(s.Status().Placed(v.App), func(i workload.InstanceStatus) bool {
		planned := func(o workload.Instance) bool { return o.ID == i.ID }
		if i.Service != v.Service || i.State == workload.StateLost {
			return true
		}
		return !slices.ContainsFunc(s.PlanOf(i.Node).Instances, planned)
	})
	inOtherSlot := func(i workload.InstanceStatus) bool { return workload.SlotName(i.App, i.Service, i.Slot) != v.Slot }
	same := slices.DeleteFunc(slices.Clone(all), inOtherSlot)
	switch {
	case len(same) == 1:
		return same[0], nil
	case len(all) == 1:
		return all[0], nil
	case len(same) > 1:
		return workload.InstanceStatus{}, api.Interruptedf("service %s/%s is being updated or moved", v.App, v.Service).
			WithHint("try again when it has finished")
	}
	return workload.InstanceStatus{}, api.Conflictf("no instance of service %s/%s can get volume %s",
		v.App, v.Service, v.Ref()).
		WithHint("deploy or scale the service first, or save the files with `piccolo volume export %s FILE`", v.Ref())
}

// checkStillAnonymous returns an error if the service now mounts something else in the place of an anonymous volume.
func (s *server) checkStillAnonymous(v anonymous.Volume) error {
	app, err := s.Cluster.App(v.App)
	if err != nil || app.Service(v.Service) == nil {
		return cmp.Or[error](err, api.NotFoundf("service %s/%s not found", v.App, v.Service))
	}
	for _, m := range app.Service(v.Service).Spec.Only(0).Mounts {
		if m.Target == v.Target && (m.Source != "" || m.Type != workload.MountVolume) {
			return api.Conflictf("service %s/%s no longer has an anonymous volume at %s", v.App, v.Service, v.Target).
				WithHint("copy the files with `piccolo volume export %s FILE` and `piccolo volume import`", v.Ref())
		}
	}
	return nil
}

// findToMove returns the volume by which a service moves with one of its anonymous volumes. That is a named one, which
// takes all others along, or else a volume that stands for the anonymous ones.
func (s *server) findToMove(p auth.Principal, v anonymous.Volume) (place.Volume, error) {
	for _, named := range s.places.All() {
		stays := named.Remote || named.Place.Definition.Floating
		if named.App == v.App && slices.Contains(named.Services, v.Service) && !stays {
			return s.find(p, named.Ref())
		}
	}
	all := place.Volume{Data: place.AnonymousOf(v.App, v.Service), Place: v.Place()}
	all.Name = strings.TrimPrefix(v.Ref(), v.App+"/")
	return all, s.Cluster.MayReach(p, v.App)
}

// movedBefore answers the move of an old copy, which is what a repeated request names.
func (s *server) movedBefore(v anonymous.Volume, r MoveRequest) (Moved, error) {
	for _, current := range s.anonymous.All() {
		atDestination := r.Node == current.Node.Name || r.Node == current.Node.ID
		if atDestination && current.Slot == v.Slot && current.Target == v.Target && len(current.UsedBy) > 0 {
			return Moved{Volumes: []string{current.Ref()}, From: current.Node.Name, To: current.Node.Name}, nil
		}
	}
	return Moved{}, api.Conflictf("volume %s is an old copy", v.Ref()).
		WithHint("`piccolo volume ls %s` names the current one; `piccolo volume restore` brings this one back", v.App)
}

// standsForAnonymous reports whether v is the result of findToMove for a service without named volumes.
func standsForAnonymous(v place.Volume) bool { return v.Volume == "" && v.Path == "" }

// anonymousOf returns the current anonymous volumes of the services of some volumes.
func (s *server) anonymousOf(volumes []place.Volume) []anonymous.Volume {
	return slices.DeleteFunc(s.anonymous.All(), func(v anonymous.Volume) bool {
		return v.Old() || len(v.UsedBy) == 0 || !hasService(volumes, v.App, v.Service)
	})
}

func hasService(volumes []place.Volume, app, service string) bool {
	return slices.ContainsFunc(volumes, func(v place.Volume) bool {
		return v.App == app && slices.Contains(v.Services, service)
	})
}

// cargo is the anonymous volumes that go along when their services move.
type cargo struct {
	*server
	volumes []anonymous.Volume
	bytes   int64
}

// anonymousCargo returns the anonymous volumes with files that the services of some volumes have on a node. It fails if
// they cannot go to another node, in addition to the space in need.
func (s *server) anonymousCargo(
	ctx context.Context, volumes []place.Volume, from, to topology.Node, need transfer.Space,
) (*cargo, error) {
	c := &cargo{server: s}
	for _, v := range s.anonymousOf(volumes) {
		if v.Node.ID != from.ID {
			continue
		}
		u, err := transfer.On(s.Host, from.ID).Stat(ctx, v.Place())
		if err != nil {
			return nil, err
		} else if u.Exists && !u.Empty {
			c.volumes = append(c.volumes, v)
			c.bytes += u.Bytes
			need = need.Plus(u.Needs())
		}
	}
	if len(c.volumes) == 0 {
		return c, nil
	}
	there, err := transfer.On(s.Host, to.ID).Stat(ctx, c.volumes[0].Place())
	if err != nil {
		return nil, err
	}
	return c, there.CheckRoom("on node "+to.Name, need, transfer.Reserve)
}

// anonymousData returns the data whose Location lets the services of some volumes leave the node of their anonymous
// volumes. Unless from is empty, it is limited to that node.
func (s *server) anonymousData(volumes []place.Volume, from string) (data []workload.Data) {
	for _, v := range s.anonymousOf(volumes) {
		if from == "" || v.Node.ID == from {
			data = append(data, place.AnonymousOf(v.App, v.Service))
		}
	}
	return data
}

// carry copies the volumes, whose services must be stopped, and calls finish. If that fails, it deletes the copies.
func (c *cargo) carry(ctx context.Context, to topology.Node, finish func() error) error {
	passed, err := c.anonymous.Pass(ctx, c.volumes, to)
	if err != nil {
		return err
	}
	if err = finish(); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), showTime)
		defer cancel()
		for _, v := range passed {
			l, _ := c.places.Location(workload.AnonymousKey(v.App, v.Service))
			if l.Node != to.ID { // otherwise the service will start with this copy
				_ = c.anonymous.Remove(ctx, v) // after an error it is listed as an old copy
			}
		}
		return err
	}
	for _, v := range c.volumes {
		_ = c.anonymous.MarkSaved(ctx, v) // otherwise an alert points to it
	}
	return nil
}

// addTo adds the volumes to the result of a move.
func (c *cargo) addTo(m *Moved) {
	for _, v := range c.volumes {
		if !slices.Contains(m.Volumes, v.Ref()) {
			m.Volumes = append(m.Volumes, v.Ref())
		}
	}
	m.Bytes += c.bytes
}

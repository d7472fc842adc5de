package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const nodeHint = "the node must be Ready and satisfy the services' pin, constraints, platform and reservations"

// MoveRequest names a volume and its destination.
type MoveRequest struct {
	Volume string `json:"-" path:"volume"`
	// Node is the destination. The default is the best node that can run the services.
	Node string `json:"node,omitempty" arg:""`
	// NoCopy makes the services use whatever the destination has: an older copy, or nothing.
	NoCopy bool `json:"no_copy,omitempty" flag:"no-copy" help:"use the files that NODE already has, even if they are old or missing"`
	// IgnoreNewer moves although that passes over files or a backup that may be newer.
	IgnoreNewer bool `json:"ignore_newer,omitempty" flag:"ignore-newer" help:"continue although another version may be newer"`
	// ID names the operation. With it, the request can be repeated, and the move continues if the caller disconnects.
	ID string `json:"-" query:"id"`
}

// Moved is the result of a move.
type Moved struct {
	// Volumes lists the volumes that moved together, as APP/NAME.
	Volumes []string `json:"volumes"`
	// From and To are node names. From is empty if nothing was copied.
	From  string `json:"from,omitempty"`
	To    string `json:"to"`
	Bytes int64  `json:"bytes"`
	// Unpinned lists the services, as APP/SERVICE, whose pin to another node the move has overridden.
	Unpinned []string `json:"unpinned,omitempty"`
}

// Move copies all volumes of a volume's services to another node, and starts the services there. They stop only for the
// files that change during the copy. The source keeps an old copy. If the move fails or is canceled, the services stay
// on the source. A move to the node that has the volume succeeds, and changes nothing.
var Move = op.Op[MoveRequest, Moved]{
	ID:         "moveVolume",
	Route:      "POST /api/v1/volumes/{volume}/move",
	Summary:    "move a volume and its services to another node",
	Needs:      auth.AppsWrite,
	On:         func(r MoveRequest) auth.Resource { return OfVolume(r.Volume) },
	Flags:      op.Long,
	ServedBy:   op.Leader,
	Repeatable: func(r MoveRequest) bool { return r.ID != "" || r.Node != "" },
	Check:      func(r MoveRequest) error { return operation.CheckID(r.ID) },
	Audit: func(r MoveRequest) (string, string) {
		operation := "move volume to " + topology.Shorten(cmp.Or(r.Node, "another node"))
		if r.NoCopy {
			operation += " without copying"
		}
		if r.IgnoreNewer {
			operation += " ignoring newer versions"
		}
		return operation, r.Volume
	},
}

// MoveAndWait calls Move as a new operation.
func MoveAndWait(ctx context.Context, c op.Doer, r MoveRequest) (m Moved, err error) {
	err = operation.Call(ctx, c, func(id string) (err error) {
		r.ID = id
		m, err = Move.Call(ctx, c, r)
		return err
	})
	return m, err
}

// movePlan is the stored form of a MoveRequest. The request always names a node.
type movePlan struct {
	Volume  string      `json:"volume"`
	Request MoveRequest `json:"request"`
}

// moveCheckpoint is stored just before the new location, and again with Arrived after it.
type moveCheckpoint struct {
	Result  *Moved `json:"result,omitempty"`
	Arrived bool   `json:"arrived,omitempty"`
}

// move serves Move.
func (s *server) move(ctx context.Context, p auth.Principal, r MoveRequest) (out Moved, err error) {
	err = s.operations.Do(ctx, p, operation.Request{
		ID: r.ID, Kind: kindMove, App: OfVolume(r.Volume).App, Options: r,
		Summary: "move " + r.Volume + " to " + cmp.Or(r.Node, "another node"),
		Plan:    func() (any, error) { return s.planMove(ctx, p, r) },
	}, &out)
	return out, err
}

// planMove checks a request before its operation is stored, and chooses the destination for all attempts.
func (s *server) planMove(ctx context.Context, p auth.Principal, r MoveRequest) (movePlan, error) {
	plan := movePlan{Volume: r.Volume, Request: r}
	if old, ok := s.oldAnonymous(r.Volume); ok {
		_, err := s.movedBefore(old, r)
		return plan, err
	}
	v, err := s.findMoving(p, r.Volume)
	if err != nil {
		return plan, err
	}
	if v.Protection.Copies != nil {
		d, ok := s.disks.Of(v.Key)
		if !ok || r.NoCopy {
			return plan, errPlainOnly(v)
		}
		if r.Node == "" {
			plan.Request.Node, err = s.disks.ChooseMoveTarget(ctx, d)
		}
		return plan, err
	}
	m := &move{server: s, volumes: s.colocated(v)}
	if err := m.chooseNodes(p, r); err != nil {
		return plan, err
	}
	plan.Request.Node = m.to.ID
	if r.NoCopy {
		if err := m.checkNoneAbandoned(); err != nil {
			return plan, err
		}
	}
	switch {
	case r.IgnoreNewer:
		return plan, nil
	case r.NoCopy:
		return plan, s.checkNewestOn(ctx, m.to.ID, m.volumes)
	}
	return plan, s.checkNoUnsavedOn(ctx, m.to.ID, m.volumes)
}

// oldAnonymous returns the anonymous volume with a name, if no instance uses it.
func (s *server) oldAnonymous(ref string) (anonymous.Volume, bool) {
	v, ok := s.anonymous.Find(ref)
	return v, ok && len(v.UsedBy) == 0
}

// findMoving is like find, but also accepts the name of an anonymous volume.
func (s *server) findMoving(p auth.Principal, ref string) (place.Volume, error) {
	if named, ok := s.anonymous.Find(ref); ok {
		return s.findToMove(p, named)
	}
	return s.find(p, ref)
}

// attemptMove is one attempt of a move.
func (s *server) attemptMove(ctx context.Context, p auth.Principal, plan movePlan) (*Moved, error) {
	r := plan.Request
	r.Volume = plan.Volume
	var further []place.Volume
	if named, ok := s.anonymous.Find(r.Volume); ok {
		further = append(further, place.Volume{Data: place.AnonymousOf(named.App, named.Service)})
	}

	var state moveCheckpoint
	if err := operation.Load(ctx, &state); err != nil {
		return nil, err
	}
	if !state.Arrived {
		out, err := s.moveData(ctx, p, r)
		if err != nil {
			return nil, err
		}
		if state.Result == nil || out.From != out.To { // otherwise an earlier attempt has moved the data
			state.Result = &out
		}
		state.Arrived = true
		_ = operation.Commit(ctx, state) // without it, another attempt finds the data on the destination
	}
	s.places.ReleaseLeftovers(ctx)
	s.places.AwaitStart(ctx, state.Result.Volumes, further...)
	return state.Result, nil
}

// moveData moves a volume together with those that must stay with it, and does not wait for the services to start.
func (s *server) moveData(ctx context.Context, p auth.Principal, r MoveRequest) (Moved, error) {
	if old, ok := s.oldAnonymous(r.Volume); ok {
		return s.movedBefore(old, r)
	}
	v, err := s.findMoving(p, r.Volume)
	if err != nil {
		return Moved{}, err
	}
	if v.Protection.Copies != nil {
		return s.moveProtected(ctx, v, r)
	}

	m := &move{server: s, volumes: s.colocated(v)}
	if err := m.chooseNodes(p, r); err != nil { // a node has failed since the request was checked
		return Moved{}, m.stays(err)
	}
	out := Moved{From: m.from.Name, To: m.to.Name, Unpinned: m.pinnedElsewhere()}
	for _, v := range m.volumes {
		out.Volumes = append(out.Volumes, v.Ref())
	}
	if m.to.ID == m.from.ID { // an interrupted attempt may have moved it
		return out, nil
	}
	if r.NoCopy {
		lock, err := s.places.Lock(ctx, m.keys()...)
		if err != nil {
			return out, err
		}
		defer lock.Release()
		if err := m.checkNoneAbandoned(); err != nil {
			return out, err
		}
		if err := operation.Commit(ctx, moveCheckpoint{Result: &out}); err != nil {
			return out, err
		}
		return out, lock.Set(m.to.ID, append(m.data(), m.anonymousData(m.volumes, "")...)...)
	}

	// Another move to the same node may finish at any point of this one.
	err = m.prepare(ctx, &out)
	if err == nil && !m.arrived() {
		err = m.run(ctx, &out)
	}
	if err != nil && m.arrived() {
		return out, nil
	}
	return out, err
}

// prepare checks the nodes and pulls the images while the services still run, so that a refusal causes no downtime. It
// adds what will be copied to out.
func (m *move) prepare(ctx context.Context, out *Moved) (err error) {
	m.dataBefore = m.dataOfApps()
	if out.Bytes, err = m.checkNodes(ctx); err != nil {
		return err
	}
	if _, err = m.anonymousCargo(ctx, m.volumes, m.from, m.to, m.needs); err != nil {
		return err
	}
	return m.places.Prefetch(ctx, m.to.ID, m.keys(), m.Apps()...)
}

// pinnedElsewhere returns the moving services that are pinned to another node than the destination.
func (m *move) pinnedElsewhere() (services []string) {
	for _, app := range m.Apps() {
		for _, s := range app.Services {
			pin := s.Placement.Node
			if hasService(m.volumes, app.Name, s.Name) && pin != "" && pin != m.to.ID && !m.to.Called(pin) {
				services = append(services, app.Name+"/"+s.Name)
			}
		}
	}
	return services
}

// arrived reports whether the masters have recorded the destination as the location of all the volumes.
func (m *move) arrived() bool {
	for _, key := range m.keys() {
		location, _ := m.places.Location(key) // zero if it has never moved
		if location.Node != m.to.ID {
			return false
		}
	}
	return true
}

// colocated returns v and the volumes that must be on the same node, because services mount several or share one.
func (s *server) colocated(v place.Volume) []place.Volume {
	group := []place.Volume{v}
	all := s.places.All()
	for i := 0; i < len(group); i++ {
		for _, o := range all {
			known := slices.ContainsFunc(group, func(g place.Volume) bool { return g.Ref() == o.Ref() })
			if known || o.Remote || o.Place.Definition.Floating {
				continue
			}
			if s.shareFiles(o, group[i]) || shareService(o, group[i]) {
				group = append(group, o)
			}
		}
	}
	return group
}

// shareFiles reports whether two volumes are the same data, or overlapping paths of one app on the same nodes.
func (s *server) shareFiles(a, b place.Volume) bool {
	if a.Key == b.Key {
		return true
	}
	if a.App != b.App || !workload.PathsOverlap(a.Path, b.Path) {
		return false
	}
	return slices.Equal(s.places.Nodes(a.Data), s.places.Nodes(b.Data))
}

// shareService reports whether a service mounts both volumes.
func shareService(a, b place.Volume) bool {
	mountsB := func(service string) bool { return slices.Contains(b.Services, service) }
	return a.App == b.App && slices.ContainsFunc(a.Services, mountsB)
}

// move is a move of plain volumes.
type move struct {
	*server
	volumes  []place.Volume
	from, to topology.Node
	// parts lists what to copy, and needs is the space that it takes.
	parts []part
	needs transfer.Space
	// dataBefore is the result of dataOfApps when the move was checked.
	dataBefore []string
}

type part struct {
	place.Volume
	// source is what the source had when it was checked.
	source transfer.Usage
	// isNew means that the destination did not have the place.
	isNew bool
}

func (m *move) data() (data []workload.Data) {
	for _, v := range m.volumes {
		data = append(data, v.Data)
	}
	return data
}

func (m *move) keys() (keys []string) {
	for _, v := range m.volumes {
		keys = append(keys, v.Key)
	}
	return keys
}

// chooseNodes checks the request against the masters' state, and chooses the nodes.
func (m *move) chooseNodes(p auth.Principal, r MoveRequest) (err error) {
	if !r.NoCopy {
		m.skipUnmoving(r.Node)
		if m.from, err = m.places.Where(m.volumes[0].Data); err != nil {
			return err
		}
	}

	candidates := m.candidates(m.volumes[0])
	for _, v := range m.volumes {
		if err := cmp.Or(m.places.Allow(p, v.Data), m.checkMovable(v)); err != nil {
			return err
		}
		allowed := m.candidates(v)
		unsuitable := func(id string) bool { return id == m.from.ID || !slices.Contains(allowed, id) }
		candidates = slices.DeleteFunc(candidates, unsuitable)
	}

	switch {
	case r.Node == "" && r.NoCopy:
		return api.Invalidf("a move without copying requires a node")
	case r.Node == "" && len(candidates) == 0:
		return api.Conflictf("no other node can run the services of volume %s", r.Volume).WithHint(nodeHint)
	case r.Node == "":
		r.Node = candidates[0]
	}
	switch m.to, err = m.Cluster.Node(r.Node); {
	case err != nil:
		return err
	case m.to.ID == m.from.ID:
		return nil
	case !slices.Contains(candidates, m.to.ID):
		return cmp.Or[error](m.places.Restarting(m.to.ID),
			api.Conflictf("node %s cannot run the services of volume %s; its status is %s",
				m.to.Name, r.Volume, m.to.Status).
				WithHint(nodeHint))
	}
	return nil
}

// skipUnmoving drops the volumes that have nothing to copy, unless that is all of them: those that only the destination
// has, and those of a removed node. A partial restore leaves a service's volumes on different nodes.
func (m *move) skipUnmoving(destination string) {
	var to topology.Node
	if destination != "" {
		to, _ = m.Cluster.Node(destination) // chooseNodes reports an error
	}
	if !m.places.OnRemovedNode(m.volumes[0]) {
		m.volumes = slices.DeleteFunc(m.volumes, m.places.OnRemovedNode)
	}
	moving := slices.DeleteFunc(slices.Clone(m.volumes), func(v place.Volume) bool {
		return v.TiedToNode() && slices.Equal(m.places.Nodes(v.Data), []string{to.ID})
	})
	if len(moving) > 0 {
		m.volumes = moving
	}
}

// checkNoneAbandoned refuses a move without copying that would also replace current files on a third node. The user has
// agreed to give up the named volume's node, and may not know that another volume is elsewhere.
func (m *move) checkNoneAbandoned() error {
	named := m.volumes[0]
	givenUp := m.places.Nodes(named.Data)
	for _, v := range m.volumes[1:] {
		n, err := m.places.Where(v.Data)
		isCurrent := err == nil && !m.places.OnRemovedNode(v)
		if isCurrent && n.ID != m.to.ID && !slices.Contains(givenUp, n.ID) {
			return api.Conflictf("volume %s must be on the same node as %s, and its current files are on %s",
				v.Ref(), named.Ref(), n.Name).
				WithHint("to keep those files, first run `piccolo volume move %s %s`; "+
					"to use what %[2]s has instead, add --no-copy to that command", v.Ref(), m.to.Name)
		}
	}
	return nil
}

// candidates returns the nodes that can run the services of a volume, best first.
func (m *move) candidates(v place.Volume) []string {
	app, err := m.Cluster.App(v.App)
	if err != nil { // just removed
		return nil
	}
	return m.Candidates(app, v.Services)
}

// checkMovable refuses a volume that is protected, that every node has for itself, or that is not only on the source.
func (m *move) checkMovable(v place.Volume) error {
	app, err := m.Cluster.App(v.App)
	global := func(s workload.Service) bool {
		return s.Mode == workload.ModeGlobal && slices.Contains(v.Services, s.Name)
	}
	elsewhere := func(id string) bool { return m.from.ID != "" && id != m.from.ID }
	switch {
	case err != nil:
		return err
	case v.Protection.Copies != nil:
		return api.Conflictf("volume %s has copies, but another volume of its service does not", v.Ref()).
			WithHint("give them the same x-piccolo settings")
	case v.Place.Definition.Floating, slices.ContainsFunc(app.Services, global):
		return api.Conflictf("volume %s is floating or belongs to a global service, so each node has its own", v.Ref())
	case slices.ContainsFunc(m.places.Nodes(v.Data), elsewhere):
		return api.Conflictf("volume %s must move too, but it is not only on node %s", v.Ref(), m.from.Name)
	}
	return nil
}

// checkNodes asks the nodes whether the move can succeed, while the services still run. It returns the bytes to copy.
func (m *move) checkNodes(ctx context.Context) (total int64, err error) {
	op.Report(ctx, op.Progress{Text: "checking " + m.from.Name + " and " + m.to.Name})
	from := transfer.On(m.Host, m.from.ID)
	to := transfer.On(m.Host, m.to.ID)
	for i, v := range m.volumes {
		if standsForAnonymous(v) { // it goes as cargo
			continue
		}
		// A path that is inside another one, or is listed twice, is copied only once.
		contains := func(o place.Volume) bool {
			return o.Place.Path != v.Place.Path && within(v.Place.Path, o.Place.Path)
		}
		same := func(o place.Volume) bool { return o.Place.String() == v.Place.String() }
		if slices.ContainsFunc(m.volumes, contains) || slices.ContainsFunc(m.volumes[:i], same) {
			continue
		}
		sharedAtSource := m.checkPathNotShared(m.from.ID, v.Place, m.volumes...)
		sharedAtDestination := m.checkPathNotShared(m.to.ID, v.Place)
		if err := cmp.Or(sharedAtSource, sharedAtDestination, m.checkNoReaderStays(v)); err != nil {
			return 0, err
		}

		if err := to.CheckOutsideProjects(ctx, v.Place, m.to.Name); err != nil {
			return 0, err
		}

		source, err := from.Stat(ctx, v.Place)
		if err != nil {
			return 0, err
		} else if !source.Exists {
			return 0, api.NotFoundf("node %s does not have the files of volume %s", m.from.Name, v.Ref()).
				WithHint("mount their disk, or use --no-copy to move the services without any files")
		}
		there, err := to.Stat(ctx, v.Place)
		if err != nil {
			return 0, err
		}
		total += source.Bytes
		m.needs = m.needs.Plus(source.Needs())
		if err := there.CheckRoom("on node "+m.to.Name, m.needs, transfer.Reserve); err != nil {
			return 0, err
		}
		m.parts = append(m.parts, part{Volume: v, source: source, isNew: !there.Exists})
	}
	return total, m.checkReadOnly(ctx)
}

// checkReadOnly checks that the destination has the services' other host paths, which do not move.
func (m *move) checkReadOnly(ctx context.Context) error {
	for _, v := range m.volumes {
		app, _ := m.Cluster.App(v.App) // checked by checkMovable
		writable := m.colocated(v)     // also has those that need no copy
		for _, service := range v.Services {
			for _, path := range hostPaths(app, service) {
				if slices.ContainsFunc(writable, func(o place.Volume) bool { return within(path, o.Place.Path) }) {
					continue
				}
				if exists, err := transfer.On(m.Host, m.to.ID).Exists(ctx, transfer.Place{Path: path}); err != nil {
					return err
				} else if !exists {
					return api.Conflictf("service %s/%s mounts %s read-only, which node %s does not have",
						v.App, service, path, m.to.Name).
						WithHint("copy it there first: only writable paths move")
				}
			}
		}
	}
	return nil
}

// run copies the volumes, and only then records the new location. After a failure at any point, the services run on the
// source.
func (m *move) run(ctx context.Context, out *Moved) error {
	if len(m.parts) > 0 { // the source lists the files before it sends any
		op.Report(ctx, op.Progress{Text: m.copyStep(m.parts[0])})
	}
	lock, err := m.places.Lock(ctx, m.keys()...)
	if err != nil {
		return err
	}
	defer lock.Release()
	if err := m.checkMovable(m.volumes[0]); err != nil { // another move may have finished before the lock began
		return err
	}

	// Tie the services to the source first, so that they never start on an incomplete copy.
	if err := lock.Pin(m.from.ID, m.to.ID, m.data()...); err != nil {
		return err
	}
	if err := m.copy(ctx, lock, out); err != nil {
		m.undo(ctx)
		return m.stays(err)
	}
	return lock.SetCopied(m.to.ID, append(m.data(), m.anonymousData(m.volumes, m.from.ID)...)...)
}

// stays adds to the error of a move where the services are.
func (m *move) stays(err error) error {
	if m.from.Name == "" {
		return err
	}
	e := *api.Classify(err)
	e.Message = fmt.Sprintf("cannot move to %s, so the services stay on %s: %s",
		cmp.Or(m.to.Name, "another node"), m.from.Name, e.Message)
	return &e
}

// checkDestination fails if a drain of the destination has begun during the move. The services could not start there.
func (m *move) checkDestination() error {
	n, err := m.Cluster.Node(m.to.ID)
	draining := n.Status == topology.StatusMaintenance || n.Status == topology.StatusTerminating
	if err == nil && draining {
		return api.Conflictf("its status has changed to %s", n.Status).
			WithHint("choose another node, or try again when it is Ready")
	}
	return err
}

// undo removes the empty volumes that a failed move has created. Whatever remains is listed as an old copy.
func (m *move) undo(ctx context.Context) {
	if operation.HandedOver(ctx) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), showTime)
	defer cancel()
	to := transfer.On(m.Host, m.to.ID)
	for _, p := range m.parts {
		if !p.isNew {
			continue
		}
		u, err := to.Stat(ctx, p.Place)
		if err != nil {
			continue
		}
		hasFiles := u.Exists && !u.Empty
		if hasFiles || len(u.Kept) > 0 {
			continue
		}
		if err := to.Remove(ctx, p.Place); err == nil {
			_ = m.places.Forget(ctx, p.Key, m.to.ID) // otherwise `volume rm` does
		}
	}
}

// checkNoReaderStays returns an error if a service of v's app would stay behind, and read the old copy through a parent
// directory.
func (m *move) checkNoReaderStays(v place.Volume) error {
	app, err := m.Cluster.App(v.App)
	for _, i := range m.Status().Placed(v.App) {
		s := app.Service(i.Service)
		if i.Node != m.from.ID || s == nil {
			continue
		}
		runsAnywhere := s.Placement.Floating || s.Mode == workload.ModeGlobal
		moves := func(o place.Volume) bool { return o.App == i.App && slices.Contains(o.Services, i.Service) }
		if runsAnywhere || slices.ContainsFunc(m.volumes, moves) {
			continue
		}
		if slices.ContainsFunc(hostPaths(app, s.Name), func(dir string) bool { return within(v.Path, dir) }) {
			return api.Conflictf("service %s/%s mounts a parent of %s, and would keep reading the old copy",
				i.App, s.Name, v.Path).
				WithHint("also mount %s in that service, so that it moves too", v.Path)
		}
	}
	return err
}

package place

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// maxLocations and maxHolds limit the records.
	maxLocations, maxHolds = 1000, 32
	// maxBoards limits Location.Boards.
	maxBoards = 16
)

// Volume is a named volume or writable bind mount of an app.
type Volume struct {
	workload.Data
	Place transfer.Place
}

// Ref returns the volume's name on the command line.
func (v Volume) Ref() string { return v.App + "/" + v.Name }

// TiedToNode reports whether the volume's services must run on the one node that has its files.
func (v Volume) TiedToNode() bool {
	return v.Protection.Copies == nil && !v.Remote && !v.Place.Definition.Floating
}

// Location records the node that has the current files of a volume.
type Location struct {
	// Key is that of workload.Data. Path is set for a bind mount.
	Key  string `json:"key"`
	Path string `json:"path,omitempty"`
	// Node is the ID of the node. Old lists the nodes that may have an older or incomplete copy.
	Node string   `json:"node"`
	Old  []string `json:"old,omitempty"`
	// Saved lists those of them whose files were copied or exported. The others may have writes that exist nowhere else.
	Saved []string `json:"saved,omitempty"`
	// Boards lists the names of the nodes that have had files of a bind mount. A board that joins again has a new ID,
	// and does not report host paths.
	Boards []string `json:"boards,omitempty"`
	// Recalled is the store revision at which the location was first recorded, if the masters lost it
	// and a node knew it.
	Recalled int64 `json:"recalled,omitempty"`
	// Early means that the files came to the node before their app was deployed.
	Early bool `json:"early,omitempty"`
	// Clone is set if Node stands for a card that an earlier clone has replaced.
	Clone inventory.Clone `json:"clone,omitzero"`
}

// Service finds, locates and holds volumes. It works on every master.
type Service struct {
	// Backup returns the newest backup of some data, if it has any. Package volumebackup sets it.
	Backup func(workload.Data) (inventory.Version, bool)
	// Writer returns the ID of the writer of the protected data with a Data.Key, or "". Package disk sets it.
	Writer func(key string) string

	h         *feature.Host
	locations *records.Set[Location]
	holds     *records.Set[holdRecord]
	cards     *records.Set[card]
	downloads downloads
	// asked holds the searches of findReturned that have been answered.
	asked map[search]bool
}

// ServeNode adds the part that runs on every node.
func ServeNode(n *feature.Node) {
	servePrefetch(n)
	serveNotes(n)
	serveStamp(n)
}

// New adds the records and their effect on placement to a node.
func New(h *feature.Host) *Service {
	s := &Service{
		Backup: func(workload.Data) (inventory.Version, bool) { return inventory.Version{}, false },
		Writer: func(string) string { return "" },

		h: h, downloads: downloads{all: map[string]*download{}},
		locations: feature.Open[Location](h, records.Kind{
			Prefix: "volumelocations",
			Tag:    "volume-location",
			Noun:   "moved volume",
			List:   "piccolo volume ls",
			Limit:  maxLocations,
			Full:   "remove old copies with `piccolo volume rm`",
		}),
		holds: feature.Open[holdRecord](h, records.Kind{
			Prefix: "volumeholds",
			Tag:    "volume-hold",
			Noun:   "volume operation",
			List:   "piccolo volume ls",
			Limit:  maxHolds,
			Full:   "try again later",
		}),
		cards: feature.Open[card](h, records.Kind{
			Prefix: "cards", Tag: "card", Noun: "card", List: "piccolo node ls", Format: cardsFormat, Unplanned: true,
		}),
	}
	h.Homes(s.homes)
	h.Homes(s.downloadHomes)
	h.Plan(notesName, s.plan)
	h.Reconcile(s.recoverLocations, master.ReportsChanged|master.NodesChanged|master.EpochChanged, s.locations)
	h.Reconcile(s.forgetArrived, master.ReportsChanged|master.PlansChanged|master.NodesChanged, s.locations, s.holds)
	h.Reconcile(s.findReturned, master.NodesChanged)
	h.Reconcile(s.stampCards, master.ReportsChanged|master.PlansChanged|master.NodesChanged, s.locations)
	return s
}

// Watch makes the locations and holds the input of a controller.
func (s *Service) Watch(changed func()) {
	s.locations.Watch(changed)
	s.holds.Watch(changed)
}

// homes gives the scheduler the node of each volume with a Location. Its services wait while a hold stops them, or if
// that node was removed, because they would start without their data anywhere else.
func (s *Service) homes() map[string]workload.Home {
	homes := map[string]workload.Home{}
	for _, l := range s.locations.Values() {
		homes[l.Key] = workload.Home{Node: l.Node}
	}
	if len(homes) > 0 || len(s.h.MissingData()) > 0 {
		s.addWaits(homes)
	}

	for _, hold := range s.holds.Values() {
		for _, key := range hold.Keys {
			home := homes[key]
			if hold.Reason != "" {
				home.Wait = hold.Reason
				homes[key] = home
			} else if hold.Standby != "" {
				home.Standby = []string{hold.Standby}
				homes[key] = home
			}
		}
	}
	return homes
}

// All returns the volumes of all apps.
func (s *Service) All() (all []Volume) {
	for _, app := range s.h.Apps() {
		for _, d := range app.Data() {
			all = append(all, Volume{Data: d, Place: transfer.PlaceOf(app, d)})
		}
	}
	return all
}

// Find returns the volume named "APP/NAME", or an error for the user.
func (s *Service) Find(ref string) (Volume, error) {
	for _, v := range s.All() {
		if v.Ref() == ref {
			return v, nil
		}
	}
	return Volume{}, NotFound(ref)
}

// NotFound returns the error for an unknown volume.
func NotFound(ref string) error {
	return api.NotFoundf("volume %q not found", topology.Shorten(ref)).
		WithHint("use the form APP/VOLUME, as listed by `piccolo volume ls`")
}

// Allow returns an error unless p may change every app that uses the data. Operators may not if an app has host access.
func (s *Service) Allow(p auth.Principal, d workload.Data) error {
	for _, v := range s.All() {
		if v.Key == d.Key && !p.Sees(v.App) {
			return fmt.Errorf("%w: volume %s/%s is also used by another app", auth.ErrDenied, d.App, d.Name)
		} else if v.Key == d.Key {
			if err := s.h.Cluster.MayReach(p, v.App); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordKey returns the store's key for a Data.Key, which may contain any character.
func recordKey(key string) string {
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:16])
}

// Location returns the record for a Data.Key, if there is one.
func (s *Service) Location(key string) (Location, bool) {
	r, ok := s.locations.Get(recordKey(key))
	return r.Value, ok
}

// Locations returns all records, including those of removed apps.
func (s *Service) Locations() []Location { return s.locations.Values() }

// Nodes returns the IDs of the nodes that have current files of the data. Each replica of a service may have its own.
// If no member has any, it returns the node of the Location, or else those on which its services would create them.
func (s *Service) Nodes(d workload.Data) []string {
	piece := s.Inventory().Piece(d)
	if piece.Located {
		return []string{piece.Versions[0].Node}
	}
	nodes := inventory.Nodes(piece.Current())
	if len(nodes) == 0 {
		for _, i := range s.h.Status().Placed(d.App) {
			if slices.Contains(d.Services, i.Service) && s.remains(i.Node) {
				nodes = append(nodes, i.Node)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(nodes)))
}

// Where returns the only node that has the data. It fails if there is none or several, or if that node is lost.
func (s *Service) Where(d workload.Data) (topology.Node, error) {
	ref := strings.TrimPrefix(d.App+"/"+d.Name, "/") // a leftover has no app
	var nodes []topology.Node
	var names []string
	for _, id := range s.Nodes(d) {
		if n, err := s.h.Cluster.Node(id); err == nil {
			nodes = append(nodes, n)
			names = append(names, n.Name)
		}
	}
	switch {
	case len(nodes) == 0:
		return topology.Node{}, api.NotFoundf("no node has the current files of volume %s", ref)
	case len(nodes) > 1:
		return topology.Node{}, api.Conflictf("volume %s has separate files on several nodes: %s",
			ref, strings.Join(names, ", "))
	case nodes[0].Lost():
		lost := api.Unavailablef("volume %s is on node %s, which is lost", ref, names[0])
		return nodes[0], cmp.Or[error](s.Restarting(nodes[0].ID), lost)
	}
	return nodes[0], nil
}

// Restarting returns an op.ErrInterrupted if a node is lost but expected back, so that a restart is
// not taken for a failure.
func (s *Service) Restarting(node string) error {
	if n, _ := s.h.Cluster.Node(node); n.Lost() && master.Expected(n, s.h.Now()) {
		return api.Interruptedf("node %s was lost a moment ago, and may be restarting", n.Name).
			WithHint("try again in a minute")
	}
	return nil
}

// Set records in one write that node has the current files of the data. The nodes that had them keep unsaved copies.
func (s *Service) Set(ctx context.Context, node string, data ...workload.Data) error {
	return s.set(ctx, nil, choice{node: node}, data)
}

// choice is a change of the node that has the current files.
type choice struct {
	node string
	// copied means that node has received the files of the nodes that had them.
	copied bool
	// next, if set, is a node that is about to get a copy.
	next string
	// early becomes Location.Early.
	early bool
}

// set commits writes together with the locations.
func (s *Service) set(ctx context.Context, writes []records.Write, c choice, data []workload.Data) error {
	seen := map[string]bool{}
	list := s.Inventory()
	for _, d := range data {
		if seen[d.Key] { // shared by several apps
			continue
		}
		seen[d.Key] = true
		r, _ := s.locations.Get(recordKey(d.Key))
		l := s.locationAfter(c, r.Value, list.Piece(d))
		writes = append(writes, s.locations.Put(recordKey(d.Key), r.Revision, l))
	}
	return records.Commit(ctx, writes...)
}

// locationAfter returns the Location of a piece after a choice. before is zero if it had none.
func (s *Service) locationAfter(c choice, before Location, p inventory.Piece) Location {
	l := Location{Key: p.Key, Path: p.Path, Node: c.node, Boards: slices.Clone(before.Boards), Early: c.early}
	if c.node == before.Node {
		l.Clone = before.Clone
	}
	l.Old = append(slices.Clone(before.Old), c.next)
	l.Saved = append(slices.Clone(before.Saved), c.next)
	for _, v := range p.Versions {
		l.Old = append(l.Old, v.Node)
		l.Saved = slices.DeleteFunc(l.Saved, func(id string) bool { return id == v.Node })
		passedOver := v.Source != inventory.Old && !c.copied
		if !v.Unsaved && !passedOver {
			l.Saved = append(l.Saved, v.Node)
		}
		l.addBoard(v.Place)
	}
	if n, err := s.h.Cluster.Node(c.node); err == nil {
		l.addBoard(n.Name)
	}
	otherMembers := func(ids []string) []string {
		ids = slices.DeleteFunc(ids, func(id string) bool { return id == c.node || !s.isMember(id) })
		return slices.Compact(slices.Sorted(slices.Values(ids)))
	}
	l.Old = otherMembers(l.Old)
	l.Saved = otherMembers(l.Saved)
	return l
}

// addBoard adds a name to Boards, and drops the oldest beyond maxBoards.
func (l *Location) addBoard(name string) {
	if l.Path != "" && name != "" && !slices.Contains(l.Boards, name) {
		l.Boards = append(l.Boards, name)
		l.Boards = l.Boards[max(0, len(l.Boards)-maxBoards):]
	}
}

// MarkSaved records that the user has exported the old copy on a node.
func (s *Service) MarkSaved(ctx context.Context, d workload.Data, node string) error {
	r, _ := s.locations.Get(recordKey(d.Key)) // read first, so that any later change is a conflict
	p := s.Inventory().Piece(d)
	at := slices.IndexFunc(p.Versions, func(v inventory.Version) bool { return v.Node == node && v.Unsaved })
	live := p.Where(func(v inventory.Version) bool { return v.Source == inventory.Live })
	if at < 0 || len(live) != 1 {
		return nil
	}
	p.Versions[at].Unsaved = false
	l := s.locationAfter(choice{node: live[0].Node}, r.Value, p)
	l.Recalled = r.Value.Recalled
	return records.Commit(ctx, s.locations.Put(recordKey(d.Key), r.Revision, l))
}

// remains reports whether a node is a member that is not being removed.
func (s *Service) remains(id string) bool {
	return slices.ContainsFunc(s.h.Cluster.Nodes(), func(n topology.Node) bool {
		return n.ID == id && n.Status != topology.StatusTerminating
	})
}

// isMember reports whether the node with the given ID belongs to the cluster.
func (s *Service) isMember(id string) bool {
	return slices.ContainsFunc(s.h.Cluster.Nodes(), func(n topology.Node) bool { return n.ID == id })
}

// Forget records that a node no longer has a copy. Remove the current copy last. The Location is deleted with the
// last copy on a member, or already with the last old copy of a named volume, which the nodes' reports then locate.
func (s *Service) Forget(ctx context.Context, key, node string) error {
	if err := s.h.Deployer().ForgetPath(ctx, key, node); err != nil {
		return err
	}
	r, ok := s.locations.Get(recordKey(key))
	if !ok {
		return nil
	}
	l := r.Value

	// Without the Location, a report from before the deletion would let the service start there, on an empty volume.
	otherCopies := func() []workload.KeptVolume {
		return slices.DeleteFunc(s.h.Cluster.Volumes(), func(v workload.KeptVolume) bool {
			return v.Name != key || v.Node == l.Node
		})
	}
	await(ctx, busyTimeout, "waiting for the node to confirm the deletion", func() bool {
		return !slices.ContainsFunc(otherCopies(), func(v workload.KeptVolume) bool { return v.Node == node })
	})

	isNode := func(id string) bool { return id == node }
	l.Old = slices.DeleteFunc(slices.Clone(l.Old), isNode)
	l.Saved = slices.DeleteFunc(slices.Clone(l.Saved), isNode)
	locatedByReports := func() bool { return l.Path == "" && len(otherCopies()) == 0 }
	wasLastCopy := l.Node == node && !slices.ContainsFunc(l.Old, s.isMember)
	if wasLastCopy || len(l.Old) == 0 && locatedByReports() {
		return records.Commit(ctx, s.locations.Delete(r.Key, r.Revision))
	}
	return records.Commit(ctx, s.locations.Put(r.Key, r.Revision, l, store.ForRemoval()))
}

// ForgetRemoved deletes those Locations of the keys that name a removed node, unless an app still has the volume.
// It reports whether there were any.
func (s *Service) ForgetRemoved(ctx context.Context, keys []string) (forgotten bool, err error) {
	for _, key := range keys {
		r, located := s.locations.Get(recordKey(key))
		if !located || s.remains(r.Value.Node) {
			continue
		}
		isDefined := slices.ContainsFunc(s.All(), func(v Volume) bool { return v.Key == key })
		hasOldCopies := slices.ContainsFunc(r.Value.Old, s.remains)
		if isDefined || hasOldCopies {
			continue
		}
		if err := records.Commit(ctx, s.locations.Delete(r.Key, r.Revision)); err != nil {
			return forgotten, err
		}
		forgotten = true
	}
	return forgotten, nil
}

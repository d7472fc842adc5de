package volume

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology/lean"
)

// VolumeCopy is the files of a volume on one node. For a bind mount, Name is the host path.
type VolumeCopy struct {
	workload.KeptVolume
	// Path is the host path of a bind mount.
	Path string `json:"path,omitempty"`
	// Target is the path in the container of an anonymous volume.
	Target string `json:"target,omitempty"`
	// ReadOnly marks a read-only path of the app's project, which Name is. Only deploys change it.
	ReadOnly bool `json:"read_only,omitempty"`
	// Old means that the volume or its service has moved to another node. No service uses this copy again by itself.
	Old bool `json:"old,omitempty"`
	// Unsaved means that an old copy may have writes that exist nowhere else.
	Unsaved bool `json:"unsaved,omitempty"`
	// Written is the time of the last write, by the node's clock. It comes with Bytes.
	Written time.Time `json:"written,omitzero"`
	// Left is when an anonymous volume became an old copy.
	Left time.Time `json:"left,omitzero"`
	// Bytes is the size without holes. It is absent unless it was requested and the node measured it in time.
	Bytes *int64 `json:"bytes,omitempty"`
	// Missing means that the node was asked for Bytes, and does not have the files.
	Missing bool `json:"missing,omitempty"`
	// Replaced lists the paths of the earlier contents that imports, moves, restores and deliveries have kept.
	// It comes with Bytes.
	Replaced []string `json:"replaced,omitempty"`
	// Former is the APP/NAME that commands accept for a volume that no app defines, if it is known. It comes with Bytes.
	Former string `json:"former,omitempty"`
	// Disk is set for a protected volume. Node is then its writer.
	Disk *disk.DiskInfo `json:"disk,omitempty"`

	// key is that of workload.Data.
	key   string
	place transfer.Place
}

// Ref returns the volume's name on the command line: "APP/NAME", or Name if no app defines it.
func (c VolumeCopy) Ref() string {
	if c.App == "" {
		return c.Name
	}
	return c.App + "/" + c.Volume
}

// VolumeQuery selects the volumes to list.
type VolumeQuery struct {
	// App limits the list to one app.
	App string `query:"app" help:"show only volumes of {APP}"`
	// Sizes asks the nodes to measure the files, for up to three seconds.
	Sizes bool `query:"sizes"`
	// ReadOnly adds the read-only paths of projects.
	ReadOnly bool `query:"read_only"`
}

// List lists the volumes and writable bind mounts on each node, including old copies and those of removed apps.
var List = op.Op[VolumeQuery, []VolumeCopy]{
	ID:      "listVolumeCopies",
	Route:   "GET /api/v1/volumes/copies",
	Summary: "list the volumes and bind mounts on each node",
	Needs:   auth.AppsRead,
	On:      op.Filtered[VolumeQuery],
}

// VolumeDetail describes a volume.
type VolumeDetail struct {
	// Data is absent if no service mounts the volume.
	Data *workload.Data `json:"data,omitempty"`
	// InUse means that a service is running with the volume, or is about to.
	InUse  bool         `json:"in_use"`
	Copies []VolumeCopy `json:"copies"`
	// Disk is set for a protected volume.
	Disk *disk.DiskInfo `json:"disk,omitempty"`
	// History is set for a protected volume.
	History *history.VolumeHistory `json:"history,omitempty"`
	// UnavailableSnapshots lists the snapshots that are only on nodes that did not respond.
	UnavailableSnapshots []history.VolumeSnapshot `json:"unavailable_snapshots,omitempty"`
	// Choices lists what the services can continue with, best first, while they lack their data.
	Choices []inventory.Choice `json:"choices,omitempty"`
}

// Show describes a volume, which is named APP/NAME with an escaped slash. The nodes measure it for up to ten seconds.
var Show = op.Op[string, VolumeDetail]{
	ID:      "getVolume",
	Route:   "GET /api/v1/volumes/{volume}",
	Summary: "describe a volume",
	Needs:   auth.AppsRead,
	On:      OfVolume,
}

// listTime and showTime limit the measurements, and maxMeasuring is how many of them a request runs at a time.
const (
	listTime     = 3 * time.Second
	showTime     = 10 * time.Second
	maxMeasuring = 8
)

func (s *server) list(ctx context.Context, p auth.Principal, q VolumeQuery) ([]VolumeCopy, error) {
	list := slices.DeleteFunc(s.copies(), func(c VolumeCopy) bool {
		selected := q.App == "" || c.App == q.App || c.namedAfter(q.App) || workload.IsOwnPath(q.App, c.Path)
		return !selected || !p.Sees(c.App)
	})
	list = s.withoutOthersLeftovers(ctx, q.App, list)
	if q.Sizes {
		s.measure(ctx, list, listTime)
	}
	s.confirmProtection(p, list)
	return append(list, s.readOnlyPaths(ctx, p, q)...), nil
}

func (s *server) show(ctx context.Context, p auth.Principal, ref string) (VolumeDetail, error) {
	hidden := func(c VolumeCopy) bool { return !p.Sees(c.App) }
	d := VolumeDetail{Copies: slices.DeleteFunc(s.withLeftovers(ref), hidden)}
	if v, err := s.places.Find(ref); err == nil {
		d.Data = &v.Data
		d.InUse = len(s.Users(v.Key)) > 0
		d.Choices = s.choices(ctx, v)
	} else if len(d.Copies) == 0 {
		return d, err
	}
	s.measure(ctx, d.Copies, showTime)
	s.confirmProtection(p, d.Copies)
	for _, c := range d.Copies {
		d.Disk = cmp.Or(d.Disk, c.Disk)
	}
	if r, _, ok := s.diskOf(ref); ok && d.Disk != nil {
		d.History = new(s.history.Describe(ctx, r))
		d.UnavailableSnapshots = s.history.Unavailable(r, *d.History)
	}
	return d, nil
}

func (s *server) copiesOf(ref string) []VolumeCopy {
	return slices.DeleteFunc(s.copies(), func(c VolumeCopy) bool { return c.Ref() != ref })
}

// copies returns all copies of all volumes, without sizes.
func (s *server) copies() []VolumeCopy {
	list := []VolumeCopy{}
	volumes := s.places.All()
	type identity struct{ ref, key string }
	places := map[identity]transfer.Place{}
	listed := map[string]bool{}
	for _, v := range volumes {
		places[identity{v.Ref(), v.Key}] = v.Place
		listed[v.Key] = true
	}
	for _, kept := range s.Cluster.Volumes() {
		c := VolumeCopy{KeptVolume: kept, key: kept.Name, place: transfer.Place{Volume: kept.Name}}
		if p, mounted := places[identity{c.Ref(), c.key}]; mounted {
			c.place = p
		}
		list = append(list, c)
	}

	// Podman does not list host paths. Take them from the apps, and from the records of those that no app mounts.
	addUnmounted := func(key, path string) {
		if path != "" && !listed[key] {
			listed[key] = true
			volumes = append(volumes, place.Volume{
				Data:  workload.Data{Key: key, Path: path},
				Place: transfer.Place{Path: path},
			})
		}
	}
	for _, l := range s.places.Locations() {
		addUnmounted(l.Key, l.Path)
	}
	for _, kept := range s.Status().Paths() {
		for _, k := range kept.Paths {
			addUnmounted(k.Key(), k.Path)
		}
	}
	versions := s.places.Inventory()
	pieces := map[string]inventory.Piece{}
	for _, v := range volumes {
		p := versions.Piece(v.Data)
		pieces[v.Key] = p
		_, onDisk := s.disks.Of(v.Key)
		hasPlainCopies := p.Located || !onDisk
		if v.Path != "" && hasPlainCopies {
			list = append(list, s.bindCopies(v, p)...)
		}
	}

	for i, c := range list {
		p, mounted := pieces[c.key]
		if !mounted {
			p = versions.Piece(workload.Data{Key: c.key, Volume: c.key})
		}
		version, _ := p.On(c.Node) // zero on a node that is being removed
		list[i].Old = version.Source == inventory.Old
		list[i].Unsaved = version.Unsaved
		if s.disks.Supersedes(c.key) {
			list[i].Old = true
			list[i].UsedBy = nil
		}
	}
	list = slices.Concat(s.protectedCopies(), list, s.anonymousCopies())
	lean.SortStableFunc(list, func(a, b VolumeCopy) int { return a.Compare(b.KeptVolume) })
	return list
}

// protectedVolumes returns the named volumes that are on protected disks.
func (s *server) protectedVolumes() (list []workload.KeptVolume) {
	for _, c := range s.protectedCopies() {
		if c.Path == "" {
			list = append(list, c.KeptVolume)
		}
	}
	return list
}

// bindCopies returns the current and the old copies of a bind mount.
func (s *server) bindCopies(v place.Volume, p inventory.Piece) (list []VolumeCopy) {
	nodes := inventory.Nodes(p.Versions)
	if !p.Located && len(p.Current()) == 0 { // add the node on which a service waits for the path
		nodes = append(nodes, s.places.Nodes(v.Data)...)
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(nodes))) {
		n, err := s.Cluster.Node(id)
		if err != nil { // removed
			continue
		}
		c := VolumeCopy{Path: v.Path, key: v.Key, place: v.Place}
		c.KeptVolume = workload.KeptVolume{Name: v.Path, App: v.App, Volume: v.Name, Node: id, NodeName: n.Name}
		if n.Lost() {
			c.AsOf = new(n.LostAt())
		}
		for _, i := range s.Status().Placed(v.App) {
			if i.Node == id && slices.Contains(v.Services, i.Service) {
				c.UsedBy = append(c.UsedBy, i.ID)
			}
		}
		list = append(list, c)
	}
	return list
}

// measure adds the sizes and former names that the nodes report in time.
func (s *server) measure(ctx context.Context, list []VolumeCopy, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(maxMeasuring)
	for i, c := range list {
		if c.AsOf != nil {
			continue
		}
		g.Go(func() error {
			if c.Disk != nil {
				s.measureProtected(ctx, &list[i])
				return nil
			}
			list[i].Former = s.formerRef(ctx, c)
			u, err := transfer.On(s.Host, c.Node).StatForDisplay(ctx, c.place) // zero after an error
			list[i].Missing = err == nil && !u.Exists && !c.Old
			list[i].Replaced = u.Kept
			if u.Exists {
				list[i].Bytes = &u.Bytes
				list[i].Written = u.Written
			}
			return nil
		})
	}
	_ = g.Wait() // always nil
}

// checkPathNotShared returns an error if a service on the node mounts a host path that is, or is inside, the place's
// path. Services of the volumes in own do not count.
func (s *server) checkPathNotShared(node string, p transfer.Place, own ...place.Volume) error {
	for _, app := range s.Apps() {
		for _, i := range s.Status().Placed(app.Name) {
			usedByInstance := func(v place.Volume) bool {
				return v.App == i.App && slices.Contains(v.Services, i.Service)
			}
			if i.Node != node || slices.ContainsFunc(own, usedByInstance) {
				continue
			}
			for _, path := range hostPaths(app, i.Service) {
				if within(path, p.Path) && !s.disks.Replaces(app.Name, path) {
					return api.Conflictf("service %s/%s on node %s also mounts %s", i.App, i.Service, i.NodeName, path)
				}
			}
		}
	}
	return nil
}

// hostPaths returns the host paths that a service mounts, except those that every node has.
func hostPaths(app workload.App, service string) (paths []string) {
	for _, s := range app.Services {
		for _, m := range s.Spec.Mounts {
			path := m.Source
			if m.Type != workload.MountBind {
				path = app.Volumes[m.Source].Bound()
			}
			if s.Name == service && path != "" && !workload.OnEveryBoard(path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

func within(path, dir string) bool { return dir != "" && strings.HasPrefix(path+"/", dir+"/") }

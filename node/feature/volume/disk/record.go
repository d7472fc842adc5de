package disk

import (
	"cmp"
	"path"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Record is what the masters store about a disk. Nodes act only on the embedded state.Record.
type Record struct {
	state.Record
	Contents
}

// Contents is the part of a Record that describes the app's use of the disk.
type Contents struct {
	// Volumes is empty while the disk is being deleted.
	Volumes  []Volume `json:"volumes,omitempty"`
	Settings Settings `json:"settings"`
	// Deposed lists the IDs of former writers whose last writes the disk may lack, until the user has saved those.
	Deposed []string `json:"deposed,omitempty"`
	// Exported lists the volumes that the user has exported from those writers' snapshots, as SNAPSHOT/DIR.
	Exported []string `json:"exported,omitempty"`
}

// Settings is what an app asks of a disk, apart from max_loss. It outlasts the app.
type Settings struct {
	Copies int `json:"copies"`
	// Quota and History are in bytes. 0 selects the default.
	Quota     int64             `json:"quota,omitempty"`
	History   int64             `json:"history,omitempty"`
	MoveAfter topology.Duration `json:"move_after,omitempty"`
}

// Volume is a directory of a disk that holds one volume or writable bind mount.
type Volume struct {
	// Key, Name and Path are those of the workload.Data.
	Key  string `json:"key"`
	Name string `json:"name"`
	Path string `json:"path,omitempty"`
	// Dir is the directory's name. It is never reused.
	Dir string `json:"dir"`
	// Origin is the node on which the directory is filled, and From is the path of the plain data there, if it has any.
	// Both are cleared once the original has been set aside.
	Origin string `json:"origin,omitempty"`
	From   string `json:"from,omitempty"`
	Stage  Stage  `json:"stage,omitempty"`
	// Converted means that the volume began with the files of a plain one, rather than empty.
	Converted bool `json:"converted,omitempty"`
	// Created is transfer.Usage.Created of that plain volume, whose backups are also those of this one.
	Created int64 `json:"created,omitempty"`
}

// Stage is the progress of a volume's conversion. Its services are stopped in every stage but Settled.
type Stage string

const (
	// Stopping waits until the plain data is no longer in use, and Filling copies it to the disk.
	Stopping Stage = "stopping"
	Filling  Stage = "filling"
	// Settled means that the disk has the data.
	Settled Stage = ""
	// Leaving copies the data back to a plain volume.
	Leaving Stage = "leaving"
)

// onDisk reports whether the disk, and not the plain original, has the volume's data.
func (v Volume) onDisk() bool { return v.Stage == Settled || v.Stage == Leaving }

// Volume returns the volume that holds the data with the given key.
func (r Record) Volume(key string) (Volume, bool) {
	if i := slices.IndexFunc(r.Volumes, func(v Volume) bool { return v.Key == key }); i >= 0 {
		return r.Volumes[i], true
	}
	return Volume{}, false
}

// Keys returns the keys of the disk's data.
func (r Record) Keys() (keys []string) {
	for _, v := range r.Volumes {
		keys = append(keys, v.Key)
	}
	return keys
}

// Path returns where the writer has a volume's files.
func (r Record) Path(v Volume) string { return path.Join(server.MountDir(r.ID), v.Dir) }

// Deleted reports whether the record only waits for the nodes to delete their files.
func (r Record) Deleted() bool { return len(r.Volumes) == 0 }

// edit returns r as changed by change, with the next Version if anything differs. r must be verified.
func (r Record) edit(change func(*Record)) Record {
	next := r
	next.Volumes = slices.Clone(r.Volumes)
	next.Record = r.Edit(func(shared *state.Record) {
		next.Record = *shared
		change(&next)
		*shared = next.Record
	})
	if next.Settings != r.Settings || !slices.Equal(next.Volumes, r.Volumes) {
		next.Version = r.Version + 1
	}
	return next
}

// setVolume replaces the volume that has v's key.
func (r *Record) setVolume(v Volume) {
	if i := slices.IndexFunc(r.Volumes, func(old Volume) bool { return old.Key == v.Key }); i >= 0 {
		r.Volumes[i] = v
	}
}

// drop removes volumes. With the last one, it tells the nodes to delete the disk.
func (r *Record) drop(volumes ...Volume) {
	for _, v := range volumes {
		r.Volumes = slices.DeleteFunc(slices.Clone(r.Volumes), func(other Volume) bool { return other.Dir == v.Dir })
	}
	if r.Deleted() {
		r.Former = slices.Concat(r.Former, r.Nodes())
		r.Writer = ""
		r.Copies = nil
		r.Expires = nil
	}
}

// label names the disk in messages, by its first volume.
func (r Record) label() string {
	if r.Deleted() {
		return r.App
	}
	return r.App + "/" + r.Volumes[0].Name
}

// group is the protected data of an app that must be on one disk.
type group struct {
	app      workload.App
	data     []workload.Data
	services []string
	// disks lists the disks that already hold some of the data.
	disks []Record
	// pending lists the records of other groups that were admitted before this one, but are not stored yet.
	pending []Record
}

// groups divides an app's protected data. Data is grouped if it shares a service or an existing disk.
func groups(app workload.App, disks []Record) []group {
	var all []group
	for _, d := range app.Data() {
		if d.Protection.Copies == nil {
			continue
		}
		g := group{app: app, data: []workload.Data{d}, services: d.Services}
		hasVolume := func(r Record) bool {
			_, ok := r.Volume(d.Key)
			return ok
		}
		if i := slices.IndexFunc(disks, hasVolume); i >= 0 {
			g.disks = []Record{disks[i]}
		}
		var apart []group
		for _, other := range all {
			if other.mustShareDisk(g) {
				g = other.join(g)
			} else {
				apart = append(apart, other)
			}
		}
		all = append(apart, g)
	}
	return all
}

func (g group) hasDisk(r Record) bool {
	return slices.ContainsFunc(g.disks, func(other Record) bool { return other.ID == r.ID })
}

// mustShareDisk reports whether two groups have a service or a disk in common.
func (g group) mustShareDisk(other group) bool {
	shared := func(name string) bool { return slices.Contains(g.services, name) }
	return slices.ContainsFunc(other.services, shared) || slices.ContainsFunc(other.disks, g.hasDisk)
}

func (g group) join(other group) group {
	g.data = slices.Concat(g.data, other.data)
	g.services = slices.Compact(slices.Sorted(slices.Values(slices.Concat(g.services, other.services))))
	g.disks = slices.Concat(g.disks, slices.DeleteFunc(slices.Clone(other.disks), g.hasDisk))
	return g
}

func (g group) label() string { return g.app.Name + "/" + g.data[0].Name }

// newData returns the data that is on no disk yet.
func (g group) newData() []workload.Data {
	return slices.DeleteFunc(slices.Clone(g.data), func(d workload.Data) bool {
		return slices.ContainsFunc(g.disks, func(r Record) bool {
			_, ok := r.Volume(d.Key)
			return ok
		})
	})
}

// settings combines the wishes of the group's data, and returns them with max_loss. The largest size applies to the
// whole disk.
func (g group) settings() (Settings, topology.Duration) {
	s := Settings{}
	maxLoss := g.data[0].Protection.MaxLoss
	for _, d := range g.data {
		p := d.Protection
		s.Copies = max(s.Copies, *p.Copies)
		maxLoss = min(maxLoss, p.MaxLoss)
		s.Quota = max(s.Quota, p.Size)
		s.History = max(s.History, p.History)
	}
	for _, name := range g.services {
		s.MoveAfter = max(s.MoveAfter, g.app.Service(name).MoveAfter)
	}
	return s, maxLoss
}

const (
	// defaultSize is the smallest size that is chosen automatically. Sizes are rounded up to sizeUnit.
	defaultSize int64 = 1 << 30
	sizeUnit    int64 = 1 << 20
	// Existing data may take fillPercent of a disk, less overhead bytes. ext4 needs the rest.
	fillPercent, overhead = 85, 16 << 20
	// maxDisks limits the disks of a cluster.
	maxDisks = 32
	// retryDelay is the delay after a store error, and probeDelay the delay after a node could not do something.
	retryDelay, probeDelay = time.Second, 15 * time.Second
)

// size returns the size of a disk that is now have bytes large, or 0, and gains data of the given size. Without a
// quota, it leaves as much room again as the data takes. A disk never shrinks.
func (s Settings) size(have, data int64) int64 {
	size := cmp.Or(s.Quota, have+2*data)
	if s.Quota == 0 && have == 0 {
		size = max(size, defaultSize)
	}
	return max(have, (size+sizeUnit-1)/sizeUnit*sizeUnit)
}

// resize sets the disk's size, and with it the room for its history.
func (r *Record) resize(size int64) {
	r.Size = size
	r.History = cmp.Or(r.Settings.History, 2*size)
}

// orderByQuorumRisk orders candidates so that the first is the best writer and the next ones the best copies. Nodes
// whose loss would also stop the masters come last, because no failover could follow it. If the disk needs such a node
// anyway, that node is the writer: its loss then stops the service in either role, and the loss of a copy only stalls
// it.
func orderByQuorumRisk(candidates []string, critical func(id string) bool, copies int) []string {
	others := slices.DeleteFunc(slices.Clone(candidates), critical)
	masters := slices.DeleteFunc(slices.Clone(candidates), func(id string) bool { return !critical(id) })
	if len(others) > copies || len(masters) == 0 {
		return slices.Concat(others, masters)
	}
	return slices.Concat(masters[:1], others, masters[1:])
}

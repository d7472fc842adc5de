package history

import (
	"context"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
)

// layout is the directory of each volume on a disk, by name, in the objects from the index first up to end.
type layout struct {
	dirs       map[string]string
	first, end int
}

// layouts divides a disk's objects where its volumes change. A directory is never reused, so it finds those places by
// bisection. An object whose manifest cannot be read has the layout of its predecessor.
func layouts(ctx context.Context, st *volumebackup.Store, list []object) (out []layout, err error) {
	known := map[int]string{}
	var dirs func(i int) string
	dirs = func(i int) string {
		if _, ok := known[i]; !ok && i >= 0 && err == nil {
			var meta map[string]string
			if meta, err = st.Meta(ctx, list[i].name()); meta != nil {
				known[i] = meta[metaDirs]
			} else {
				known[i] = dirs(i - 1)
			}
		}
		return known[i]
	}

	for first := 0; first < len(list); first = out[len(out)-1].end {
		// The object at same has the layout of first, and the one at other does not. Try the last object first, because
		// most disks have only one layout.
		same := first
		other := len(list)
		for next := other - 1; same+1 < other; next = (same + other) / 2 {
			if dirs(next) == dirs(first) {
				same = next
			} else {
				other = next
			}
		}
		l := layout{first: first, end: other}
		_ = json.Unmarshal([]byte(dirs(first)), &l.dirs) // signed, so valid or absent
		out = append(out, l)
	}
	return out, err
}

// withoutLastBackups returns old without the objects that the last backup of a volume needs, if that volume has left
// the disk. No later backup has that volume, so its data would otherwise be gone.
func withoutLastBackups(ctx context.Context, st *volumebackup.Store, list, old []object) ([]object, error) {
	if len(old) == 0 {
		return nil, nil
	}
	all, err := layouts(ctx, st, list)
	if err != nil {
		return nil, err
	}
	needed := map[object]bool{}
	for i, l := range all[:len(all)-1] {
		stay := slices.Collect(maps.Values(all[i+1].dirs))
		for _, dir := range l.dirs {
			if !slices.Contains(stay, dir) {
				for _, o := range lineage(list[:l.end]) {
					needed[o] = true
				}
			}
		}
	}
	return slices.DeleteFunc(old, func(o object) bool { return needed[o] }), nil
}

func (s diskBackups) Spans(ctx context.Context, st *volumebackup.Store, d workload.Data) ([]volumebackup.Span, error) {
	r, _ := s.disks.Of(d.Key) // zero for a plain volume
	v, _ := r.Volume(d.Key)
	v.Name = d.Name
	return spansOf(ctx, st, d.App, r.ID, v)
}

func (s diskBackups) Created(d workload.Data) int64 {
	r, _ := s.disks.Of(d.Key)
	v, _ := r.Volume(d.Key)
	return v.Created
}

// spansOf returns the backups of an app's disks that have a volume with the name of v, which is now on the disk own.
func spansOf(ctx context.Context, st *volumebackup.Store, app, own string, v disk.Volume) (spans []volumebackup.Span, _ error) {
	l, err := st.List(ctx, appDir(app))
	if err != nil {
		return nil, err
	}
	disks := map[string][]object{}
	for _, o := range parseObjects(l.Complete) {
		disks[o.disk()] = append(disks[o.disk()], o)
	}
	for _, id := range slices.Sorted(maps.Keys(disks)) {
		list, _ := splitMerged(disks[id])
		all, err := layouts(ctx, st, list)
		if err != nil {
			return nil, err
		}
		for i := 0; i < len(all); i++ {
			first := all[i].first
			dir := all[i].dirs[v.Name]
			if id == own && len(all) == 1 && all[0].dirs == nil { // a restore reports the damage
				dir = v.Dir
			}
			// The span continues across the layouts in which only other volumes have changed.
			for i+1 < len(all) && all[i+1].dirs[v.Name] == dir {
				i++
			}
			if dir == "" {
				continue
			}

			o := list[first]
			last := list[all[i].end-1]
			continuesPrevious := first > 0 && (o.follows(list[first-1]) || o.number == list[first-1].number+1)
			sp := volumebackup.Span{
				Dir:        path.Join(appDir(app), id),
				Disk:       id,
				Archives:   archivesOf(list[first:all[i].end]),
				Objects:    newestFirst(disks[id]),
				SharedWith: otherVolumes(all, v.Name),
				Start:      timeOf(o.written),
				End:        time.Unix(last.uploaded, 0).UTC(),
				Present:    id == own && dir == v.Dir,
				Young:      o.number == 1 || continuesPrevious,
			}
			if sp.Present && v.Converted && v.Created == 0 { // format 3 did not record which volume it continues
				sp.Young = false
			}
			spans = append(spans, sp)
		}
	}
	return spans, nil
}

// otherVolumes returns the sorted names of all volumes in the layouts, except one.
func otherVolumes(all []layout, except string) []string {
	dirs := map[string]string{}
	for _, l := range all {
		maps.Copy(dirs, l.dirs)
	}
	delete(dirs, except)
	return slices.Sorted(maps.Keys(dirs))
}

// archivesOf lists each base, and the last object that follows it with the size of all its frames.
func archivesOf(objects []object) (list []volumebackup.Archive) {
	for i, o := range objects {
		a := volumebackup.Archive{Name: o.name(), Number: o.number, Time: o.time(), Bytes: o.bytes}
		if i > 0 && !o.base && !objects[i-1].base {
			a.Bytes += list[len(list)-1].Bytes
			list = list[:len(list)-1]
		}
		list = append(list, a)
	}
	return list
}

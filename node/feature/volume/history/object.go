package history

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/topology/lean"
)

// The keys of an object's Manifest.Meta: the size of the image, and the directory of each volume as JSON.
const (
	metaSize = "size"
	metaDirs = "dirs"
)

// object is a file on a target. It has either a base and its frames up to a position, or only the frames that follow
// an earlier object. All of this is in its name, which is signed.
type object struct {
	dir    string
	number int
	// uploaded is from the leader's clock, in Unix seconds. written is the time of the last frame, in milliseconds.
	uploaded, written int64
	chain             string
	base              bool
	from, to          chain.Position
	bytes             int64
}

func (o object) name() string {
	kind := "log"
	if o.base {
		kind = "base"
	}
	return fmt.Sprintf("%s/%08d-%d-%d-%s-%d-%d.%s.age",
		o.dir, o.number, o.uploaded, o.written, o.chain, o.from, o.to, kind)
}

// disk returns the ID in the path disks/APP/ID.
func (o object) disk() string { return strings.Split(o.dir+"/", "/")[2] }

// time returns the first whole second that selects all of the object.
func (o object) time() time.Time { return timeOf(o.written).Add(time.Second).Truncate(time.Second) }

var objectName = lean.Regexp(`^(\d{8})-(\d{1,18})-(\d{1,18})-(\w+)-(\d{1,18})-(\d{1,18})\.(base|log)\.age$`)

// parseObjects returns the objects among files, in the same order.
func parseObjects(files []target.Object) (list []object) {
	for _, f := range files {
		if m := objectName.FindStringSubmatch(path.Base(f.Name)); m != nil {
			n := func(i int) int64 { n, _ := strconv.ParseInt(m[i], 10, 64); return n } // at most 18 digits
			list = append(list, object{
				dir:      path.Dir(f.Name),
				number:   int(n(1)),
				uploaded: n(2),
				written:  n(3),
				chain:    m[4],
				from:     chain.Position(n(5)),
				to:       chain.Position(n(6)),
				base:     m[7] == "base",
				bytes:    f.Size,
			})
		}
	}
	return list
}

// follows reports whether o has the frames that come directly after those of previous.
func (o object) follows(previous object) bool {
	return !o.base && o.chain == previous.chain && o.from == previous.to
}

// lineage returns the last of a disk's objects and those that it needs, base first, or nil if one is missing.
func lineage(list []object) (needed []object) {
	for _, o := range slices.Backward(list) {
		if len(needed) > 0 && !needed[len(needed)-1].follows(o) {
			continue
		}
		needed = append(needed, o)
		if o.base {
			slices.Reverse(needed)
			return needed
		}
	}
	return nil
}

// splitMerged separates the objects that a merge has made redundant, because a larger object has their frames too. That
// object has the number of the last one that it covers.
func splitMerged(list []object) (kept, merged []object) {
	covers := func(a, b object) bool {
		if a.base || b.base || a.chain != b.chain {
			return false
		}
		return a.from <= b.from && b.to <= a.to
	}
	for _, o := range list {
		// Two objects with the same number may be listed in either order.
		if n := len(kept); n > 0 && kept[n-1].number == o.number && covers(kept[n-1], o) {
			merged = append(merged, o)
			continue
		}

		// o replaces the objects at the end of kept that it covers.
		first := len(kept)
		for first > 0 && covers(o, kept[first-1]) {
			first--
		}
		merged = append(merged, kept[first:]...)
		kept = append(kept[:first], o)
	}
	return kept, merged
}

// splitExpired separates each base, with its frames, whose successor is older than its retention. The rest can restore
// that whole period. The successor dates the end of that period, so it stays for as long, even if its own retention is
// shorter. The last base from before each of the losses never expires.
func splitExpired(
	list []object, now time.Time, keep func(number int) time.Duration, losses ...int64,
) (kept, old []object) {
	needed := lineage(list)
	first := 0    // the start of the group, a base with its frames, that is judged next
	previous := 0 // the start of the group before that, if there is one
	for i, successor := range list {
		if i == 0 || !successor.base {
			continue
		}
		last := list[i-1]
		if needed == nil || last.number >= needed[0].number {
			continue // only a complete, newer backup can replace the group
		}
		precedesLoss := slices.ContainsFunc(losses, func(loss int64) bool {
			return lastIntact(list, loss) == list[first].number
		})
		replacedAt := time.Unix(max(successor.uploaded, last.uploaded), 0)
		if !precedesLoss && now.Sub(replacedAt) > keep(list[previous].number) {
			old = append(old, list[first:i]...)
		} else {
			kept = append(kept, list[first:i]...)
		}
		previous = first
		first = i
	}
	return append(kept, list[first:]...), old
}

// newestFirst returns the names of objects in the order of deletion, which leaves none without those that it needs.
func newestFirst(list []object) (names []string) {
	for _, o := range slices.Backward(list) {
		names = append(names, o.name())
	}
	return names
}

// Merging uploads frames again. That pays for objects below smallObject bytes, and for any once a disk has more than
// manyObjects. maxMerged limits the size of the result.
const (
	smallObject = 1 << 20
	manyObjects = 10_000
	maxMerged   = 1 << 30
)

// mergeable returns the runs of objects that should become one: those of each past day, and of each past hour of the
// last day.
func mergeable(list []object) (runs [][]object) {
	const (
		hour = 3600_000
		day  = 24 * 3600_000
	)
	together := func(a, b object) bool {
		if a.base || !b.follows(a) {
			return false
		}
		sameHour := a.written/hour == b.written/hour
		sameDay := a.written/day == b.written/day
		pastDay := a.written/day != list[len(list)-1].written/day
		return sameHour || (sameDay && pastDay)
	}
	first := 0
	bytes := int64(0)
	for i := 1; i < len(list); i++ { // the last run may still grow
		bytes += list[i-1].bytes
		if together(list[i-1], list[i]) && bytes+list[i].bytes <= maxMerged {
			continue
		}
		n := i - first
		worthMerging := bytes < int64(n)*smallObject || len(list) > manyObjects
		if n > 1 && worthMerging {
			runs = append(runs, list[first:i])
		}
		first = i
		bytes = 0
	}
	return runs
}

func appDir(app string) string { return path.Join("disks", app) }

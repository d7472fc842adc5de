package volumebackup

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// Span is consecutive backups of one volume. A name has several spans if its volume was created again, or gained or
// lost copies.
type Span struct {
	// Dir is the directory on the target. Disk is the ID of the disk, for the backups of a protected volume.
	Dir, Disk string
	// Archives is not empty. A disk can also be restored to the times between them.
	Archives []Archive
	// Start is the time of the first state, and End that of the last upload.
	Start, End time.Time
	// Young means that the span's first backup has not expired.
	Young bool
	// Present means that the volume that now has the name is the same one.
	Present bool
	// Objects lists the files to delete with the span, in order. For a disk, they include those of its other volumes.
	Objects []string
	// SharedWith lists those other volumes.
	SharedWith []string

	// created is the volume's identity, or 0 if the manifests have none. since is the number of the first archive.
	created int64
	since   int
	// oldKeys is the directory of the cluster on the target, if the span is from before the cluster got new keys.
	oldKeys string
}

func (sp Span) last() Archive { return sp.Archives[len(sp.Archives)-1] }

// belongsTo reports whether the span is of the volume with the given identity. Without an identity of its own, it
// belongs to a volume that already had the name at its last upload.
func (sp Span) belongsTo(created int64) bool {
	if created == 0 {
		return false
	}
	if sp.created != 0 {
		return sp.created == created
	}
	return time.Unix(0, created).Before(sp.End.Add(time.Second))
}

// splitIntoSpans divides the archives of a plain volume into spans. It reads one manifest per span, and all that have
// no identity.
func (s *Store) splitIntoSpans(ctx context.Context, dir string, list []Archive) (spans []Span, _ error) {
	// cutOff turns the archives from first on into a span, and removes them from list.
	cutOff := func(sp Span, first int) {
		sp.Dir = dir
		sp.Archives = list[first:]
		list = list[:first]
		sp.Start = sp.Archives[0].Time
		sp.End = sp.last().Time
		sp.Young = sp.Archives[0].Number == sp.since
		for _, a := range sp.Archives {
			sp.Objects = append(sp.Objects, a.Name)
		}
		spans = slices.Insert(spans, 0, sp)
	}

	// Go from the newest archive to the oldest. A manifest names the first archive of its span, and the archives
	// without an identity form spans of their own.
	for i := len(list) - 1; i >= 0; i-- {
		meta, err := s.Meta(ctx, list[i].Name)
		if err != nil {
			return nil, err
		}
		list[i].describe(meta)
		var sp Span
		if sp.since, _ = strconv.Atoi(meta[metaSince]); sp.since == 0 { // signed, so valid or absent
			continue
		}
		sp.created, _ = strconv.ParseInt(meta[metaCreated], 10, 64)
		if i+1 < len(list) {
			cutOff(Span{}, i+1)
		}
		for i > 0 && list[i-1].Number >= sp.since {
			i--
		}
		cutOff(sp, i)
	}
	if len(list) > 0 {
		cutOff(Span{}, 0)
	}
	return spans, nil
}

// addIdentity adds a volume's identity to the metadata of its next archive, which has the number next. A node that does
// not know the identity continues the last span.
func addIdentity(meta map[string]string, spans []Span, created int64, next int) {
	if n := len(spans); n > 0 && (created == 0 || spans[n-1].belongsTo(created)) {
		last := spans[n-1]
		created = cmp.Or(created, last.created)
		next = cmp.Or(last.since, last.Archives[0].Number)
	}
	meta[metaCreated] = strconv.FormatInt(created, 10)
	meta[metaSince] = strconv.Itoa(next)
}

// expiredOf is like Series.expired, but keeps the last archive of each volume that has had the name.
func (s *Store) expiredOf(
	ctx context.Context,
	r *Series,
	list []Archive,
	now time.Time,
	every time.Duration,
) ([]string, error) {
	old := r.expired(list, now, every)
	if len(old) == 0 || r.Dir == clusterDir {
		return old, nil
	}
	spans, err := s.splitIntoSpans(ctx, r.Dir, list)
	if err != nil {
		return nil, err
	}
	for i, sp := range spans {
		sameVolume := func(later Span) bool { return later.belongsTo(sp.created) && later.created != 0 }
		if !slices.ContainsFunc(spans[i+1:], sameVolume) {
			old = slices.DeleteFunc(old, func(name string) bool { return name == sp.last().Name })
		}
	}
	return old, nil
}

// spans returns the plain and the protected backups of the volumes that have had the name of d, oldest first.
func (s *Service) spans(ctx context.Context, st *Store, d workload.Data) ([]Span, error) {
	dir := Dir(d.App, d.Name)
	list, err := st.archives(ctx, dir)
	if err != nil {
		return nil, err
	}
	plain, err := st.splitIntoSpans(ctx, dir, list)
	if err != nil {
		return nil, err
	}
	disks, err := s.Disks.Spans(ctx, st, d)
	lean.SortStableFunc(disks, func(a, b Span) int { return a.End.Compare(b.End) })
	var spans, own []Span
	for _, sp := range disks {
		if sp.Present { // it is the newest, whatever the clock said
			own = append(own, sp)
			continue
		}
		for len(plain) > 0 && plain[0].End.Before(sp.End) {
			spans = append(spans, plain[0])
			plain = plain[1:]
		}
		spans = append(spans, sp)
	}
	return slices.Concat(spans, plain, own), err
}

// catalog is the spans of a name, oldest first.
type catalog struct {
	spans []Span
	// created is the identity of the present volume, or 0.
	created int64
	// incomplete is the reason why spans lacks backups from before the cluster got new keys.
	incomplete error
}

// catalog finds the backups of d in st and, unless that is itself from earlier keys, in the directories of those.
func (s *Service) catalog(ctx context.Context, st *Store, d workload.Data) (c catalog, _ error) {
	former, err := s.formerStores(ctx, st)
	if err != nil {
		return c, err
	}
	for _, old := range former {
		spans, err := s.spans(ctx, old, d)
		for _, sp := range spans {
			sp.oldKeys = old.root
			c.spans = append(c.spans, sp)
		}
		c.incomplete = cmp.Or(c.incomplete, err)
	}
	lean.SortStableFunc(c.spans, func(a, b Span) int { return a.End.Compare(b.End) })
	spans, err := s.spans(ctx, st, d)
	if err != nil {
		return c, err
	}
	c.spans = append(c.spans, spans...)
	if d.Protection.Copies != nil {
		c.created = s.Disks.Created(d)
	} else if c.created = s.identityOf(ctx, d); c.created == 0 && len(spans) > 0 { // its data is missing
		newest := &c.spans[len(c.spans)-1]
		newest.Present = true
		c.created = cmp.Or(newest.created, newest.End.UnixNano())
	}
	for i, sp := range c.spans {
		c.spans[i].Present = sp.Present || sp.belongsTo(c.created)
	}
	return c, nil
}

// identityOf returns the identity of a plain volume, or 0 if no node reports it.
func (s *Service) identityOf(ctx context.Context, d workload.Data) int64 {
	v, err := s.places.Find(d.App + "/" + d.Name)
	if err != nil {
		return 0
	}
	n, err := s.places.Where(d)
	if err != nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, retryDelay) // its mount may hang
	defer cancel()
	created, _ := transfer.On(s.h, n.ID).Created(ctx, v.Place)
	return created
}

// recreatedSince reports whether d is known to be another volume than that of the archive with this metadata.
func (s *Service) recreatedSince(ctx context.Context, d workload.Data, meta map[string]string) bool {
	archived, _ := strconv.ParseInt(meta[metaCreated], 10, 64)
	if archived == 0 {
		return false
	}
	present := s.identityOf(ctx, d)
	return present != 0 && present != archived
}

// archives returns the archives of all spans.
func (c catalog) archives() []Archive {
	list := []Archive{}
	for _, sp := range c.spans {
		for _, a := range sp.Archives {
			a.Deleted = !sp.Present
			a.OldKeys = sp.oldKeys
			list = append(list, a)
		}
	}
	if slices.ContainsFunc(c.spans, func(sp Span) bool { return sp.Disk != "" }) { // a plain span may surround a disk's
		lean.SortStableFunc(list, func(a, b Archive) int { return a.Time.Compare(b.Time) })
	}
	return list
}

// choose returns the span and the archive with the newest state that w selects. Of a disk, it returns the last archive.
func (c catalog) choose(w Wanted, what string) (Span, Archive, error) {
	var found Span
	var archive Archive
	var bestTime time.Time
	var all []Archive
	for _, sp := range c.spans {
		if w.Deleted && sp.Present {
			continue
		}
		all = append(all, sp.Archives...)
		a, err := chooseArchive(sp.Archives, w.At, what)
		stateTime := a.Time
		if sp.Disk != "" && !sp.Start.After(w.At) { // a disk also has the states between its archives
			a = sp.last()
			stateTime = a.Time
			if stateTime.After(w.At) {
				stateTime = w.At
			}
		} else if err != nil {
			continue
		}
		newest := w.At.IsZero() || !stateTime.Before(bestTime)
		// Anyone with the old keys can forge a backup, so it never hides one that has the present keys.
		moreTrusted := found.oldKeys != "" && sp.oldKeys == ""
		if newest || moreTrusted {
			found = sp
			archive = a
			bestTime = stateTime
		}
	}

	switch {
	case found.oldKeys != "":
		return found, archive, api.NotFoundf("the target has such a backup of %s "+
			"only from before the cluster got new keys, in %s", what, found.oldKeys).
			WithHint("use the recovery key of that time, and --trust-old-keys")
	case archive.Name != "":
		return found, archive, nil
	case w.Deleted && len(all) == 0:
		return found, archive, api.NotFoundf("the target has no backup of a deleted volume %s", what).
			WithHint("omit --deleted")
	}
	_, err := chooseArchive(all, w.At, what)
	return found, archive, err
}

// checkNotRecreated returns an error if the newest backups are the first ones of a volume that was created again. They
// are then likely to be empty.
func (c catalog) checkNotRecreated(what string) error {
	newest := c.spans[len(c.spans)-1]
	for i, sp := range slices.Backward(c.spans) {
		sameVolume := sp.Present
		if !newest.Present {
			sameVolume = sp.belongsTo(newest.created)
		}
		if i == len(c.spans)-1 || sameVolume {
			if !sp.Young {
				return nil
			}
			continue
		}
		flags := "--deleted"
		if sp.oldKeys != "" {
			flags = "the earlier recovery key and --trust-old-keys --at " + formatTime(sp.last().Time)
		} else if !newest.Present {
			flags = "--at " + formatTime(sp.last().Time)
		}
		return api.Conflictf("the volume was created again, "+
			"and the target also has the deleted one, up to %s", formatTime(sp.last().Time)).
			WithHint("restore %s with %s for that one, or with --at %s for the new one",
				what, flags, formatTime(newest.last().Time))
	}
	return nil
}

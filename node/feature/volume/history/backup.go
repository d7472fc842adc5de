package history

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/backup"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// uploadEvery is the interval between uploads of new frames, and between attempts. listEvery is how often the
	// target's contents are checked and expired.
	uploadEvery, listEvery = time.Minute, time.Hour
	// baseDelay is the interval between checks for the first base.
	baseDelay = 10 * time.Second
)

// errNoBase means that a backup must wait for the first base. If that lasts, the backup becomes stale.
var errNoBase = errors.New("its history has no base yet")

type uploadKey struct{ disk, target string }

// job is the backup of a disk to one target. If its volumes disagree, the more demanding policy applies.
type job struct {
	uploadKey
	record      disk.Record
	data        []workload.Data
	every, keep time.Duration
}

// upload is what the leader remembers about a job. Its times are on the monotonic clock.
type upload struct {
	term              store.Term
	attempted, listed time.Time
	// last is the newest object on the target. Its chain is empty if no frames can follow it.
	last object
	// recipient is the public key that last is encrypted to.
	recipient string
}

func (s *Service) jobs() (jobs []job) {
	for _, v := range s.places.All() {
		policy := v.Protection.Backup
		r, ok := s.disks.Of(v.Key)
		if !ok || policy.To == "" || v.Protection.Copies == nil {
			continue
		}
		j := job{uploadKey{r.ID, policy.To}, r, []workload.Data{v.Data}, time.Duration(policy.Every),
			cmp.Or(time.Duration(policy.Keep), backup.DefaultKeep)}
		if i := slices.IndexFunc(jobs, func(o job) bool { return o.uploadKey == j.uploadKey }); i >= 0 {
			jobs[i].data, jobs[i].every, jobs[i].keep = append(jobs[i].data, v.Data), min(jobs[i].every, j.every), max(jobs[i].keep, j.keep)
		} else {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// takeTurn waits for other uploads to finish. The caller has the turn unless ctx has ended.
func (s *Service) takeTurn(ctx context.Context) (done func()) {
	select {
	case s.turn <- struct{}{}:
		return func() { <-s.turn }
	case <-ctx.Done():
		return func() {}
	}
}

// backUpAll runs the jobs that are due.
func (s *Service) backUpAll(ctx context.Context, term store.Term) (again time.Duration) {
	defer s.takeTurn(ctx)()
	if ctx.Err() != nil {
		return 0
	}
	jobs := s.jobs()
	maps.DeleteFunc(s.uploads, func(key uploadKey, u *upload) bool {
		return u.term != term || !slices.ContainsFunc(jobs, func(j job) bool { return j.uploadKey == key })
	})
	for _, j := range jobs {
		u := s.uploads[j.uploadKey]
		if u == nil {
			u = &upload{term: term}
			s.uploads[j.uploadKey] = u
		}
		if time.Since(u.attempted) >= uploadEvery {
			if u.attempted = time.Now(); errors.Is(s.run(ctx, j, u, false), errNoBase) {
				u.attempted = u.attempted.Add(baseDelay - uploadEvery)
			}
		}
		again = loop.Earlier(again, max(uploadEvery-time.Since(u.attempted), time.Millisecond))
	}
	return again
}

// backUpNow syncs the disk of d and uploads its present state.
func (s *Service) backUpNow(ctx context.Context, d workload.Data) error {
	defer s.takeTurn(ctx)()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	for _, j := range s.jobs() {
		if slices.ContainsFunc(j.data, func(o workload.Data) bool { return o.Key == d.Key }) {
			delete(s.uploads, j.uploadKey)
			return s.run(ctx, j, &upload{}, true)
		}
	}
	return errNoBase
}

// run attempts a job, and records the outcome for the status and the alerts.
func (s *Service) run(ctx context.Context, j job, u *upload, force bool) error {
	if age := s.h.Now().Sub(time.Unix(u.last.uploaded, 0)); !force && time.Since(u.listed) < listEvery && u.fresh(age, j.every) {
		return nil
	}
	err := s.attempt(ctx, j, u, force)
	if errors.Is(err, errNoBase) || ctx.Err() != nil {
		return err
	}
	if err != nil {
		u.listed = time.Time{}
	}
	for _, d := range j.data {
		s.backups.Record(d, err)
	}
	return err
}

// fresh reports whether a complete backup of that age satisfies the policy.
func (u *upload) fresh(age, every time.Duration) bool {
	return u.last.chain != "" && age >= 0 && age < every
}

func (s *Service) attempt(ctx context.Context, j job, u *upload, force bool) error {
	p, err := s.logOf(ctx, j.record, force)
	if err != nil {
		return err
	}
	c, ok := p.Growing()
	if !ok {
		return errNoBase
	}
	unchanged := func() bool { return u.last.chain == c.ID && u.last.to == c.End.Position }
	if time.Since(u.listed) < listEvery && unchanged() {
		return nil
	}
	st, err := s.backups.Open(ctx, j.target)
	if err != nil {
		return err
	}
	defer st.Close()
	var old []object
	if time.Since(u.listed) >= listEvery {
		if old, err = u.inspect(ctx, st, j, s.h.Now()); err != nil {
			return err
		}
	}
	if u.recipient != st.Recipient() {
		u.last.chain = "" // one key must open a base and all its frames
	}
	if !unchanged() && (force || !u.fresh(s.h.Now().Sub(time.Unix(u.last.uploaded, 0)), j.every)) {
		err = s.send(ctx, st, j, u, p)
	}
	for i := len(old) - 1; i >= 0; i-- { // also after a failure, because the target may be full
		if failed := st.Delete(ctx, old[i].name()); failed != nil {
			return cmp.Or(err, backup.Explain(failed, "the backup is stored, but older ones cannot be removed"))
		}
	}
	return err
}

// logOf returns the history of a node that receives the disk's writes. With sync, it has all of them.
func (s *Service) logOf(ctx context.Context, r disk.Record, sync bool) (part, error) {
	unsettled := func(v disk.Volume) bool { return v.Stage == disk.Filling }
	if r.Phase == state.Creating || slices.ContainsFunc(r.Volumes, unsettled) {
		return part{}, errNoBase
	}
	if sync {
		parts, err := s.capture(ctx, r, "")
		if err != nil {
			return part{}, err
		}
		return parts[0], nil
	}
	nodes, err := s.loggers(r)
	if err != nil && slices.ContainsFunc(s.disks.Info(r).Copies, disk.DiskCopy.CatchingUp) {
		return part{}, errNoBase // after a restore or a move, which is no failure
	}
	if err != nil {
		return part{}, err
	}
	p := s.askAll(ctx, nodes[:1], r.ID, mirror.Query{Do: mirror.DoList}, listTimeout)[0]
	return p, p.err
}

// inspect learns from the target where to continue, and returns the expired objects.
func (u *upload) inspect(ctx context.Context, st *backup.Store, j job, now time.Time) ([]object, error) {
	dir := path.Join(appDir(j.record.App), j.disk)
	files, err := st.List(ctx, dir)
	if err != nil {
		return nil, err
	}
	list := parse(files)
	u.listed, u.last, u.recipient = time.Now(), object{dir: dir}, ""
	if len(list) == 0 {
		return nil, nil
	}
	u.last = list[len(list)-1]
	if needed := lineage(list); needed != nil {
		if m, err := st.Manifest(ctx, needed[0].name()); err == nil && m.Bytes == needed[0].bytes {
			u.recipient = m.Recipient
			return expired(list, now, j.keep), nil
		}
	}
	return nil, nil // the older backups stay until a new base has replaced the damaged one
}

// send uploads what the target lacks of the node's growing chain.
func (s *Service) send(ctx context.Context, st *backup.Store, j job, u *upload, p part) error {
	c, _ := p.Growing()
	start := c.End
	if i := slices.IndexFunc(p.Chains, func(o chain.Chain) bool { return o.ID == u.last.chain }); i >= 0 && j.every == 0 {
		previous := p.Chains[i]
		if u.last.to < previous.End.Position {
			if err := s.put(ctx, st, j, u, p.node, previous, previous.End, false); err != nil {
				return err
			}
		}
		if previous.ID == c.ID {
			return nil
		} else if previous.End == c.Start { // no second is lost between the two
			start = c.Start
		}
	}
	err := s.put(ctx, st, j, u, p.node, c, start, true)
	if err == nil && start != c.End {
		err = s.put(ctx, st, j, u, p.node, c, c.End, false)
	}
	return err
}

// put uploads a chain up to a point, from its base or from the last object, and reads it back.
func (s *Service) put(ctx context.Context, st *backup.Store, j job, u *upload, node string, c chain.Chain, to chain.Point, base bool) error {
	o := object{
		dir: u.last.dir, number: u.last.number + 1, uploaded: s.h.Now().Unix(), written: cmp.Or(to.Time, c.Start.Time),
		chain: c.ID, base: base, from: u.last.to, to: to.Position,
	}
	q := mirror.Query{Do: mirror.DoRead, Chain: c, From: o.from, To: o.to}
	if base {
		q.Do, o.from = mirror.DoReadAll, c.From
	}
	dirs, _ := json.Marshal(dirsOf(j.record)) // strings always marshal
	meta := map[string]string{metaSize: strconv.FormatInt(max(j.record.Size, c.Size), 10), metaDirs: string(dirs)}
	m, err := st.Put(ctx, o.name(), meta, func(w io.Writer) error {
		_, err := s.ask(ctx, node, j.disk, q, op.Counting(ctx, "backing up "+j.record.App+" to "+j.target, 0, w))
		return err
	})
	if err != nil {
		return err
	}
	if err := st.Verify(ctx, o.name()); err != nil {
		_ = st.Delete(ctx, o.name()) // err is the cause
		return backup.Explain(err, "the target did not return what it had accepted")
	}
	u.last, u.recipient = o, m.Recipient
	return nil
}

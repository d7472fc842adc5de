package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

var (
	// ErrStopped means that Run has ended. The request must not be answered: the next process repeats it.
	ErrStopped = errors.New("the disk is stopping")
	// ErrNotWriter means that this node is not the writer, or not the one to which the request was sent.
	ErrNotWriter = errors.New("this node is not the disk's writer")

	errNoImage = errors.New("this node has no complete image of the disk")
)

// Options configures a Disk.
type Options struct {
	// Dir holds the image, the log and the state. Node is the ID of this node.
	Dir, Node string
	// Memory is a memfd for this disk alone. It is empty at first, and must outlive the process but not the boot.
	Memory *os.File
	// Dial connects to [Disk.Accept] of the same disk on another node.
	Dial func(ctx context.Context, node string) (net.Conn, error)
	// Changed is called by Run when Status or Ready may have changed.
	Changed func()
	// Detach is called by Run while the disk is Broken. It must cut off the mount, which relies on writes that the next
	// run lacks.
	Detach func()
	Logger *slog.Logger

	// Tests scale all timeouts with second and all schedules with minute, shrink the journal and the bursts, hold the
	// backlog back, and inject faults with wrap.
	second, minute time.Duration
	journalSize    int64
	burstSize      int
	backlogDelay   time.Duration
	wrap           func(*os.File) storage
}

// Disk is one mirrored disk on this node.
type Disk struct {
	Options
	log               *chain.Log
	changed, scrubNow chan struct{}
	// journaled means that the previous process, or the writer that resume has replaced, left a journal.
	journaled bool

	// The locks are taken in the order of their declaration.
	applying sync.Mutex
	retry    *time.Timer
	// left is the state in which the last writer on this node left the image, if that is known.
	left chain.Stamp
	// queries counts the queries that wait for the log.
	queries int

	storing sync.Mutex
	file    *stateFile

	// mu also guards the shared fields of the writer, its links and the replica. It is never held during I/O.
	mu      sync.Mutex
	news    *sync.Cond
	stored  stored
	writer  *writer
	replica *replica
	problem error
	// unable means that the node could not become the writer.
	unable, stopped bool
	// confirmed means that this process has caught up with a writer.
	confirmed bool
	// markedAt is when this process last acknowledged a mark, in Unix milliseconds.
	markedAt int64
}

// Open opens or creates the disk in o.Dir and resumes its stored role. The caller must call Run.
func Open(o Options) (*Disk, error) {
	o.second = cmp.Or(o.second, time.Second)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.minute = cmp.Or(o.minute, time.Minute)
	o.journalSize = cmp.Or(o.journalSize, defaultJournalSize)
	o.burstSize = cmp.Or(o.burstSize, defaultBurstSize)
	o.backlogDelay = cmp.Or(o.backlogDelay, backlogSeconds*o.second)
	d := &Disk{Options: o, changed: make(chan struct{}, 1), scrubNow: make(chan struct{}, 1)}
	d.news = sync.NewCond(&d.mu)
	var err error
	if d.file, d.stored, err = openState(o); err != nil {
		return nil, fmt.Errorf("cannot open the disk in %s: %w", o.Dir, err)
	}
	if d.stored.Node != o.Node { // a node that has joined again keeps the data, but the record gives its new ID no role
		d.stored.Holds = 0
	}
	d.stored.Node = o.Node
	d.journaled = d.stored.Journal != 0
	if d.log, err = chain.Open(filepath.Join(o.Dir, "log"), d.stored.Record.History); err != nil {
		return nil, errors.Join(err, d.file.raw.Close())
	}
	if err = d.adoptBacklog(); err == nil {
		err = d.recoverLog()
	}
	if err != nil {
		return nil, errors.Join(err, d.log.Close(), d.file.raw.Close())
	}
	_ = d.Apply(state.Record{}) // Status reports the problem
	return d, nil
}

// Run serves the disk until ctx ends. It then stores what the next process needs to continue, and closes the disk.
func (d *Disk) Run(ctx context.Context) error {
	d.watch(ctx)
	d.applying.Lock()
	defer d.applying.Unlock()
	d.set(func() { d.stopped = true })
	holds := d.resign(ErrStopped)
	return errors.Join(d.update(func(s *stored) { s.Holds = holds }), d.log.Close(), d.file.raw.Close())
}

// watch announces changes and attends to a broken writer, until ctx ends.
func (d *Disk) watch(ctx context.Context) {
	var spaceCheck <-chan time.Time
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-d.changed:
			if d.Changed != nil {
				d.Changed()
			}
		case <-spaceCheck:
			spaceCheck = nil
			d.resume()
		}
		if d.Broken() {
			d.detach()
		}
		if spaceCheck == nil {
			spaceCheck = d.nextSpaceCheck()
		}
	}
}

func (d *Disk) detach() {
	if d.Detach != nil {
		d.Detach()
	}
}

// Broken reports whether this node's writer fails all requests for the rest of its run.
func (d *Disk) Broken() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writer != nil && d.writer.broken != nil
}

// set changes fields that mu guards, and announces the change.
func (d *Disk) set(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
	d.news.Broadcast()
	kick(d.changed)
}

// kick wakes the receiver of c without blocking.
func kick(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// sleep waits for the duration, and reports whether ctx is still live.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

// Apply stores a record, unless it is outdated, and takes the role that the stored record gives this node. After a
// failure, Status reports the problem and the disk tries again by itself.
func (d *Disk) Apply(r state.Record) error {
	d.applying.Lock()
	defer d.applying.Unlock()
	if d.stopped {
		return ErrStopped
	}
	id := d.Record().ID
	otherDisk := id != "" && r.ID != "" && r.ID != id
	if r.Size > maxSize || r.Size < 0 || otherDisk {
		return fmt.Errorf("invalid record for disk %q with %d bytes: the limit is %d GiB", r.ID, r.Size, maxSize>>30)
	}
	err := d.adopt(r)
	if err == nil {
		err = d.assumeRole()
	}
	if err != nil || d.problem != nil {
		d.set(func() {
			d.problem = err
			d.unable = err != nil && d.stored.Writes() && d.writer == nil
		})
	}
	if d.retry != nil {
		d.retry.Stop()
	}
	if err != nil {
		d.retry = time.AfterFunc(30*d.second, func() { _ = d.Apply(r) })
	}
	return err
}

// adopt stores a record. If the record ends the current role, the role ends first.
func (d *Disk) adopt(r state.Record) error {
	old := d.snapshot()
	next, changed := old.Apply(r)
	if !changed {
		return nil
	}
	if old.Record.Phase == state.Creating && next.Record.Phase != state.Creating {
		d.beginHistory() // before the record is stored, so that a power cut repeats it
	}
	_, wasCopy := old.Record.Copy(d.Node)
	_, isCopy := next.Record.Copy(d.Node)
	resign := next.Record.Epoch != old.Record.Epoch || next.Fenced() != old.Fenced() || wasCopy != isCopy
	var holds uint64
	if resign {
		holds = d.resign(ErrNotWriter)
	}
	err := d.update(func(s *stored) {
		if resign {
			s.Holds = holds
		}
		s.Local, _ = s.Apply(r)
	})
	if err != nil && d.writer != nil {
		d.writer.fail(err) // flushes would wait forever for a release that cannot be stored
	}
	if err == nil && next.Record.History != old.Record.History {
		d.log.SetLimit(next.Record.History)
	}
	return err
}

// resign ends the current role, and returns the ticket under which the synced log has every acknowledged write.
func (d *Disk) resign(cause error) (holds uint64) {
	if d.writer != nil {
		d.left = d.writer.stop(cause)
		d.set(func() { d.writer = nil })
	}
	if d.replica == nil {
		return d.snapshot().Holds
	}
	d.replica.stop()
	d.set(func() {
		holds = d.replica.holds
		d.replica = nil
	})
	return holds
}

// assumeRole takes the role that the stored record gives this node. It can be repeated after a failure or a power cut.
func (d *Disk) assumeRole() error {
	if err := d.restore(); err != nil {
		return err
	}
	s := d.snapshot()
	switch {
	case d.writer != nil && s.Cloned():
		return d.writer.withdraw()
	case d.writer != nil:
		return d.writer.configure(s.Record)
	case s.Record.Retired(d.Node):
		return d.retire()
	}
	_, isCopy := s.Record.Copy(d.Node)
	hasRole := isCopy || s.Writes()
	if d.replica != nil || !hasRole {
		return nil
	}

	flags := os.O_CREATE
	hasData := s.Usable || s.Record.Phase != state.Creating
	if s.Writes() && hasData { // an empty image must not take the place of a missing one
		flags = 0
	}
	image, err := d.openImage(flags, true)
	if err != nil {
		return fmt.Errorf("%w: %w", errNoImage, err)
	}
	info, err := image.raw.Stat()
	switch {
	case err != nil:
	case s.Writes() && info.Size() < s.Size:
		err = errNoImage
	case s.Writes():
		return errors.Join(d.lead(image), image.Close())
	default:
		if err = d.follow(image, info.Size() < s.Size); err == nil {
			return nil
		}
	}
	return errors.Join(err, image.Close())
}

// retire deletes the image of a former copy, and leaves its history.
func (d *Disk) retire() error {
	err := d.update(func(s *stored) {
		s.Size = 0
		s.Usable = false
		s.Holds = 0
		s.Led = 0
		s.Suspect = false
		s.Journal = 0
	})
	if err != nil {
		return err
	}
	for _, name := range []string{imageName, sumsName, journalName} {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.Dir, name)))
	}
	return errors.Join(err, d.closeLog(), d.log.Backlog().Forget())
}

// lead makes this node the writer.
func (d *Disk) lead(image *image) error {
	s := d.snapshot()
	var parent chain.Stamp
	switch {
	case s.Cloned():
		return errOutdated
	case s.Led == s.Record.Epoch:
	case !s.Usable && s.Record.Phase != state.Creating:
		return errNoImage
	case !s.Usable:
		if err := d.update(func(s *stored) { s.Size = 0 }); err != nil {
			return err
		}
		if err := d.grow(image, s.Record.Size); err != nil {
			return err
		}
	case s.Led == 0:
		end, err := d.log.Apply(image, true)
		if err != nil {
			return err
		}
		if !s.Torn && !s.Suspect {
			parent = end.Stamp
		}
	default:
		parent = d.left
	}
	d.left = chain.Stamp{}
	if s.Led != s.Record.Epoch {
		breakLog := d.log.Break // a copy that was current has missed nothing
		if s.Record.Forked == s.Record.Epoch {
			breakLog = d.breakLog
		}
		if err := breakLog(chain.Stamp{}); err != nil {
			return err
		}
		err := d.update(func(s *stored) {
			s.Led = s.Record.Epoch
			s.Usable = true
			s.Torn = false
		})
		if err != nil {
			return err
		}
	}

	w, err := newWriter(d, parent)
	if err != nil {
		return err
	}
	d.set(func() { d.writer = w })
	return w.configure(s.Record)
}

// follow makes this node a copy.
func (d *Disk) follow(image *image, lost bool) error {
	if lost {
		err := d.update(func(s *stored) {
			s.Size = 0
			s.Usable = false
			s.Holds = 0
		})
		if err != nil {
			return err
		}
	}
	if !d.snapshot().Usable {
		if err := d.log.Backlog().Forget(); err != nil {
			return err
		}
	}
	if d.snapshot().Led != 0 {
		if image.Sync() != nil {
			d.left = chain.Stamp{} // digests will show what the image has
		}
		if err := d.log.Break(d.left); err != nil {
			return err
		}
		if err := d.update(func(s *stored) { s.Led = 0 }); err != nil {
			return err
		}
	}
	d.left = chain.Stamp{}
	r := newReplica(d, image, nil)
	d.set(func() { d.replica = r })
	return nil
}

// Record returns the stored record. Its ID is empty if there is none.
func (d *Disk) Record() state.Record { return d.snapshot().Record }

// Log returns the disk's log, which is open in every role.
func (d *Disk) Log() *chain.Log { return d.log }

// Size returns the size of the image. It reaches the record's size when the image has grown.
func (d *Disk) Size() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writer != nil {
		return d.writer.size
	}
	return d.stored.Size
}

// reportedSnapshots keeps the report of a node with many disks within workload.MaxFeatureBytes.
const reportedSnapshots = 16

// newestSnapshots returns state.Status.Snapshots.
func newestSnapshots(pins []chain.Pin) map[string]int64 {
	if len(pins) == 0 {
		return nil
	}
	created := map[string]int64{}
	for _, pin := range pins[max(0, len(pins)-reportedSnapshots):] {
		created[pin.Name] = pin.Created
	}
	return created
}

// Status returns what the node reports, except for the fields that concern the mount.
func (d *Disk) Status() state.Status {
	pins := d.log.History().Pins
	end := d.log.End()
	d.mu.Lock()
	defer d.mu.Unlock()
	w := d.writer
	problem := d.problem
	s := d.stored.Status(func(node string) bool { return w != nil && w.links[node] != nil && w.links[node].silent })
	s.Usable = d.stored.Usable && !errors.Is(problem, errNoImage)
	s.Failed = s.Failed || d.unable
	s.Damage = d.stored.damage()
	s.LostAt = d.stored.lostAt()
	s.Snapshots = newestSnapshots(pins)
	for _, pin := range pins {
		if pin.Name != unverifiedName {
			s.Keeps = true
		}
		if strings.HasPrefix(pin.Name, differedPrefix) {
			s.Differed = pin.Name
		}
	}
	if r := d.replica; r != nil {
		s.Holds = r.holds
		s.Usable = s.Usable && !r.torn
		problem = cmp.Or(problem, r.problem)
	}
	if s.Holds != 0 && end.Epoch == s.Epoch {
		s.Run = end.Run
		s.Unconfirmed = !d.confirmed
	}
	if w != nil {
		problem = cmp.Or(w.report(&s), problem)
	}
	if problem != nil {
		s.Problem = problem.Error()
	}
	return s
}

// Live is the part of a disk's state that changes with every write.
type Live struct {
	// Written is the time of the last write in a copy's log, or zero if it is unknown.
	Written time.Time  `json:"written,omitzero"`
	Links   []LiveLink `json:"links,omitempty"`
}

// LiveLink is the writer's view of one copy.
type LiveLink struct {
	Node   string `json:"node"`
	InSync bool   `json:"in_sync"`
	// Lag is the age of the newest state that the copy is known to have, or 0 if it has every write.
	Lag time.Duration `json:"lag"`
	// Progress is how much of the disk a catch-up has covered, from 0 to 1.
	Progress float64 `json:"progress"`
}

// Live returns the current lag and progress.
func (d *Disk) Live() Live {
	var live Live
	end := d.log.End()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writer == nil && end.Time != 0 {
		live.Written = time.UnixMilli(end.Time)
	}
	for _, c := range d.stored.Record.Copies {
		if d.writer != nil && d.writer.links[c.Node] != nil {
			live.Links = append(live.Links, d.writer.links[c.Node].live())
		}
	}
	return live
}

// Accept serves a connection from a writer until it ends, and closes it. peer is the writer's authenticated node ID.
func (d *Disk) Accept(conn net.Conn, peer string) {
	d.mu.Lock()
	r := d.replica
	d.mu.Unlock()
	if r == nil {
		_ = conn.Close() // the writer tries again
		return
	}
	r.accept(conn, peer)
}

// Reach waits until this node's synced log has the state that [Disk.Mark] returned, and returns the log's end.
func (d *Disk) Reach(ctx context.Context, mark chain.Stamp) (chain.Point, error) {
	for {
		changed := d.log.Changed()
		if end := d.log.End(); mark.Run != 0 && end.Run == mark.Run && end.Seq >= mark.Seq {
			return end, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return chain.Point{}, fmt.Errorf("the history lacks the latest writes: %w", context.Cause(ctx))
		}
	}
}

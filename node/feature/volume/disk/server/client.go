package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// redialEvery and redialTime cover a restart of the service by systemd.
	redialEvery = 50 * time.Millisecond
	redialTime  = 5 * time.Second
	// firstRetry and lastRetry bound the backoff after a failed step.
	firstRetry = 500 * time.Millisecond
	lastRetry  = time.Minute
	// usageEvery is how often a mounted disk's usage is read. The kernel has no event for it, and reading costs no I/O.
	usageEvery = 5 * time.Second
	// A disk is nearly full or full from these percentages, until its usage falls by clearMargin or it grows.
	nearlyFullPercent, fullPercent, clearMargin = 80, 99, 5
)

// Options configures a Client. All fields are required.
type Options struct {
	// Node is the node's ID. DataDir and RunDir are the daemon's directories, and Program is the path of its binary.
	Node, DataDir, RunDir, Program string
	// Changed receives the statuses of all disks whenever one changes. It must not block or call the Client.
	Changed func([]state.Status)
	Logger  *slog.Logger
}

// Client manages the node's disks from the daemon. When it stops, they stay mounted and mirrored.
type Client struct {
	opts    Options
	applied chan struct{}
	// installed is set once the service runs this binary. Only Run accesses it.
	installed bool

	mu       sync.Mutex
	disks    []Disk
	views    map[string]view
	mounters map[string]*mounter
	reported []state.Status
}

// mounter is the state of the goroutine that mounts and unmounts one disk. Client.mu guards it.
type mounter struct {
	changed chan struct{}
	// mount is what the last step recorded.
	mount            mount
	nearlyFull, full bool
	problem          string
}

// NewClient returns a Client. Call Run to start it.
func NewClient(o Options) *Client {
	return &Client{opts: o, applied: make(chan struct{}, 1), mounters: map[string]*mounter{}}
}

// Apply sets the node's disks, and never blocks. A disk that is left out is unmounted and stopped, but not deleted.
func (c *Client) Apply(disks []Disk) {
	c.mu.Lock()
	defer c.mu.Unlock()
	disks = append([]Disk{}, disks...) // never nil, so that the first call counts as a change
	if !reflect.DeepEqual(disks, c.disks) {
		c.disks = disks
		wake.Up(c.applied)
	}
}

// Run starts the service with the first disk and stops it after the last, until ctx is done.
func (c *Client) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	// Each new list of disks restarts superviseService. The mounters run under ctx, so they continue meanwhile.
	stop := func() {}
	for {
		select {
		case <-ctx.Done():
			stop()
			return nil
		case <-c.applied:
		}
		stop()
		c.mu.Lock()
		disks := c.disks
		c.mu.Unlock()
		scope, cancel := context.WithCancel(ctx)
		done := make(chan struct{})
		stop = func() {
			cancel()
			<-done
		}
		go func() {
			defer close(done)
			c.superviseService(scope, disks, func(id string, m *mounter) {
				workers.Go(func() { c.keepMounted(ctx, id, m) })
			})
		}()
	}
}

// superviseService keeps the service running with the given disks, until ctx is done or the service is no longer
// needed.
//
// Each round watches the service for as long as possible. It then stops a service without disks, gives systemd
// redialTime to restart one that has exited, or installs and starts it.
func (c *Client) superviseService(ctx context.Context, disks []Disk, start func(string, *mounter)) {
	disks = c.disksToManage(disks)
	hasDisks := slices.ContainsFunc(disks, func(d Disk) bool { return !d.Remove })
	if len(disks) == 0 && !unitsInstalled(c.opts.DataDir) {
		c.setViews(nil, start)
		return
	}

	unanswered := false // the service has been started, and has not replied since
	pause := doubling.New(firstRetry, lastRetry)
	lastContact := time.Now()
	for ctx.Err() == nil {
		var outdated, idle bool
		c.watch(ctx, disks, func(s snapshot) bool {
			c.setViews(s.Disks, start)
			c.installed = c.installed || s.Binary == binaryID()
			pause.Reset()
			lastContact = time.Time{}
			unanswered = false
			outdated = !c.installed
			idle = !hasDisks && len(s.Disks) == 0
			return !outdated && !idle
		})
		if lastContact.IsZero() {
			lastContact = time.Now()
		}

		var err error
		switch {
		case ctx.Err() != nil:
		case idle:
			err = Stop(context.WithoutCancel(ctx), c.opts.DataDir)
			if err == nil {
				return
			}
		case !outdated && exists(runDir) && time.Since(lastContact) < redialTime:
			wake.Sleep(ctx, redialEvery)
		default:
			err = c.install(context.WithoutCancel(ctx), outdated)
			if err == nil && unanswered {
				err = fmt.Errorf("%s keeps exiting: see `journalctl --namespace piccolo -u %[1]s`", serviceName)
			}
			lastContact = time.Now()
			unanswered = true
		}
		if err != nil {
			c.opts.Logger.Warn("cannot start or stop the disk service", "error", err)
			if !outdated && !idle && !unit.Stopping() {
				c.setViews(c.viewsWithoutService(disks, err), start)
			}
			wake.Sleep(ctx, pause.NextBackOff())
		}
	}
}

// disksToManage returns the disks that have a valid ID and have not been removed from this node yet.
func (c *Client) disksToManage(disks []Disk) []Disk {
	return slices.DeleteFunc(slices.Clone(disks), func(d Disk) bool {
		if checkID(d.Record.ID) != nil {
			return true
		}
		alreadyRemoved := d.Remove && !exists(DiskDir(c.opts.DataDir, d.Record.ID))
		return alreadyRemoved
	})
}

// viewsWithoutService returns the views of disks that have no service.
func (c *Client) viewsWithoutService(disks []Disk, err error) map[string]view {
	views := map[string]view{}
	for _, d := range disks {
		status := state.Status{ID: d.Record.ID, Failed: d.Record.Writer == c.opts.Node, Problem: err.Error()}
		views[status.ID] = view{Status: status, Unknown: true}
	}
	return views
}

// watch sends the disks to the service and passes on its snapshots, until yield returns false or the connection ends.
func (c *Client) watch(ctx context.Context, disks []Disk, yield func(snapshot) bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies, err := send(ctx, request{Op: opApply, Disks: disks})
	for err == nil {
		var s snapshot
		s, err = receive[snapshot](replies)
		if err == nil && !yield(s) {
			return
		}
	}
}

// install writes the units and starts the service, or restarts it to replace its binary.
func (c *Client) install(ctx context.Context, restart bool) error {
	if why := Unsupported(); why != "" {
		return fmt.Errorf("this node cannot hold protected volumes: %s", why)
	}
	ctx, cancel := context.WithTimeout(ctx, unitTimeout)
	defer cancel()
	options := &installOptions{Node: c.opts.Node, DataDir: c.opts.DataDir, Program: c.opts.Program, Restart: restart}
	err := c.runStep(ctx, step{Do: doInstall, Options: options})
	// If the file is newer than the daemon, another restart would not make the two match either.
	if err == nil && restart {
		c.installed = true
	}
	return err
}

// runStep runs a privileged step. If ctx ends, the step continues.
func (c *Client) runStep(ctx context.Context, s step) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	command := []string{c.opts.Program, "disk-step", string(text)}
	err = unit.RunOnce(ctx, "piccolo-disk-"+s.Do, "Piccolo disk step: "+s.Do+" "+s.ID, c.opts.RunDir, command)
	if first, _, several := strings.Cut(fmt.Sprint(err), "\n"); several {
		return errors.New(first) // systemd may append the command's standard error
	}
	return err
}

// setViews stores the service's views, and starts or wakes their mounters.
func (c *Client) setViews(views map[string]view, start func(string, *mounter)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.views = views
	for id := range views {
		if c.mounters[id] == nil {
			c.mounters[id] = &mounter{changed: make(chan struct{}, 1), mount: readMount(id)}
			start(id, c.mounters[id])
		}
	}
	for _, m := range c.mounters {
		wake.Up(m.changed)
	}
	c.report()
}

// report calls Changed if a status has changed. The caller holds c.mu.
func (c *Client) report() {
	opening := func(d Disk) bool { return !d.Remove && c.views[d.Record.ID].Status.ID == "" }
	if c.reported == nil && slices.ContainsFunc(c.disks, opening) {
		return // the first report must not suggest that a disk is gone
	}
	statuses := []state.Status{}
	for _, id := range slices.Sorted(maps.Keys(c.views)) {
		v := c.views[id]
		m := c.mounters[id]
		s := v.Status
		s.Problem = cmp.Or(s.Problem, m.problem)
		if v.Device != "" && v.Device == m.mount.Device {
			s.Mounted = true
			s.Dirs = m.mount.Dirs
			s.Capacity = m.mount.Size
			s.NearlyFull = m.nearlyFull
			s.Full = m.full
		}
		mountHasErrors := s.Mounted && m.mount.Errors
		d, damaged := readDamage(id, v)
		if damaged || mountHasErrors {
			s.Corrupt = true
			s.Problem = cmp.Or(v.Status.Problem, d.Failure)
		}
		statuses = append(statuses, s)
	}
	if !reflect.DeepEqual(statuses, c.reported) {
		c.reported = statuses
		c.opts.Changed(statuses)
	}
}

// keepMounted runs the steps for one disk, until ctx is done or the disk is gone. A step that equals the previous one
// waits with a backoff, and any other runs at once.
func (c *Client) keepMounted(ctx context.Context, id string, m *mounter) {
	var previous step
	var retryAt time.Time
	pause := doubling.New(firstRetry, lastRetry)
	for ctx.Err() == nil {
		next, mounted, gone := c.nextStep(id, m)
		if gone {
			return
		}
		if !reflect.DeepEqual(next, previous) {
			pause.Reset()
			retryAt = time.Time{}
		}
		if next.Do == "" || time.Now().Before(retryAt) {
			var timer <-chan time.Time
			if next.Do != "" {
				timer = time.After(min(time.Until(retryAt), usageEvery))
			} else if mounted {
				timer = time.After(usageEvery)
			}
			select {
			case <-ctx.Done():
			case <-m.changed:
			case <-timer:
			}
			continue
		}

		err := c.runStep(ctx, next)
		// Wait after a success too: the view that results from the step may not have arrived yet.
		previous = next
		retryAt = time.Now().Add(pause.NextBackOff())
		c.mu.Lock()
		m.problem = ""
		if err != nil && ctx.Err() == nil {
			c.opts.Logger.Warn("disk step failed", "step", next.Do, "disk", id, "error", err)
			m.problem = err.Error()
		}
		c.mu.Unlock()
	}
}

// nextStep refreshes a mounter and returns the step that its disk needs, if any. If the disk is gone, it removes the
// mounter.
func (c *Client) nextStep(id string, m *mounter) (next step, mounted, gone bool) {
	have := readMount(id)
	use := usageOf(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	v, known := c.views[id]

	reaches := func(percent int, reachedBefore bool) bool {
		if have.Errors { // ext4 counts a damaged block group as used
			return false
		}
		if reachedBefore && have.Size == m.mount.Size {
			return use.percent >= percent-clearMargin
		}
		return use.percent >= percent
	}
	m.nearlyFull = reaches(nearlyFullPercent, m.nearlyFull)
	m.full = reaches(fullPercent, m.full)
	m.mount = have

	var dirs []Dir
	if i := slices.IndexFunc(c.disks, func(d Disk) bool { return d.Record.ID == id }); i >= 0 {
		dirs = c.disks[i].Dirs
	}
	next = chooseStep(id, v, dirs, have, exists(MountDir(id)))
	if next.Do == "" {
		m.problem = ""
		gone = !known
		if gone {
			delete(c.mounters, id)
		}
	}
	c.report()
	return next, have.Device != "", gone
}

// chooseStep returns the step that makes a disk's mount match its view. leftover means that its mount point exists.
func chooseStep(id string, v view, dirs []Dir, have mount, leftover bool) step {
	missing := slices.ContainsFunc(dirs, func(d Dir) bool { return !slices.Contains(have.Dirs, d.Name) })
	current := v.Device != "" && v.Device == have.Device
	matchesRecord := have.Size >= v.Size && have.SyncEvery == v.Record.MaxLoss
	upToDate := current && matchesRecord && !missing && !have.Errors
	switch {
	case v.Unknown, v.Serve && upToDate:
		return step{}
	case v.Serve && (v.Ready || current):
		return step{Do: doMount, ID: id, Dirs: dirs, Device: v.Device}
	case leftover || v.Device != "":
		return step{Do: doUnmount, ID: id, Device: v.Device}
	}
	return step{}
}

type usage struct {
	used, total int64
	// percent is the share of the blocks or of the inodes that is in use, whichever is higher.
	percent int
}

// usageOf returns the usage of a disk, or zero if it is not mounted.
func usageOf(id string) usage {
	const ext4 = 0xef53
	var st unix.Statfs_t
	if unix.Statfs(MountDir(id), &st) != nil || st.Type != ext4 || st.Blocks == 0 || st.Files == 0 {
		return usage{}
	}
	used := st.Blocks - st.Bavail
	percent := max(100*used/st.Blocks, 100*(st.Files-st.Ffree)/st.Files)
	return usage{
		used:    int64(used) * int64(st.Bsize),
		total:   int64(st.Blocks) * int64(st.Bsize),
		percent: int(percent),
	}
}

// Live is the part of a disk's state that changes too often to be reported.
type Live struct {
	mirror.Live
	// Used and Total describe the file system in bytes. They are 0 unless it is mounted on this node.
	Used  int64 `json:"used,omitempty"`
	Total int64 `json:"total,omitempty"`
}

// Live returns the current metrics of a disk on this node.
func (c *Client) Live(ctx context.Context, id string) (Live, error) {
	live, err := call[Live](ctx, request{Op: opLive, ID: id})
	if err == nil {
		use := usageOf(id)
		live.Used = use.used
		live.Total = use.total
	}
	return live, err
}

// Sync flushes everything that has been written to a mounted disk.
func (c *Client) Sync(ctx context.Context, id string) error {
	return c.runStep(ctx, step{Do: doSync, ID: id})
}

package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// retryEvery is the pause after a disk could not be opened, changed or removed.
	retryEvery = 10 * time.Second
	// A disk that is being stopped fails if it is still mounted after unmountTime, or if one write or flush waits for
	// stuckTime. Otherwise an unreachable copy would block the shutdown.
	unmountTime = time.Minute
	stuckTime   = 5 * time.Second
	// exitTime is the time for each step that follows a container's grace period: the unmount, and this process's exit.
	exitTime = 30 * time.Second
)

// keeper runs one disk in the service.
type keeper struct {
	*service
	id      string
	changed chan struct{}
	// memory is the mirror's memfd, and inherited the predecessor's device until it is served. Only run accesses them.
	memory    *os.File
	inherited *device
	resuming  bool
	// changing serializes applying a record with attaching and failing a device.
	changing sync.Mutex

	// The service's mu guards the remaining fields.
	engine *mirror.Disk
	// device is nil unless one is attached and has not failed. Two file systems must never write to one image.
	device  *device
	problem string
	// drained is the version of the record for which the disk has been drained.
	drained uint64
}

// endsEpoch reports whether the disk's record ends the given epoch.
func (d Disk) endsEpoch(epoch uint64) bool { return d.Record.Asking == 0 && d.Record.Epoch > epoch }

// releases reports whether the writer must unmount the disk and drain it. r is the record that it has applied.
func (d Disk) releases(r state.Record) bool {
	return r.Phase == state.Releasing || d.Unmount && r.Phase != state.Creating
}

// desired returns the disk as the daemon last applied it, and whether it must keep running.
func (k *keeper) desired() (Disk, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	d, ok := k.wanted[k.id]
	return d, ok && !d.Remove && !k.stopping
}

func (k *keeper) removing() bool {
	d, _ := k.desired()
	return d.Remove
}

// engineAndDevice returns the disk's mirror and its attached device. Either may be nil.
func (k *keeper) engineAndDevice() (*mirror.Disk, *device) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.engine, k.device
}

// setProblem sets or clears the disk's problem.
func (k *keeper) setProblem(err error) {
	var problem, previous string
	if err != nil {
		problem = err.Error()
	}
	k.update(func() {
		previous = k.problem
		k.problem = problem
	})
	if err != nil && problem != previous { // not under the lock, because the journal may be slow
		k.logger.Warn("disk has a problem", "disk", k.id, "error", err)
	}
}

// view returns the disk's state for the daemon. A writer that cannot open its mirror reports Failed, so that the
// masters fail over.
func (k *keeper) view() view {
	want, keep := k.desired()
	k.mu.Lock()
	engine := k.engine
	d := k.device
	drained := k.drained
	problem := k.problem
	portProblem := k.portProblem
	k.mu.Unlock()

	v := view{Status: state.Status{Failed: keep && problem != "" && want.Record.Writer == k.node}}
	if engine != nil {
		v = view{Status: engine.Status(), Record: engine.Record(), Size: engine.Size()}
		v.Serve = keep && v.Record.Writer == k.node && !want.releases(v.Record)
		v.Ready = v.Serve && engine.Ready() && !want.endsEpoch(v.Record.Epoch)
		if names := repairSnapshots(engine.Log().History()); len(names) > 0 {
			v.Status.Repaired = names[len(names)-1]
		}
	}
	if d != nil {
		v.Device = d.name
	}
	v.Status.ID = k.id
	v.Status.Drained = drained != 0 && drained == v.Status.Version
	v.Status.Problem = cmp.Or(problem, v.Status.Problem, portProblem)
	return v
}

// run keeps the disk open while it is wanted, and then deletes it if asked to.
func (k *keeper) run() {
	for _, keep := k.desired(); keep && k.ctx.Err() == nil; _, keep = k.desired() {
		if err := k.runMirror(); err != nil {
			k.setProblem(err)
			k.serveInherited(nil)
			k.waitToRetry()
		}
	}
	if k.ctx.Err() != nil {
		return
	}
	k.serveInherited(nil)
	if k.memory != nil {
		k.dropDescriptors(statePrefix + k.id)
		k.memory.Close()
	}
	if k.removing() {
		dir := DiskDir(k.dataDir, k.id)
		if err := errors.Join(os.RemoveAll(dir), disk.SyncDir(filepath.Dir(dir))); err != nil {
			k.setProblem(fmt.Errorf("cannot delete the disk: %w", err))
			k.waitToRetry()
		}
	}
	k.update(func() {
		delete(k.keepers, k.id)
		k.reconcile()
	})
}

func (k *keeper) waitToRetry() {
	select {
	case <-k.changed:
	case <-k.ctx.Done():
	case <-time.After(retryEvery):
	}
}

// runMirror runs the mirror until the disk is no longer wanted or the mirror fails.
func (k *keeper) runMirror() (err error) {
	if k.memory == nil {
		if k.memory, err = newMemory(statePrefix + k.id); err != nil {
			return err
		}
	}
	dir := DiskDir(k.dataDir, k.id)
	// systemd ignores a file that it already has.
	err = errors.Join(
		storeDescriptor(statePrefix+k.id, k.memory),
		os.MkdirAll(dir, 0o700),
		disk.SyncDir(filepath.Dir(dir)),
	)
	if err != nil {
		return err
	}
	engine, err := mirror.Open(mirror.Options{
		Dir:     dir,
		Node:    k.node,
		Memory:  k.memory,
		Logger:  k.logger.With("disk", k.id),
		Changed: func() { k.update(func() {}) },
		Detach:  k.detachIfBroken,
		Dial: func(ctx context.Context, node string) (net.Conn, error) {
			d, _ := k.desired()
			return k.dial(ctx, k.id, node, d.Addresses[node])
		},
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(k.ctx)
	result := make(chan error, 1)
	go func() {
		defer cancel()
		result <- engine.Run(ctx)
	}()
	k.update(func() {
		k.engine = engine
		k.problem = ""
	})
	k.serveInherited(engine)
	k.applyRecords(ctx, engine)
	k.awaitUnmount(ctx, engine)
	cancel()
	err = <-result
	if k.ctx.Err() != nil {
		return nil // the successor continues, so the last view stays true
	}

	k.changing.Lock()
	defer k.changing.Unlock()
	k.failDevice() // the requests of a device that was attached after awaitUnmount would wait forever
	k.update(func() { k.engine = nil })
	return err
}

// serveInherited serves the predecessor's device, if there is one. The device fails unless engine is still its writer.
func (k *keeper) serveInherited(engine *mirror.Disk) {
	if k.resuming {
		k.resuming = false
		defer k.opening.Done()
	}
	d := k.inherited
	if d == nil {
		return
	}
	if engine != nil && engine.Record().Writer == k.node && engine.Record().Epoch == d.epoch {
		k.connect(d, engine)
	} else {
		d.fail()
	}
	k.inherited = nil
	go k.serve(d)
}

// applyRecords applies records and drains a released disk, until ctx is done or the disk is no longer wanted.
func (k *keeper) applyRecords(ctx context.Context, engine *mirror.Disk) {
	var draining sync.WaitGroup
	defer draining.Wait()
	for want, keep := k.desired(); keep && ctx.Err() == nil; want, keep = k.desired() {
		// The device must fail before a new epoch begins. Otherwise the old mount could write to a replaced image.
		k.changing.Lock()
		if _, d := k.engineAndDevice(); d != nil && want.endsEpoch(d.epoch) {
			k.failDevice()
		}
		err := engine.Apply(want.Record)
		k.changing.Unlock()
		k.setProblem(err)

		var retry <-chan time.Time
		if err != nil {
			retry = time.After(retryEvery)
		}
		scope, cancel := context.WithCancel(ctx)
		if _, d := k.engineAndDevice(); d == nil {
			draining.Go(func() { k.drain(scope, engine, want) })
		}
		select {
		case <-ctx.Done():
		case <-k.changed:
		case <-retry:
		}
		cancel()
	}
}

// drain waits until the copies of a released disk have every write, and reports that.
func (k *keeper) drain(ctx context.Context, engine *mirror.Disk, want Disk) {
	r := engine.Record()
	if r.Writer != k.node || !want.releases(r) {
		return
	}
	for engine.Drain(ctx) != nil {
		if !wake.Sleep(ctx, time.Second) {
			return
		}
	}
	k.update(func() {
		if ctx.Err() == nil && k.device == nil {
			k.drained = r.Version
		}
	})
}

// awaitUnmount waits a limited time for the disk to be unmounted and for its copies to catch up. A restart skips all of
// that.
func (k *keeper) awaitUnmount(ctx context.Context, engine *mirror.Disk) {
	_, d := k.engineAndDevice()
	limit := k.extendStop()
	var progress uint64
	began := time.Now()
	lastProgress := time.Now()
	for attached := d; attached != nil && wake.Sleep(ctx, 50*time.Millisecond); _, attached = k.engineAndDevice() {
		// An even count means that no write or flush is waiting, so the device is idle and not stuck.
		if now := attached.progress.Load(); now != progress || now%2 == 0 {
			progress = now
			lastProgress = time.Now()
		}
		if time.Since(began) > limit || time.Since(lastProgress) > stuckTime {
			k.logger.Warn("disk was not unmounted in time; failing its requests", "disk", k.id)
			break
		}
	}

	if k.ctx.Err() != nil {
		return
	}
	k.changing.Lock()
	k.failDevice()
	k.changing.Unlock()
	if d != nil && time.Since(lastProgress) <= stuckTime {
		ctx, cancel := context.WithTimeout(ctx, stuckTime)
		defer cancel()
		_ = engine.Drain(ctx) // a copy that is behind catches up later
	}
}

// extendStop returns how long the disk may stay mounted. If a shutdown gives its containers more than unmountTime, it
// also asks systemd to wait for this process.
func (k *keeper) extendStop() time.Duration {
	k.mu.Lock()
	stopping := k.stopping
	limit := time.Duration(k.wanted[k.id].StopGrace) + exitTime
	k.mu.Unlock()
	if !stopping || limit <= unmountTime {
		return unmountTime
	}
	if err := notify(fmt.Sprint("EXTEND_TIMEOUT_USEC=", (limit + exitTime).Microseconds())); err != nil {
		k.logger.Warn("cannot extend the time to stop", "disk", k.id, "error", err)
		return unmountTime
	}
	return limit
}

// failDevice makes the disk's device fail, if it has one. The caller holds k.changing.
func (k *keeper) failDevice() {
	if _, d := k.engineAndDevice(); d != nil {
		d.fail()
		k.update(func() {
			k.device = nil
			wake.Up(k.changed)
		})
	}
}

// detachIfBroken makes the device of a broken writer fail. The writer may have failed in the background, so that no
// request has returned an error yet. Nothing can be attached until it is replaced.
func (k *keeper) detachIfBroken() {
	k.changing.Lock()
	defer k.changing.Unlock()
	if engine, _ := k.engineAndDevice(); engine != nil && engine.Broken() {
		k.failDevice()
	}
}

// attach serves the disk on a new FUSE connection.
func (k *keeper) attach(connection *os.File) (view, error) {
	k.changing.Lock()
	defer k.changing.Unlock()
	engine, _ := k.engineAndDevice()
	v := k.view()
	if engine == nil || !v.Ready {
		return v, errors.New("this node may not write to the disk now")
	}
	k.failDevice()

	v.Device = k.id + "." + rand.Text()[:10]
	memory, err := newMemory(requestsPrefix + v.Device)
	if err != nil {
		return v, err
	}
	defer memory.Close()
	d, err := openDevice(v.Device, connection, memory, v.Record.Epoch)
	if err != nil {
		return v, err
	}

	// systemd keeps both files, so that the mount survives a restart of this process.
	err = errors.Join(
		storeDescriptor(requestsPrefix+d.name, memory),
		storeDescriptor(connectionPrefix+d.name, connection),
	)
	if err != nil {
		k.dropDescriptors(requestsPrefix+d.name, connectionPrefix+d.name)
		d.close()
		return v, err
	}
	k.connect(d, engine)
	go k.serve(d)
	return v, nil
}

// connect makes d the disk's device.
func (k *keeper) connect(d *device, engine *mirror.Disk) {
	d.backend = engine
	d.broken = func() {
		k.changing.Lock()
		defer k.changing.Unlock()
		if _, current := k.engineAndDevice(); current == d {
			k.failDevice()
		}
	}
	k.update(func() {
		k.device = d
		k.drained = 0
	})
}

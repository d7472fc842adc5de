package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/signal"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/accept"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/wake"
)

const (
	// wantedPath holds the last disks that the daemon applied, so that a successor does not have to wait for it.
	wantedPath = runDir + "/disks.json"
	// restartTime is how long the disks may take to save their state before a restart.
	restartTime = 5 * time.Second
	// gcPercent is the GC percentage. Most of the heap is long-lived buffers.
	gcPercent = 25
)

// The names in systemd's descriptor store are these prefixes, followed by the name of a device or the ID of a disk.
const (
	connectionPrefix = "fuse."
	requestsPrefix   = "requests."
	journalsPrefix   = "journals."
	statePrefix      = "state."
)

// service is the process of piccolo-disk.service.
type service struct {
	node, dataDir string
	logger        *slog.Logger
	// ctx ends when the process is about to restart.
	ctx context.Context
	// running counts the keepers, and opening those that are still resuming the predecessor's disks.
	running, opening sync.WaitGroup

	// mu is never held while calling a mirror.Disk.
	mu       sync.Mutex
	wanted   map[string]Disk
	keepers  map[string]*keeper
	watchers map[chan struct{}]bool
	stopping bool
	// portProblem says why other nodes cannot connect.
	portProblem string
}

// Main serves the disks of a node. When ctx ends, it waits a limited time for them to be unmounted. On SIGHUP it
// returns at once and leaves them to its successor. The process must exit when Main returns.
func Main(ctx context.Context, node, dataDir string, logger *slog.Logger) error {
	restart, cancel := signal.NotifyContext(context.WithoutCancel(ctx), unix.SIGHUP)
	defer cancel()
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return fmt.Errorf("this command runs only as %s", serviceName)
	}
	signal.Ignore(unix.SIGPIPE) // the journal may stop first at shutdown
	debug.SetGCPercent(gcPercent)
	// Memory allocations of these threads, and of those they create, must not wait for the write-back that they serve.
	if _, _, errno := syscall.AllThreadsSyscall6(unix.SYS_PRCTL, unix.PR_SET_IO_FLUSHER, 1, 0, 0, 0, 0); errno != 0 {
		logger.Warn("cannot set PR_SET_IO_FLUSHER; disks may stall when memory is short", "error", errno)
	}
	// Otherwise each request rereads evicted code from the card, just when write-back is needed most.
	if err := machine.LockCode(); err != nil {
		logger.Warn("cannot lock the program in memory; disks may stall when memory is short", "error", err)
	}

	s := &service{
		node:     node,
		dataDir:  dataDir,
		logger:   logger,
		ctx:      restart,
		keepers:  map[string]*keeper{},
		watchers: map[chan struct{}]bool{},
	}
	_ = os.Remove(socketPath) // the predecessor's
	control, err := net.ListenUnix("unix", &net.UnixAddr{Name: socketPath})
	if err != nil {
		return err
	}
	defer control.Close()
	s.resume(activation.Files(true))
	go s.listen()
	go func() {
		s.opening.Wait() // until then, a mounted disk would seem to have no device
		accept.Loop(control, func(conn net.Conn) { go s.handle(conn.(*net.UnixConn)) })
	}()
	if err := notify("READY=1"); err != nil {
		return err
	}

	select {
	case <-restart.Done():
	case <-ctx.Done():
	}
	s.update(func() {
		s.stopping = restart.Err() == nil
		s.reconcile()
	})
	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-restart.Done():
		select {
		case <-done:
		case <-time.After(restartTime):
		}
	}
	return nil
}

// notify sends a message to systemd, with the descriptors to store.
func notify(message string, files ...*os.File) error {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	var rights []byte
	for _, f := range files {
		rights = append(rights, unix.UnixRights(int(f.Fd()))...)
	}
	systemd := &unix.SockaddrUnix{Name: os.Getenv("NOTIFY_SOCKET")}
	if err := unix.Sendmsg(socket, []byte(message), rights, systemd, 0); err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	return nil
}

// storeDescriptor gives systemd a file for the successor. Polling is off, because it would wake systemd for every
// request.
func storeDescriptor(name string, f *os.File) error {
	return notify("FDSTORE=1\nFDPOLL=0\nFDNAME="+name, f)
}

// dropDescriptors removes files from systemd's descriptor store.
func (s *service) dropDescriptors(names ...string) {
	for _, name := range names {
		if err := notify("FDSTOREREMOVE=1\nFDNAME=" + name); err != nil {
			s.logger.Warn("cannot remove a stored descriptor", "name", name, "error", err)
		}
	}
}

func newMemory(name string) (*os.File, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create shared memory: %w", err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

// resume continues with the predecessor's disks and stored files. Closing a connection makes its requests fail.
func (s *service) resume(stored []*os.File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if text, err := os.ReadFile(wantedPath); err == nil && json.Unmarshal(text, &s.wanted) != nil {
		s.wanted = nil
	}

	// files holds the descriptors that nothing has claimed yet.
	files := map[string]*os.File{}
	for _, f := range stored {
		files[f.Name()] = f
	}
	for id := range s.wanted {
		s.keepers[id] = &keeper{
			service:  s,
			id:       id,
			changed:  make(chan struct{}, 1),
			memory:   files[statePrefix+id],
			resuming: true,
		}
		s.opening.Add(1)
		delete(files, statePrefix+id)
	}
	for _, f := range stored {
		name, isConnection := strings.CutPrefix(f.Name(), connectionPrefix)
		if !isConnection || files[requestsPrefix+name] == nil {
			continue
		}
		d, err := openDevice(name, f, files[requestsPrefix+name], 0)
		if err != nil {
			s.logger.Error("cannot resume a disk; it will be mounted again", "error", err)
			continue
		}
		files[requestsPrefix+name].Close()
		delete(files, requestsPrefix+name)
		delete(files, f.Name())
		id, _, _ := strings.Cut(name, ".")
		if events := files[journalsPrefix+name]; events != nil {
			d.journals.Store(newJournalWatch(id, events, s.logger))
			delete(files, events.Name())
		}
		// A keeper inherits at most one working device. Any other is served only to fail its requests.
		if k := s.keepers[id]; k != nil && k.inherited == nil && !d.failed() {
			k.inherited = d
			continue
		}
		d.fail()
		go s.serve(d)
	}

	for name, f := range files {
		s.dropDescriptors(name)
		f.Close()
	}
	for _, k := range s.keepers {
		s.running.Go(k.run)
	}
}

// serve runs a device until the kernel ends it.
func (s *service) serve(d *device) {
	d.serve()
	d.close()
	s.dropDescriptors(connectionPrefix+d.name, requestsPrefix+d.name, journalsPrefix+d.name)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.keepers {
		if k.device == d {
			k.device = nil
		}
	}
	s.reconcile()
}

// reconcile starts the missing keepers, and wakes all keepers and watchers. The caller holds s.mu.
func (s *service) reconcile() {
	for id, d := range s.wanted {
		if s.keepers[id] != nil || s.stopping || s.ctx.Err() != nil {
			continue
		}
		alreadyDeleted := d.Remove && !exists(DiskDir(s.dataDir, id))
		if !alreadyDeleted {
			s.keepers[id] = &keeper{service: s, id: id, changed: make(chan struct{}, 1)}
			s.running.Go(s.keepers[id].run)
		}
	}
	for _, k := range s.keepers {
		wake.Up(k.changed)
	}
	for w := range s.watchers {
		wake.Up(w)
	}
}

// update makes a change under s.mu, and wakes the watchers.
func (s *service) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	for w := range s.watchers {
		wake.Up(w)
	}
}

// handle answers one connection to the control socket.
func (s *service) handle(conn *net.UnixConn) {
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(callTimeout)) // fails only if the connection is closed
	attached, err := readAttachedFile(conn)
	var r request
	if err == nil {
		err = json.NewDecoder(conn).Decode(&r)
	}
	var result any
	switch {
	case err != nil:
	case r.Op == opApply:
		err = s.apply(conn, r.Disks)
	case r.Op == opHistory && r.Query != nil:
		err = s.history(conn, r.ID, *r.Query)
	default:
		result, err = s.answer(r, attached)
	}
	answer := reply[any]{Result: result}
	if err != nil {
		answer = reply[any]{Error: err.Error()}
	}
	keeperOwnsFile := err == nil && (r.Op == opAttach || r.Op == opWatch)
	if attached != nil && !keeperOwnsFile {
		attached.Close()
	}
	_ = json.NewEncoder(conn).Encode(answer) // the caller may be gone
}

// readAttachedFile reads the first byte of a request, and returns the attached file or nil.
func readAttachedFile(conn *net.UnixConn) (*os.File, error) {
	rights := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := conn.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil || n == 0 {
		return nil, err
	}
	messages, err := unix.ParseSocketControlMessage(rights[:n])
	if err != nil || len(messages) == 0 {
		return nil, err
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) == 0 {
		return nil, err
	}
	return os.NewFile(uintptr(fds[0]), "attached"), nil
}

// answer executes a request that concerns one disk.
func (s *service) answer(r request, attached *os.File) (any, error) {
	k := s.keeper(r.ID)
	switch {
	case r.Op == opUnblock:
		return s.unblock(r.ID)
	case k == nil && (r.Op == opView || r.Op == opFail):
		return view{}, nil
	case k == nil:
		return nil, errors.New("the disk is not on this node")
	}
	engine, d := k.engineAndDevice()
	switch {
	case r.Op == opView:
		v := k.view() // first, so that the kernel knows at least this size
		if d != nil {
			d.announceSize()
		}
		return v, nil
	case r.Op == opFail:
		k.changing.Lock()
		defer k.changing.Unlock()
		k.failDevice()
		return view{}, nil
	case engine == nil:
		return nil, errors.New("the disk is not open")
	case r.Op == opAttach && attached != nil:
		return k.attach(attached)
	case r.Op == opWatch && attached != nil:
		return view{}, k.watchJournals(attached)
	case r.Op == opLive:
		return Live{Live: engine.Live()}, nil
	}
	return nil, fmt.Errorf("unknown request %q", r.Op)
}

// unblock executes opUnblock, and returns the number of disks that were waiting for a silent copy.
func (s *service) unblock(app string) (count int, err error) {
	for id, v := range s.snapshot().Disks {
		k := s.keeper(id)
		waitsForCopy := slices.ContainsFunc(v.Status.Links, func(l state.Link) bool { return l.Silent })
		if k == nil || v.Record.App != app || !waitsForCopy {
			continue
		}
		if engine, _ := k.engineAndDevice(); engine != nil {
			s.logger.Warn("root has told the disk to continue without its copies and the masters",
				"disk", id, "app", app)
			count++
			err = errors.Join(err, engine.GoAlone())
		}
	}
	return count, err
}

func (s *service) keeper(id string) *keeper {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keepers[id]
}

// apply sets the wanted disks, and then sends snapshots until the connection ends.
func (s *service) apply(conn *net.UnixConn, disks []Disk) (err error) {
	wanted := map[string]Disk{}
	changed := make(chan struct{}, 1)
	for _, d := range disks {
		wanted[d.Record.ID] = d
		err = errors.Join(err, checkID(d.Record.ID))
	}
	if err != nil {
		return err
	}
	text, _ := json.Marshal(wanted) // it was just decoded from JSON
	s.update(func() {
		if err := disk.WriteFile(wantedPath, text); err != nil {
			s.logger.Warn("cannot save the list of disks for a restart", "error", err)
		}
		s.wanted = wanted
		s.watchers[changed] = true
		s.reconcile()
	})
	defer s.update(func() { delete(s.watchers, changed) })
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = conn.SetReadDeadline(time.Time{})
		_, _ = io.Copy(io.Discard, conn)
	}()
	for last := (snapshot{}); ; {
		select {
		case <-closed:
			return net.ErrClosed
		case <-changed:
		}
		if next := s.snapshot(); !reflect.DeepEqual(next, last) {
			if err := json.NewEncoder(conn).Encode(reply[snapshot]{Result: next}); err != nil {
				return err
			}
			last = next
		}
	}
}

func (s *service) snapshot() snapshot {
	s.mu.Lock()
	keepers := maps.Clone(s.keepers)
	s.mu.Unlock()
	all := snapshot{Binary: binaryID(), Disks: map[string]view{}}
	for id, k := range keepers {
		// A disk that is being opened has no status yet.
		v := k.view()
		hasStatus := v.Record.ID != "" || v.Status.Promised != 0 || v.Status.Problem != ""
		if hasStatus || k.removing() {
			all.Disks[id] = v
		}
	}
	return all
}

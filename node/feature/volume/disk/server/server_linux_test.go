package server

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// slowDisk is a backend whose flushes wait until Fail.
type slowDisk struct {
	data            [2 * pageSize]byte
	writes          atomic.Int32
	flushing, fails chan struct{}
}

func (s *slowDisk) ReadAt(p []byte, at int64) (int, error) { return copy(p, s.data[at:]), nil }
func (s *slowDisk) Size() int64                            { return int64(len(s.data)) }

func (s *slowDisk) WriteAt(p []byte, at int64) (int, error) {
	defer s.writes.Add(1)
	return copy(s.data[at:], p), nil
}

func (s *slowDisk) Flush() error {
	s.flushing <- struct{}{}
	<-s.fails
	return errors.New("abandoned")
}

func (s *slowDisk) Fail() {
	select {
	case s.fails <- struct{}{}:
	default:
	}
}

// kernel is the other end of a device's connection. Like /dev/fuse, the socket keeps messages apart.
type kernel struct {
	*testing.T
	conn, theirs, memory *os.File
	disk                 *slowDisk
}

func newKernel(t *testing.T) *kernel {
	pair := must(unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0))
	if err := unix.SetNonblock(pair[0], true); err != nil {
		t.Fatal(err)
	}
	k := &kernel{T: t, conn: os.NewFile(uintptr(pair[0]), "kernel"), theirs: os.NewFile(uintptr(pair[1]), "fuse")}
	k.memory, k.disk = must(newMemory("requests")), &slowDisk{flushing: make(chan struct{}), fails: make(chan struct{})}
	t.Cleanup(func() { k.conn.Close(); k.theirs.Close(); k.memory.Close() })
	return k
}

// open maps the memory as a new process would.
func (k *kernel) open() *device {
	d := must(openDevice("test", k.theirs, k.memory, 7))
	d.backend = k.disk
	return d
}

func (k *kernel) serve(d *device) {
	done := make(chan struct{})
	go func() { defer close(done); d.serve() }()
	k.Cleanup(func() { k.conn.Close(); <-done; d.close() })
}

// message returns a request for the first block. A write fills it with the low byte of unique.
func message(opcode uint32, unique uint64) []byte {
	m := make([]byte, writeHeader)
	binary.NativeEndian.PutUint32(m[opcodeAt:], opcode)
	binary.NativeEndian.PutUint64(m[uniqueAt:], unique)
	binary.NativeEndian.PutUint32(m[lengthAt:], pageSize)
	if opcode == fuseWrite {
		m = append(m, bytes.Repeat([]byte{byte(unique)}, pageSize)...)
	}
	return m
}

func (k *kernel) send(opcode uint32, unique uint64) { must(k.conn.Write(message(opcode, unique))) }

// expect reads the next reply and returns its body.
func (k *kernel) expect(unique uint64, errno unix.Errno) []byte {
	k.Helper()
	m := make([]byte, 2*pageSize)
	must(0, k.conn.SetReadDeadline(time.Now().Add(time.Minute)))
	m = m[:must(k.conn.Read(m))]
	if id, code := binary.NativeEndian.Uint64(m[8:]), -binary.NativeEndian.Uint32(m[4:]); id != unique || code != uint32(errno) {
		k.Fatalf("got error %d for request %d, want %d for %d", code, id, errno, unique)
	}
	return m[replyHeader:]
}

func TestReadsPassAWaitingFlush(t *testing.T) {
	k := newKernel(t)
	d := k.open()
	k.serve(d)
	k.send(fuseWrite, 1)
	k.expect(1, 0)
	k.send(fuseFsync, 2)
	<-k.disk.flushing
	k.send(fuseRead, 3)
	if got := k.expect(3, 0); !bytes.Equal(got, bytes.Repeat([]byte{1}, pageSize)) {
		t.Errorf("read %d bytes that differ from those written", len(got))
	}
	d.fail()
	k.expect(2, unix.EIO)
	k.send(fuseWrite, 4)
	if k.expect(4, unix.EIO); k.disk.writes.Load() != 1 {
		t.Error("a failed device wrote to the disk")
	}
}

func TestFailedFlushFailsTheDevice(t *testing.T) {
	k := newKernel(t)
	d, broken := k.open(), make(chan struct{})
	d.broken = func() { close(broken) }
	k.serve(d)
	k.send(fuseFsync, 1)
	<-k.disk.flushing
	k.disk.fails <- struct{}{}
	k.expect(1, unix.EIO)
	<-broken
	k.send(fuseWrite, 2)
	k.expect(2, unix.EIO)
}

func TestSuccessorFinishesARequest(t *testing.T) {
	for name, c := range map[string]struct {
		before func(d *device, slot []byte)
		errno  unix.Errno
	}{
		"received": {func(*device, []byte) {}, 0},
		// Repeating this write could overwrite a later one.
		"executed": {func(d *device, slot []byte) { atomicWord(slot, answeredAt).Store(d.answer(slot)) }, 0},
		"failed":   {func(d *device, _ []byte) { d.fail() }, unix.EIO},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKernel(t)
			killed := k.open()
			slot := killed.memory[pageSize+slotSize:]
			copy(slot[requestAt:], message(fuseWrite, 9))
			c.before(killed, slot)
			must(0, unix.Munmap(killed.memory))
			d := must(openDevice("test", k.theirs, k.memory, 0))
			d.backend = k.disk
			k.serve(d)
			k.expect(9, c.errno)
			if writes := k.disk.writes.Load(); (writes == 1) != (c.errno == 0) || d.epoch != 7 {
				t.Errorf("got %d writes in epoch %d", writes, d.epoch)
			}
		})
	}
}

func TestUnknownMemoryFormatIsRefused(t *testing.T) {
	k := newKernel(t)
	atomicWord(k.open().memory, formatAt).Store(watchedFormat + 1)
	if _, err := openDevice("test", k.theirs, k.memory, 0); err == nil {
		t.Error("the device was opened")
	}
}

func TestStepMakesTheMountMatchTheView(t *testing.T) {
	mounted, dirs := mount{Device: "a", Size: 10, Dirs: []string{"db"}}, []Dir{{Name: "db"}}
	for name, c := range map[string]struct {
		view view
		have mount
		want string
	}{
		"copy":                 {view{}, mount{}, ""},
		"waiting for its copy": {view{Serve: true}, mount{}, ""},
		"ready":                {view{Serve: true, Ready: true}, mount{}, doMount},
		"mounted":              {view{Serve: true, Device: "a", Size: 10}, mounted, ""},
		"grown":                {view{Serve: true, Device: "a", Size: 20}, mounted, doMount},
		"directory missing":    {view{Serve: true, Device: "a"}, mount{Device: "a"}, doMount},
		"max_loss changed":     {view{Serve: true, Device: "a", Record: state.Record{MaxLoss: 1}}, mounted, doMount},
		"read-only":            {view{Serve: true, Device: "a"}, mount{Device: "a", Dirs: mounted.Dirs, Errors: true}, doMount},
		"new epoch":            {view{Serve: true, Ready: true}, mounted, doMount},
		"failed and not ready": {view{Serve: true}, mounted, doUnmount},
		"deposed":              {view{}, mounted, doUnmount},
		"released":             {view{Device: "a"}, mounted, doUnmount},
		"held by a container":  {view{Device: "a"}, mount{}, doUnmount},
		"no service":           {view{Unknown: true}, mounted, ""},
	} {
		if got := chooseStep("id", c.view, dirs, c.have, c.have.Device != ""); got.Do != c.want {
			t.Errorf("%s: got step %q, want %q", name, got.Do, c.want)
		}
	}
}

// enrolled returns the data directory and the ID of a new node.
func enrolled(t *testing.T, ca *pki.CA) (dir, id string) {
	dir = t.TempDir()
	node := must(pki.CreateKey(dir))
	chain := must(ca.SignNode(must(node.CSR()), pki.NodeProfile{ID: node.ID(), Role: topology.RoleSub}))
	must(0, node.SaveCertificate(chain, ca.PEM()))
	return dir, node.ID()
}

func TestOnlyTheDisksOwnNodesMayConnect(t *testing.T) {
	// The certificates begin in the future, as they do for a board whose clock says 1970.
	later := time.Now().AddDate(1, 0, 0)
	clock := must(pki.NewClock(pki.ClockOptions{Build: later, Wall: func() time.Time { return later }}))
	ca := must(pki.NewCA("home", clock))
	copyDir, copyID := enrolled(t, ca)
	writerDir, writerID := enrolled(t, ca)
	removedDir, _ := enrolled(t, ca)
	foreignDir, foreignID := enrolled(t, must(pki.NewCA("home", clock)))
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	server := must(peerTLS(copyDir, func(disk, node string) error {
		if disk != "disk1" || node != writerID && node != foreignID {
			return errors.New("refused")
		}
		return nil
	}))
	for name, c := range map[string]struct {
		dir, disk, node string
		ok              bool
	}{
		"writer":          {writerDir, "disk1", copyID, true},
		"another disk":    {writerDir, "disk2", copyID, false},
		"another node":    {writerDir, "disk1", writerID, false},
		"removed node":    {removedDir, "disk1", copyID, false},
		"another cluster": {foreignDir, "disk1", copyID, false},
	} {
		accepted := make(chan error)
		go func() {
			raw := must(l.Accept())
			defer raw.Close()
			accepted <- tls.Server(raw, server).Handshake()
		}()
		conn, dialed := (&service{dataDir: c.dir}).dial(t.Context(), c.disk, c.node, l.Addr().String())
		if err := <-accepted; (err == nil) != c.ok {
			t.Errorf("%s: accepting returned %v, and dialing %v", name, err, dialed)
		}
		if dialed == nil {
			conn.Close()
		}
	}
}

func TestMakeDirCopiesOnce(t *testing.T) {
	from, root := t.TempDir(), t.TempDir()
	must(0, errors.Join(os.Mkdir(from+"/first", 0o700), os.MkdirAll(root+"/.db.copying/partial", 0o700)))
	if err := makeDir(t.Context(), root+"/db", from+"/missing"); err == nil || exists(root+"/db") {
		t.Fatalf("a missing source must not become an empty directory, but got %v", err)
	}
	must(0, os.MkdirAll(root+"/.db.copying/partial", 0o700))
	must(0, makeDir(t.Context(), root+"/db", from))
	must(0, os.Mkdir(from+"/later", 0o700))
	must(0, makeDir(t.Context(), root+"/db", from))
	if entries := must(os.ReadDir(root + "/db")); len(entries) != 1 || entries[0].Name() != "first" {
		t.Errorf("the copy contains %v, want only first", entries)
	}
}

package server

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
)

// The layout of a device's memfd is a format: the next release's process continues with it. See docs/dev/disks.md.
const (
	pageSize = 4096
	maxIO    = 256 << 10

	// watchedFormat has the same layout, and means that the mount relies on a journalWatch, which older releases lack.
	memoryFormat, watchedFormat = 1, 2
	// Offsets in the first page, which the slots follow.
	formatAt, failedAt, epochAt = 0, 4, 8

	// The kernel sends a file only one write or flush at a time, so the second slot is always free for reads.
	slots    = 2
	slotSize = pageSize + maxIO + pageSize
	// Offsets in a slot. The word at answeredAt is 0, or the offset of the finished reply. A write's data and a read's
	// reply start at the second page.
	answeredAt, smallReplyAt, readReplyAt, requestAt = 0, 64, pageSize - replyHeader, pageSize - writeHeader

	memorySize = pageSize + slots*slotSize
)

// From the kernel's include/uapi/linux/fuse.h.
const (
	replyHeader, writeHeader = 16, 80
	// Offsets in a request.
	opcodeAt, uniqueAt, offsetAt, lengthAt = 4, 8, 48, 56

	fuseForget, fuseGetattr, fuseOpen, fuseRead, fuseWrite, fuseRelease = 2, 3, 14, 15, 16, 18
	fuseFsync, fuseInit, fuseInterrupt, fuseDestroy, fuseBatchForget    = 20, 26, 36, 38, 42
	fuseNotifyStore                                                     = 4
)

// backend is the part of [mirror.Disk] that a device needs.
type backend interface {
	ReadAt([]byte, int64) (int, error)
	WriteAt([]byte, int64) (int, error)
	Flush() error
	Size() int64
	Fail()
}

// device answers the requests of one FUSE connection, which has a single file. The kernel copies each request into
// memory that outlives the process, so that a successor can finish it.
type device struct {
	name       string
	connection *os.File
	memory     []byte
	// epoch is the epoch in which the device was attached. It must fail before another one begins.
	epoch uint64
	// using is held for reading while a request uses the backend, which is nil if the device started as failed.
	using   sync.RWMutex
	backend backend
	// journals is nil if the disk is mounted with dirsync.
	journals atomic.Pointer[journalWatch]
	// broken is called when a write or flush has failed, and with it the device.
	broken func()
	// progress increases when a write or flush starts and when it ends, so it is odd while one is waiting.
	progress atomic.Uint64
}

// openDevice maps a device's memory, and initializes it with epoch if it is new. The pages are locked, because the
// kernel fails a request if it must fault them in for a process that is being killed.
func openDevice(name string, connection, memory *os.File, epoch uint64) (*device, error) {
	info, err := memory.Stat()
	if err == nil && info.Size() == 0 {
		err = memory.Truncate(memorySize)
	} else if err == nil && info.Size() != memorySize {
		err = errors.New("unknown size")
	}
	d := &device{name: name, connection: connection}
	if err == nil {
		d.memory, err = unix.Mmap(int(memory.Fd()), 0, memorySize,
			unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	}
	if err != nil {
		return nil, fmt.Errorf("map the requests of %s: %w", name, err)
	}
	_ = unix.Mlock(d.memory) // fails only without CAP_IPC_LOCK
	if info.Size() == 0 {
		binary.NativeEndian.PutUint64(d.memory[epochAt:], epoch)
		atomicWord(d.memory, formatAt).Store(memoryFormat)
	}
	if format := atomicWord(d.memory, formatAt).Load(); format != memoryFormat && format != watchedFormat {
		unknown := fmt.Errorf("the requests of %s have the unknown format %d", name, format)
		return nil, errors.Join(unknown, unix.Munmap(d.memory))
	}
	d.epoch = binary.NativeEndian.Uint64(d.memory[epochAt:])
	return d, nil
}

// atomicWord returns the 32 bits at an offset of shared memory, for atomic access.
func atomicWord(memory []byte, at int) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(&memory[at]))
}

func (d *device) failed() bool { return atomicWord(d.memory, failedAt).Load() != 0 }

// close frees the device after serve has returned. Other goroutines may still call fail.
func (d *device) close() {
	d.using.Lock()
	defer d.using.Unlock()
	_ = unix.Munmap(d.memory) // it is a valid mapping
	d.memory = nil
	d.connection.Close()
	if w := d.journals.Load(); w != nil {
		w.events.Close()
	}
}

// fail makes all further requests fail, also in a successor. It returns when none uses the backend anymore.
func (d *device) fail() {
	d.using.RLock()
	if d.memory != nil {
		atomicWord(d.memory, failedAt).Store(1)
	}
	d.using.RUnlock()

	// A request may be waiting for a copy, so keep failing the backend until the last one has returned.
	for !d.using.TryLock() {
		if d.backend != nil {
			d.backend.Fail()
		}
		time.Sleep(time.Millisecond)
	}
	d.using.Unlock()
}

// announceSize makes the kernel update the file's size, by storing a last byte in its page cache, which the file never
// uses. Linux 6.12 ignores an empty store.
func (d *device) announceSize() {
	message := make([]byte, replyHeader+24+1)
	binary.NativeEndian.PutUint32(message, uint32(len(message)))
	binary.NativeEndian.PutUint32(message[4:], fuseNotifyStore)
	binary.NativeEndian.PutUint64(message[replyHeader:], 1)
	binary.NativeEndian.PutUint64(message[replyHeader+8:], uint64(d.backend.Size()-1))
	binary.NativeEndian.PutUint32(message[replyHeader+16:], 1)
	_, _ = d.connection.Write(message) // on failure, growing the file system reports an error
}

// serve answers requests until the connection ends.
func (d *device) serve() {
	var workers sync.WaitGroup
	for i := range slots {
		workers.Go(func() { d.serveSlot(d.memory[pageSize+i*slotSize:][:slotSize]) })
	}
	workers.Wait()
}

// serveSlot first finishes the predecessor's request. A finished request is never executed again, because a later write
// to the same block may have passed through the other slot. Only its reply is repeated, which the kernel then ignores.
func (d *device) serveSlot(slot []byte) {
	fd := int(d.connection.Fd())
	request := slot[requestAt:]
	answered := atomicWord(slot, answeredAt)
	for {
		if binary.NativeEndian.Uint64(request[uniqueAt:]) != 0 {
			if answered.Load() == 0 {
				answered.Store(d.answer(slot))
			}
			if at := answered.Load(); at != 0 {
				length := binary.NativeEndian.Uint32(slot[at:])
				_, _ = unix.Write(fd, slot[at:][:length]) // the next read reports a broken connection
			}
			binary.NativeEndian.PutUint64(request[uniqueAt:], 0)
		}
		answered.Store(0)
		if n, err := unix.Read(fd, request); n <= 0 && err != unix.EINTR && err != unix.ENOENT {
			return
		}
	}
}

// answer executes the slot's request. It returns the offset of the reply, or 0 if the request has none.
func (d *device) answer(slot []byte) uint32 {
	order := binary.NativeEndian
	request := slot[requestAt:]
	at := smallReplyAt
	length := 0
	errno := unix.Errno(0)
	body := slot[smallReplyAt+replyHeader:][:128]
	clear(body)
	switch opcode := order.Uint32(request[opcodeAt:]); opcode {
	case fuseRead, fuseWrite, fuseFsync:
		n, err := d.transfer(opcode, slot)
		for errors.Is(err, mirror.ErrStopped) && !d.failed() {
			time.Sleep(10 * time.Millisecond) // if the process is exiting, its successor repeats the request
		}
		switch {
		case err != nil:
			errno = unix.EIO
			// After a lost write, ext4 stays read-only until it is mounted again.
			if opcode != fuseRead && atomicWord(d.memory, failedAt).CompareAndSwap(0, 1) && d.broken != nil {
				go d.broken()
			}
		case opcode == fuseRead:
			at = readReplyAt
			length = n
		case opcode == fuseWrite:
			order.PutUint32(body, uint32(n))
			length = 8
		}
	case fuseInit:
		const (
			bigWrites = 1 << 5
			maxPages  = 1 << 22
		)
		order.PutUint32(body, 7) // protocol 7.31
		order.PutUint32(body[4:], 31)
		order.PutUint32(body[12:], bigWrites|maxPages)
		order.PutUint32(body[20:], maxIO)
		order.PutUint16(body[28:], maxIO/pageSize)
		length = 64
	case fuseGetattr:
		order.PutUint64(body, 1<<30) // seconds of validity
		order.PutUint64(body[16:], 1)
		if d.backend != nil {
			order.PutUint64(body[24:], uint64(d.backend.Size()))
		}
		order.PutUint32(body[76:], unix.S_IFREG|0o600)
		order.PutUint32(body[80:], 1) // links
		length = 104
	case fuseOpen:
		const directIO = 1
		order.PutUint32(body[8:], directIO)
		length = 16
	case fuseRelease, fuseDestroy:
	case fuseForget, fuseBatchForget, fuseInterrupt:
		return 0
	default:
		errno = unix.ENOSYS
	}
	order.PutUint32(slot[at:], uint32(replyHeader+length))
	order.PutUint32(slot[at+4:], -uint32(errno))
	copy(slot[at+8:][:8], request[uniqueAt:])
	return uint32(at)
}

// transfer passes a read, write or flush to the backend.
func (d *device) transfer(opcode uint32, slot []byte) (int, error) {
	if d.failed() { // do not delay fail
		return 0, unix.EIO
	}
	if w := d.journals.Load(); w != nil && opcode == fuseFsync {
		w.beforeFlush()
	}
	d.using.RLock()
	defer d.using.RUnlock()
	offset := int64(binary.NativeEndian.Uint64(slot[requestAt+offsetAt:]))
	data := slot[pageSize:][:min(maxIO, binary.NativeEndian.Uint32(slot[requestAt+lengthAt:]))]
	switch {
	case d.failed():
		return 0, unix.EIO
	case opcode == fuseRead:
		return d.backend.ReadAt(data, offset)
	}
	d.progress.Add(1)
	defer d.progress.Add(1)
	if opcode == fuseFsync {
		return 0, d.backend.Flush()
	}
	return d.backend.WriteAt(data, offset)
}

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// The rates of a Pi 4's card, in bytes a second, come from public measurements. The time of a write that does not
	// continue the previous one comes from Raspberry Pi's rating of its cards. That of a flush is an assumption.
	cardWriteRate, cardReadRate = 25e6, 44e6
	cardSeek                    = 800 * time.Microsecond
	cardFlush                   = 10 * time.Millisecond

	cardSize  = 24 << 30
	cardMaxIO = 1 << 20
)

// card is a model of an SD card with one queue: a loop device over a FUSE file that this program serves. Small kernels lack dm-delay. The
// card never syncs the file that holds its data, so boards do not wait for each other or for this machine's disk.
type card struct {
	data             *os.File
	flushes, written atomic.Uint64
	// next is the offset at which the last write ended.
	next int64
}

// transferTime returns how long some bytes take at a rate.
func transferTime(bytes uint32, rate float64) time.Duration {
	return time.Duration(float64(bytes) / rate * float64(time.Second))
}

// waitUntil is more precise than time.Sleep, which rounds up to a millisecond.
func waitUntil(end time.Time) {
	for left := time.Until(end); left > 0; left = time.Until(end) {
		duration := unix.NsecToTimespec(left.Nanoseconds())
		_ = unix.Nanosleep(&duration, nil) // a signal ends it early
	}
}

// insertCard moves a board's data directory and volumes to a new card, which lasts until the board is off. Call it before
// the board joins.
func (c *cluster) insertCard(ctx context.Context, b *board) (err error) {
	b.card = new(card)
	loop, err := b.card.attach()
	if err != nil {
		return fmt.Errorf("create a card for %s: %w", b.Name, err)
	}
	defer func() { err = errors.Join(err, loop.Close()) }()
	return c.lab.Do(ctx, "exec", b.Name, "--", "sh", "-ec", `mkfs.ext4 -qF -m 0 -E assume_storage_prezeroed=1,nodiscard "$0"
mkdir /card
mount -o noatime "$0" /card
for dir in /var/lib/piccolo /var/lib/containers/storage/volumes; do
  mkdir -pm 700 $dir /card$dir
  mount --bind /card$dir $dir
done`, loop.Name())
}

// attach returns the card's loop device. The kernel frees it after its last user, which ends serve.
func (c *card) attach() (*os.File, error) {
	var err error
	if c.data, err = os.CreateTemp("/var/tmp", "card"); err != nil {
		return nil, err
	}
	if err := errors.Join(os.Remove(c.data.Name()), c.data.Truncate(cardSize)); err != nil {
		return nil, errors.Join(err, c.data.Close())
	}
	connection, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, errors.Join(err, c.data.Close())
	}
	root, err := mountFile(connection)
	if err != nil {
		return nil, errors.Join(err, unix.Close(connection), c.data.Close())
	}
	defer unix.Close(root)
	go c.serve(connection)
	file, err := unix.Open("/proc/self/fd/"+strconv.Itoa(root), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(file)
	if err := unix.Fstat(file, new(unix.Stat_t)); err != nil { // the kernel learns the size
		return nil, err
	}
	return attachLoop(file)
}

// mountFile returns a FUSE mount that is a single file. It has no path, so that nothing else can block on it.
func mountFile(connection int) (int, error) {
	config, err := unix.Fsopen("fuse", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(config)
	for key, value := range map[string]int{"fd": connection, "rootmode": 100600, "user_id": 0, "group_id": 0, "max_read": cardMaxIO} {
		err = errors.Join(err, unix.FsconfigSetString(config, key, strconv.Itoa(value)))
	}
	if err = errors.Join(err, unix.FsconfigCreate(config)); err != nil {
		return 0, err
	}
	return unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
}

func attachLoop(file int) (*os.File, error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(file), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for range 100 { // another program may take the free device first
		number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, err
		}
		loop, err := os.OpenFile("/dev/loop"+strconv.Itoa(number), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return loop, nil
		}
		if loop.Close(); !errors.Is(err, unix.EBUSY) {
			return nil, err
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil, unix.EBUSY
}

// From the kernel's include/uapi/linux/fuse.h.
const (
	fuseReplyHeader, fuseWriteHeader = 16, 80
	// Offsets in a request.
	fuseOpcodeAt, fuseUniqueAt, fuseOffsetAt, fuseLengthAt = 4, 8, 48, 56

	fuseGetattr, fuseOpen, fuseRead, fuseWrite, fuseFsync, fuseInit = 3, 14, 15, 16, 20, 26
)

// serve answers one request at a time, until the connection ends.
func (c *card) serve(connection int) {
	defer c.data.Close()
	defer unix.Close(connection)
	request, reply := make([]byte, 4096+cardMaxIO), make([]byte, fuseReplyHeader+cardMaxIO)
	for {
		if _, err := unix.Read(connection, request); errors.Is(err, unix.EINTR) || errors.Is(err, unix.ENOENT) {
			continue
		} else if err != nil {
			return
		}
		length, errno := c.answer(request, reply[fuseReplyHeader:])
		binary.NativeEndian.PutUint32(reply, uint32(fuseReplyHeader+length))
		binary.NativeEndian.PutUint32(reply[4:], -uint32(errno))
		copy(reply[8:fuseReplyHeader], request[fuseUniqueAt:])
		_, _ = unix.Write(connection, reply[:fuseReplyHeader+length]) // fails for requests that have no reply
	}
}

// answer executes a request, and returns the length of the reply's body.
func (c *card) answer(request, body []byte) (int, unix.Errno) {
	order := binary.NativeEndian
	offset, length := int64(order.Uint64(request[fuseOffsetAt:])), order.Uint32(request[fuseLengthAt:])
	clear(body[:128])
	began := time.Now()
	switch order.Uint32(request[fuseOpcodeAt:]) {
	case fuseRead:
		if _, err := c.data.ReadAt(body[:length], offset); err != nil {
			return 0, unix.EIO
		}
		waitUntil(began.Add(transferTime(length, cardReadRate)))
		return int(length), 0
	case fuseWrite:
		if _, err := c.data.WriteAt(request[fuseWriteHeader:][:length], offset); err != nil {
			return 0, unix.EIO
		}
		cost := transferTime(length, cardWriteRate)
		if offset != c.next {
			cost = max(cost, cardSeek)
		}
		waitUntil(began.Add(cost))
		c.next = offset + int64(length)
		c.written.Add(uint64(length))
		order.PutUint32(body, length)
		return 8, 0
	case fuseFsync:
		c.flushes.Add(1)
		waitUntil(began.Add(cardFlush))
		return 0, 0
	case fuseInit:
		const bigWrites, maxPages = 1 << 5, 1 << 22
		order.PutUint32(body, 7) // protocol 7.31
		order.PutUint32(body[4:], 31)
		order.PutUint32(body[12:], bigWrites|maxPages)
		order.PutUint32(body[20:], cardMaxIO)
		order.PutUint16(body[28:], cardMaxIO/4096)
		return 64, 0
	case fuseGetattr:
		order.PutUint64(body, 1<<30) // seconds of validity
		order.PutUint64(body[16:], 1)
		order.PutUint64(body[24:], cardSize)
		order.PutUint32(body[76:], unix.S_IFREG|0o600)
		order.PutUint32(body[80:], 1) // links
		return 104, 0
	case fuseOpen:
		const directIO = 1
		order.PutUint32(body[8:], directIO)
		return 16, 0
	}
	return 0, unix.ENOSYS
}

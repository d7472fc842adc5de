package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/scripts/lab"
)

// tick is the kernel's unit of time in /proc/PID/stat, the same on every
// Linux (USER_HZ).
const tick = 10 * time.Millisecond

// board is one host of the lab.
type board struct {
	*lab.Host
	init int // its pid, here
	api  *client.HTTP
	// disks are the figures that the kernel keeps of all the board's disks.
	disks []string
	// card is set if the board has one.
	card *card
	// returned is when it was last Ready again after a fault.
	returned time.Time
}

func (b *board) path(p string) string { return fmt.Sprintf("/proc/%d/root%s", b.init, p) }

// mustDaemon is daemon where one has to run.
func (b *board) mustDaemon() (int, error) {
	pid, err := b.Daemon()
	if err == nil && pid == 0 {
		err = fmt.Errorf("no piccolo runs on %s", b.Name)
	}
	return pid, err
}

func (b *board) signal(s syscall.Signal) error {
	pid, err := b.mustDaemon()
	if err != nil {
		return err
	}
	return syscall.Kill(pid, s)
}

// started is when the board's daemon was started, to the kernel's 10 ms.
func (b *board) started() (time.Time, error) {
	pid, err := b.mustDaemon()
	if err != nil {
		return time.Time{}, err
	}
	stat, err := processStat(pid)
	if err != nil {
		return time.Time{}, err
	}
	var since unix.Timespec
	now := time.Now()
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &since); err != nil {
		return time.Time{}, err
	}
	return now.Add(stat.start - time.Duration(since.Nano())), nil
}

// stat is what is used of /proc/PID/stat.
type stat struct {
	// cpu is the process's own time, children that of those that it has waited for.
	cpu, children time.Duration
	// start of the process since the machine's boot.
	start time.Duration
}

func processStat(pid int) (stat, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return stat{}, err
	}
	return parseStat(string(text))
}

func parseStat(text string) (stat, error) {
	// The second field is the program's name in brackets and may hold anything.
	_, rest, ok := strings.Cut(text[strings.LastIndexByte(text, '(')+1:], ") ")
	fields := strings.Fields(rest)
	if !ok || len(fields) < 20 {
		return stat{}, fmt.Errorf("read process state %.80q: too few fields", text)
	}
	var ticks [5]int64
	for i, field := range []int{11, 12, 13, 14, 19} {
		var err error
		if ticks[i], err = strconv.ParseInt(fields[field], 10, 64); err != nil {
			return stat{}, fmt.Errorf("read process state: %w", err)
		}
	}
	return stat{cpu: time.Duration(ticks[0]+ticks[1]) * tick, children: time.Duration(ticks[2]+ticks[3]) * tick, start: time.Duration(ticks[4]) * tick}, nil
}

// reading is everything of one board that the idle window looks at.
type reading struct {
	at             time.Time
	pid            int
	cpu            time.Duration
	rss, anonymous float64 // MB of 2^20 bytes
	received, sent uint64  // bytes on eth0
	written        uint64  // bytes to all its disks
}

// read takes the figures after everything written so far has reached the
// disk.
func (b *board) read() (r reading, err error) {
	if r.written, err = b.written(); err != nil {
		return r, err
	}
	if r.pid, err = b.mustDaemon(); err != nil {
		return r, err
	}
	s, err := processStat(r.pid)
	if err != nil {
		return r, err
	}
	r.at, r.cpu = time.Now(), s.cpu
	for name, to := range map[string]*float64{"VmRSS:": &r.rss, "RssAnon:": &r.anonymous} {
		kb, err := field(fmt.Sprintf("/proc/%d/status", r.pid), name, 1)
		if err != nil {
			return r, err
		}
		*to = float64(kb) / 1024
	}
	device := fmt.Sprintf("/proc/%d/net/dev", b.init)
	received, err1 := field(device, "eth0:", 1)
	sent, err2 := field(device, "eth0:", 9)
	if err := errors.Join(err1, err2); err != nil {
		return r, err
	}
	r.received, r.sent = received, sent
	return r, nil
}

// written syncs the board's disks and returns the bytes written to them so far.
func (b *board) written() (bytes uint64, err error) {
	if err := b.sync(); err != nil {
		return 0, err
	}
	for _, disk := range b.disks {
		text, err := os.ReadFile(disk)
		if err != nil {
			return 0, err
		}
		fields := strings.Fields(string(text))
		if len(fields) < 7 {
			return 0, fmt.Errorf("read %s: too few fields", disk)
		}
		// In sectors, of 512 bytes whatever the disk's own are.
		sectors, err := strconv.ParseUint(fields[6], 10, 64)
		if err != nil {
			return 0, err
		}
		bytes += sectors * 512
	}
	return bytes, nil
}

// sync writes out what the file systems of the board's disks still hold back.
func (b *board) sync() error {
	var failed error
	for _, path := range diskMounts {
		dir, err := os.Open(b.path(path))
		if err != nil {
			return err
		}
		failed = errors.Join(failed, unix.Syncfs(int(dir.Fd())), dir.Close())
	}
	return failed
}

// diskMounts are where the lab mounts a board's two disks: that of its system and of Podman, and that of piccolo's data.
var diskMounts = []string{"/.lab/system", "/.lab/data"}

// findDisks reads from the board's mounts which block devices they are.
func (b *board) findDisks() error {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", b.init))
	if err != nil {
		return err
	}
	b.disks = nil
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) > 4 && f[3] == "/" && slices.Contains(diskMounts, f[4]) {
			b.disks = append(b.disks, "/sys/dev/block/"+f[2]+"/stat")
		}
	}
	if len(b.disks) != len(diskMounts) {
		return fmt.Errorf("%s has %d disks and not %d", b.Name, len(b.disks), len(diskMounts))
	}
	return nil
}

// field reads the number in word n of the line that begins with name.
func field(path, name string, n int) (uint64, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = file.Close() }() // only read
	for lines := bufio.NewScanner(file); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if len(words) > n && words[0] == name {
			return strconv.ParseUint(words[n], 10, 64)
		}
	}
	return 0, fmt.Errorf("%s has no %s", path, name)
}

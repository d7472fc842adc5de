package capture

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"sort"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// maxExtents limits Change.Extents. Any further holes are read as zeros.
const maxExtents = 1 << 14

// checksum is that of a file as it was read.
type checksum struct {
	value uint64
	// inMemory means that the file's stamp never shows a write through a mapping.
	inMemory bool
}

// handleOf returns a path that leads to an open file itself, even if that is a symbolic link.
func handleOf(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// describe returns the change that creates an open file, without its content.
func describe(f *os.File) (Change, *unix.Stat_t, error) {
	st := new(unix.Stat_t)
	if err := unix.Fstat(int(f.Fd()), st); err != nil {
		return Change{}, nil, &fs.PathError{Op: "stat", Path: f.Name(), Err: err}
	}
	c := Change{
		Name:     f.Name(),
		Mode:     st.Mode,
		UID:      int(st.Uid),
		GID:      int(st.Gid),
		Modified: time.Unix(st.Mtim.Unix()),
		Device:   uint64(st.Rdev),
	}
	var err error
	if c.Attributes, err = attributesOf(handleOf(f)); err != nil {
		return c, nil, &fs.PathError{Op: "read the attributes of", Path: f.Name(), Err: err}
	}
	if kindOf(st) == unix.S_IFLNK {
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(int(f.Fd()), "", target)
		if err != nil {
			return c, nil, &fs.PathError{Op: "readlink", Path: f.Name(), Err: err}
		}
		c.Target = string(target[:n])
	}
	return c, st, nil
}

// attributesOf returns the extended attributes of a file, which include its ACLs and capabilities.
func attributesOf(path string) (map[string]string, error) {
	size, err := unix.Listxattr(path, nil)
	if errors.Is(err, unix.EOPNOTSUPP) || err == nil && size == 0 {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	buffer := make([]byte, 64<<10) // the kernel's limit for the list, and for each value
	if size, err = unix.Listxattr(path, buffer); err != nil {
		return nil, err
	}
	all := map[string]string{}
	for name := range strings.FieldsFuncSeq(string(buffer[:size]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Getxattr(path, name, buffer)
		if err == nil {
			all[name] = string(buffer[:n])
		} else if !errors.Is(err, unix.ENODATA) { // otherwise it was just removed
			return nil, err
		}
	}
	return all, nil
}

// sendFile passes anything but a directory to the sink. It leaves a file that has just been replaced to the next scan.
func (s *scan) sendFile(parent *directory, e *entry) error {
	handle, err := parent.open(e, unix.O_PATH) // opening a device or a pipe would have effects
	if handle == nil {
		return err
	}
	defer handle.Close()
	c, st, err := describe(handle)
	if err != nil {
		return err
	}
	current := s.stampOf(st)
	changedKind := kindOf(st) == unix.S_IFDIR || kindOf(st) == unix.S_IFSOCK
	if changedKind || !s.maySend(e, current) {
		return nil
	}
	if err := s.announce(parent); err != nil {
		return err
	}

	if names := s.links[current]; len(names) > 0 {
		c.SameAs = names[0]
	}
	if kindOf(st) == unix.S_IFREG && c.SameAs == "" {
		err = s.sendContent(e, c, handle, st)
	} else {
		err = s.send(e, c, current)
	}
	if st.Nlink > 1 {
		s.links[current] = append(s.links[current], c.Name)
	}
	return err
}

// sendContent passes a regular file to the sink. It keeps a checksum if the file may change without a new stamp.
func (s *scan) sendContent(e *entry, c Change, handle *os.File, st *unix.Stat_t) error {
	var lasting Stamp
	if s.Incremental {
		lasting = lastingStamp(e.name, st)
	}
	if s.isKnown(lasting) {
		c.Size = st.Size
		c.Stamp = lasting
		c.Omitted = true
		return s.send(e, c, s.stampOf(st))
	}

	f, err := reopen(handle)
	if err != nil {
		return err
	}
	defer f.Close()
	live := s.mode != sendAll
	system := fileSystemOf(f)
	inMemory := live && system.isInMemory()
	suspect := inMemory || live && mayHaveWriter(f)
	if suspect {
		// This write-protects the mapped pages. Some file systems cannot sync, and the checksum covers those.
		_ = unix.Fdatasync(int(f.Fd()))
	}

	// During a pause, a file is read without waiting for a tick, and may have a frozen writer.
	if s.Incremental && live && !suspect && system.hasChangeTimes() {
		c.Stamp = lasting
		c.Torn = func() bool {
			var after unix.Stat_t
			return unix.Fstat(int(f.Fd()), &after) != nil || lastingStamp(e.name, &after) != lasting
		}
	}

	c.Size = st.Size
	c.Extents = extentsOf(f, st)
	r := s.newReader(f, c.Extents, suspect)
	c.Content = r
	current := s.stampOf(st)
	if err := s.send(e, c, current); err != nil {
		return err
	}
	if suspect {
		s.sums[current] = checksum{value: r.sum.Sum64(), inMemory: inMemory}
	}
	return nil
}

// lastingStamp returns the Stamp of a file with the given base name. It leaves out the device, whose number can change
// with each boot.
func lastingStamp(name string, st *unix.Stat_t) Stamp {
	facts := make([]byte, 0, 128)
	for _, fact := range [...]int64{int64(st.Ino), st.Size, st.Mtim.Nano(), st.Ctim.Nano()} {
		facts = binary.BigEndian.AppendUint64(facts, uint64(fact))
	}
	sum := sha256.Sum256(append(facts, name...))
	return Stamp(sum[:])
}

func (v Volume) isKnown(stamp Stamp) bool {
	_, found := sort.Find(len(v.Known), func(i int) int { return bytes.Compare(stamp[:], v.Known[i][:]) })
	return found
}

// compareContent reads a file again if it has a checksum. If that differs, the file gets a new stamp.
func (s *scan) compareContent(parent *directory, e *entry, current stamp) error {
	want, suspect := s.sums[current]
	if !suspect {
		return nil
	}
	same, err := s.hasChecksum(parent, e, current, want.value)
	if !same {
		s.successors[current] = max(stamp(maphash.Comparable(s.seed, current)), firstStamp)
	}
	if !same || !want.inMemory {
		delete(s.sums, current)
	}
	return err
}

func (s *scan) hasChecksum(parent *directory, e *entry, version stamp, want uint64) (bool, error) {
	handle, err := parent.open(e, unix.O_PATH)
	if handle == nil {
		return false, err
	}
	defer handle.Close()
	_, st, err := describe(handle)
	if err != nil || s.stampOf(st) != version {
		return false, err
	}
	f, err := reopen(handle)
	if err != nil {
		return false, err
	}
	defer f.Close()
	r := s.newReader(f, extentsOf(f, st), true)
	_, err = io.Copy(io.Discard, r)
	return r.sum.Sum64() == want, err
}

// reopen opens a regular file for reading.
func reopen(handle *os.File) (*os.File, error) {
	fd, err := unix.Open(handleOf(handle), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: handle.Name(), Err: err}
	}
	return os.NewFile(uintptr(fd), handle.Name()), nil
}

// mayHaveWriter reports false only if no process has the file open or mapped for writing. The kernel grants a read
// lease only then.
func mayHaveWriter(f *os.File) bool {
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK); err != nil {
		return true
	}
	_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // closing the file releases it too
	return false
}

// fileSystem is the type of a file system, as statfs returns it.
type fileSystem uint32

const (
	unknownFileSystem fileSystem = 0
	zfsMagic          fileSystem = 0x2fc12fc1
)

func fileSystemOf(f *os.File) fileSystem {
	var st unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &st) != nil {
		return unknownFileSystem
	}
	return fileSystem(st.Type)
}

func (t fileSystem) isInMemory() bool {
	return t == unix.TMPFS_MAGIC || t == unix.RAMFS_MAGIC || t == unknownFileSystem
}

// hasChangeTimes reports whether files have a time that no program can set back. On FAT and most FUSE mounts, it only
// repeats the modification time.
func (t fileSystem) hasChangeTimes() bool {
	switch t {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC,
		unix.BCACHEFS_SUPER_MAGIC, unix.OVERLAYFS_SUPER_MAGIC, zfsMagic:
		return true
	}
	return false
}

// extentsOf returns the parts of a file that are not holes. Space that a database has reserved counts as data.
func extentsOf(f *os.File, st *unix.Stat_t) (extents []Extent) {
	hasHoles := st.Blocks*512 < st.Size
	var at int64
	for hasHoles && at < st.Size && len(extents) < maxExtents-1 {
		start, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) || err == nil && start >= st.Size { // the rest is a hole
			return extents
		} else if err != nil {
			break
		}
		end, err := f.Seek(start, unix.SEEK_HOLE)
		if err != nil || end <= start {
			break
		}
		at = min(end, st.Size)
		extents = append(extents, Extent{Offset: start, Length: at - start})
	}
	if at < st.Size {
		extents = append(extents, Extent{Offset: at, Length: st.Size - at})
	}
	return extents
}

// reader reads extents of a file. If the file has shrunk, the rest is zeros, and a later scan sees the new stamp.
type reader struct {
	*run
	file    *os.File
	extents []Extent
	// done is the number of bytes that were read from the first extent.
	done int64
	// sum is nil if it is not needed.
	sum *maphash.Hash
}

func (s *scan) newReader(f *os.File, extents []Extent, withSum bool) *reader {
	r := &reader{run: s.run, file: f, extents: extents}
	if withSum {
		r.sum = new(maphash.Hash)
		r.sum.SetSeed(s.seed)
		for _, e := range extents {
			maphash.WriteComparable(r.sum, e)
		}
	}
	return r
}

func (r *reader) Read(b []byte) (int, error) {
	if len(r.extents) == 0 {
		return 0, io.EOF
	} else if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	r.Progress()
	e := r.extents[0]
	b = b[:min(int64(len(b)), e.Length-r.done)]
	n, err := r.file.ReadAt(b, e.Offset+r.done)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	clear(b[n:])
	if r.sum != nil {
		_, _ = r.sum.Write(b) // never fails
	}
	r.done += int64(len(b))
	if r.done == e.Length {
		r.extents = r.extents[1:]
		r.done = 0
	}
	return len(b), nil
}

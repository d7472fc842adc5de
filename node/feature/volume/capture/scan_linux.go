package capture

import (
	"context"
	"errors"
	"hash/maphash"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// mode selects the differences that a scan passes to the sink.
type mode int

const (
	sendNothing mode = iota
	// sendSteady sends deletions, and the files that still have the stamp with which an earlier scan first saw them.
	sendSteady
	sendAll
)

// stamp identifies a version of a file. The names of a hard link share it.
type stamp uint64

const (
	none stamp = iota
	// outdated is the stamp of a directory that was sent while it changed, because a file in it needed it.
	outdated
	firstStamp
)

// entry is what is known about a name.
type entry struct {
	name string
	// first is the stamp with which it was first seen, and sent the one under which the sink has it.
	first, sent stamp
	// size is that of the content that the sink has, or NoContent.
	size int64
	// children is nil unless the entry is a directory.
	children *listing
}

func newEntry(name string) entry { return entry{name: name, size: NoContent} }

// volume is a Volume and what its sink has received.
type volume struct {
	Volume
	root entry
	// links has the names in the sink of each file with several names.
	links map[stamp][]string
	// sums has the checksums of the files that may have changed without a new stamp.
	sums map[stamp]checksum
	// successors gives a new stamp to each file that has done so.
	successors map[stamp]stamp
}

func newVolume(v Volume) *volume {
	return &volume{
		Volume:     v,
		root:       newEntry(v.Name),
		links:      map[stamp][]string{},
		sums:       map[stamp]checksum{},
		successors: map[stamp]stamp{},
	}
}

// findings is the result of a scan.
type findings struct {
	// difference means that a sink did not have the state that the scan saw. sent means that one got a change.
	difference, sent bool
	// wait is how long the files that were seen for the first time must keep their stamps.
	wait time.Duration
}

// scan is one pass over one volume.
type scan struct {
	*run
	*volume
	*findings
	mode       mode
	packBuffer []byte
}

// directory is an open directory above the file that a scan visits. Files are opened relative to it, so that a
// container cannot redirect the scan with a symbolic link.
type directory struct {
	parent *directory
	file   *os.File
	// path is empty for the directory that contains the root.
	path  string
	entry *entry
	// announced means that the sink has received it in this scan.
	announced bool
}

func (d *directory) pathOf(e *entry) string {
	if d.path == "" {
		return e.name
	}
	return d.path + "/" + e.name
}

// open opens a file in d without following a link. It returns nil if the file is gone, or is no longer a directory.
func (d *directory) open(e *entry, flags int) (*os.File, error) {
	fd, err := unix.Openat(int(d.file.Fd()), e.name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	switch {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ELOOP):
		return nil, nil
	case err != nil:
		return nil, &fs.PathError{Op: "open", Path: d.pathOf(e), Err: err}
	}
	return os.NewFile(uintptr(fd), d.pathOf(e)), nil
}

func kindOf(st *unix.Stat_t) uint32 { return st.Mode & unix.S_IFMT }

// stampOf returns the stamp of a file's present version.
func (s *scan) stampOf(st *unix.Stat_t) stamp {
	facts := [...]int64{
		int64(st.Dev), int64(st.Ino), st.Size, int64(st.Mode), int64(st.Nlink), st.Mtim.Nano(), st.Ctim.Nano(),
	}
	current := max(stamp(maphash.Comparable(s.seed, facts)), firstStamp)
	for s.successors[current] != none {
		current = s.successors[current]
	}
	return current
}

// visit compares a file with what the sink has, and sends it if the mode allows.
func (s *scan) visit(parent *directory, e *entry) error {
	if s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	s.Progress()
	var st unix.Stat_t
	err := unix.Fstatat(int(parent.file.Fd()), e.name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if errors.Is(err, unix.ENOENT) {
		return s.forget(parent, e)
	} else if err != nil {
		return &fs.PathError{Op: "stat", Path: parent.pathOf(e), Err: err}
	}

	isDirectory := kindOf(&st) == unix.S_IFDIR
	isSocket := kindOf(&st) == unix.S_IFSOCK
	changedKind := isSocket || isDirectory != (e.children != nil)
	if changedKind && e.first != none {
		if err := s.forget(parent, e); err != nil || s.mode == sendNothing {
			return err
		}
	}
	if isSocket { // it is useless without its server, which creates it again
		return nil
	}
	if err := s.compareContent(parent, e, s.stampOf(&st)); err != nil {
		return err
	}

	current := s.stampOf(&st)
	differs := current != e.sent
	s.difference = s.difference || differs
	wanted := differs && s.maySend(e, current)
	if e.first == none {
		e.first = current
		s.wait = max(s.wait, s.timeToSettle(&st))
	}
	if isDirectory {
		return s.visitDirectory(parent, e, wanted)
	} else if wanted {
		return s.sendFile(parent, e)
	}
	return nil
}

// maySend reports whether a later change of the file is certain to change its stamp.
func (s *scan) maySend(e *entry, current stamp) bool {
	return s.mode == sendAll || s.mode == sendSteady && current == e.first
}

// timeToSettle returns how long a file must keep its stamp before it is read.
func (s *scan) timeToSettle(st *unix.Stat_t) time.Duration {
	changed := time.Unix(st.Ctim.Unix())
	hasWholeSeconds := changed.Nanosecond() == 0
	if hasWholeSeconds || time.Since(changed).Abs() < s.quietTime {
		return max(s.quietTime, tick)
	}
	return tick
}

func (s *scan) visitDirectory(parent *directory, e *entry, wanted bool) error {
	if e.children == nil {
		e.children = new(listing)
	}
	f, err := parent.open(e, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	} else if f == nil {
		return s.forget(parent, e)
	}
	defer f.Close()
	d := &directory{parent: parent, file: f, path: parent.pathOf(e), entry: e}
	if wanted {
		if err := s.announce(d); err != nil {
			return err
		}
	}

	names, err := f.Readdirnames(0)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a directory that was just removed is empty
		return err
	}
	slices.Sort(names)
	names = slices.Compact(names) // a rename can list a name twice
	children, err := s.updateChildren(d, names)
	if err != nil {
		return err
	}
	for i := range children {
		if err := s.visit(d, &children[i]); err != nil {
			return err
		}
	}
	s.packBuffer = e.children.pack(children, s.packBuffer)
	return nil
}

// updateChildren returns the entries of a directory, changed to match its sorted names if the mode allows.
func (s *scan) updateChildren(d *directory, names []string) ([]entry, error) {
	old := d.entry.children.unpack()
	if slices.EqualFunc(old, names, func(e entry, name string) bool { return e.name == name }) {
		return old, nil
	}
	s.difference = true
	if s.mode == sendNothing {
		return old, nil
	}
	children := make([]entry, len(names))
	for i, name := range names {
		children[i] = newEntry(name)
	}
	for _, e := range old {
		if i, exists := slices.BinarySearch(names, e.name); exists {
			children[i] = e
		} else if err := s.forget(d, &e); err != nil {
			return nil, err
		}
	}
	return children, nil
}

// forget deletes a file from the sink. Its name then counts as new.
func (s *scan) forget(parent *directory, e *entry) error {
	s.difference = true
	if s.mode == sendNothing {
		return nil
	}
	if e.sent != none {
		if err := s.announce(parent); err != nil {
			return err
		}
		if err := s.deleteTree(parent.pathOf(e), e); err != nil {
			return err
		}
	}
	*e = newEntry(e.name)
	return nil
}

func (s *scan) deleteTree(path string, e *entry) error {
	if e.sent == none {
		return nil
	}
	c := Change{Name: path, Deleted: true, Mode: unix.S_IFREG}
	if e.children != nil {
		c.Mode = unix.S_IFDIR
		for _, child := range e.children.unpack() {
			if err := s.deleteTree(path+"/"+child.name, &child); err != nil {
				return err
			}
		}
	}
	return s.send(e, c, none)
}

// announce passes a directory and those above it to the sink, once in each scan. A change in a directory needs that
// even if the directory is unchanged, because applying the change alters the directory's time.
func (s *scan) announce(d *directory) error {
	if d.announced {
		return nil
	}
	d.announced = true
	if err := s.announce(d.parent); err != nil {
		return err
	}
	c, st, err := describe(d.file)
	if err != nil {
		return err
	}
	current := s.stampOf(st)
	if !s.maySend(d.entry, current) {
		current = outdated
	}
	return s.send(d.entry, c, current)
}

// send passes a change of e to the sink, which then has the version with the given stamp.
func (s *scan) send(e *entry, c Change, version stamp) error {
	if names, linked := s.links[e.sent]; linked {
		s.links[e.sent] = slices.DeleteFunc(names, func(name string) bool { return name == c.Name })
	}
	c.Replaces = e.size
	e.size = NoContent
	if c.Content != nil || c.Omitted {
		e.size = c.Size
	}
	e.sent = version
	s.sent = true
	s.Progress()
	return s.Sink(c)
}

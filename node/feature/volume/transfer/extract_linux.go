package transfer

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
	"piccolo.io/piccolo/node/host/disk"
)

const (
	// maxWindow limits the memory that a zstd stream may demand, and maxFile the size of a file including its holes.
	maxWindow = 64 << 20
	maxFile   = 4 << 40
	// maxDepth limits the nesting of directories.
	maxDepth = 256
	// maxAttributes limits the extended attributes and ACLs of a directory, which stay in memory while it is open.
	maxAttributes = 64 << 10
	// block is the size of the smallest hole. checkEvery is the number of bytes between checks of the free space.
	block      = 4096
	checkEvery = 4 << 20
	// largeFile is the size from which a file is written to the disk at once.
	largeFile = 1 << 20
)

// extract unpacks a tar archive, which may be compressed, into dir. It reads in to the end, and never writes outside
// dir. It returns the archive's record of deliveries, if it has one.
func extract(ctx context.Context, dir string, in io.Reader, o Options) (record []byte, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	x := &extractor{
		ctx:         ctx,
		root:        root,
		strip:       o.Strip,
		only:        cmp.Or(string(o.Only), "."),
		skipDevices: o.SkipDevices,
		noReserve:   o.NoReserve,
		mayBeEmpty:  o.Continue,
		buffer:      make([]byte, 64*block),
	}
	defer x.closeParent()
	switch err = x.extractAll(in); {
	case err == nil:
		return x.record, nil
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return nil, api.Conflictf("not enough disk space or inodes: an import leaves at least %s free",
			op.Bytes(Reserve)).
			WithHint("free up space, for example with `podman image prune --all`")
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, api.Invalidf("the archive is truncated, or is not a tar file")
	}
	return nil, api.Invalidf("cannot extract the archive: %w", err)
}

type extractor struct {
	noReserve   bool
	ctx         context.Context
	root        *os.Root
	strip       int
	only        string
	skipDevices bool
	mayBeEmpty  bool
	buffer      []byte
	// open holds the directories around the current entry. Their attributes are set after their contents are written.
	open []*tar.Header
	// parent is the directory of the previous entry if that was a regular file, and parentName its path.
	parent     *os.File
	parentName string
	// unchecked is the number of bytes written since the free space was checked.
	unchecked int
	// record is the record of deliveries, as far as it has been read.
	record []byte
}

func decompress(in io.Reader) (io.ReadCloser, error) {
	r := bufio.NewReaderSize(in, 64<<10)
	switch magic, _ := r.Peek(4); { // a later read fails too
	case bytes.HasPrefix(magic, []byte{0x1f, 0x8b}):
		return gzip.NewReader(r)
	case bytes.Equal(magic, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		d, err := zstd.NewReader(
			r,
			zstd.WithDecoderConcurrency(1),
			zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxMemory(maxWindow),
		)
		if err != nil {
			return nil, err
		}
		return d.IOReadCloser(), nil
	}
	return io.NopCloser(r), nil
}

// extractAll extracts every entry, and then checks that only zeros follow the archive's end marker.
func (x *extractor) extractAll(in io.Reader) error {
	plain, err := decompress(in)
	if err != nil {
		return err
	}
	defer plain.Close()
	archive := tarstream.NewReader(plain)
	found := false
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		name := h.Name
		written, err := x.extractEntry(h, archive)
		if err != nil {
			return fmt.Errorf("%.200q: %w", name, err)
		}
		found = found || written
	}
	if !found && !x.mayBeEmpty {
		return errors.New("it contains no files")
	}
	for { // verifies the checksum of a compressed archive
		n, err := plain.Read(x.buffer)
		switch {
		case !isZero(x.buffer[:n]):
			return errors.New("it has data after its end marker")
		case errors.Is(err, io.EOF):
			return x.finishDirs("")
		case err != nil:
			return err
		}
	}
}

func isZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// localPath returns the path of an entry in the volume, or "" if all of it is stripped.
func (x *extractor) localPath(name string) (string, error) {
	parts := strings.FieldsFunc(name, func(r rune) bool { return r == '/' })
	switch {
	case path.IsAbs(name), slices.Contains(parts, ".."):
		return "", errors.New("the path leads outside the volume")
	case len(parts) > maxDepth || len(name) > maxName:
		return "", fmt.Errorf("the path is too long: the limit is %d bytes and %d levels", maxName, maxDepth)
	case len(parts) < x.strip:
		return "", nil
	}
	return path.Clean(strings.Join(parts[x.strip:], "/")), nil
}

// extractEntry creates one entry of the archive. written is false if the entry was skipped.
func (x *extractor) extractEntry(h *tar.Header, content io.Reader) (written bool, err error) {
	if h.Typeflag == tar.TypeXGlobalHeader {
		x.collectRecord(h)
		return false, nil
	}
	if h.Typeflag == tarstream.TypeLabel {
		return false, checkLabel(h)
	}
	isDevice := h.Typeflag == tar.TypeChar || h.Typeflag == tar.TypeBlock
	if x.skipDevices && isDevice {
		return false, nil
	}
	if h.Name, err = x.localPath(h.Name); err != nil {
		return false, err
	}
	nameless := h.Name == "" || h.Name == "."
	if h.Typeflag != tar.TypeDir && nameless {
		return false, errors.New("nothing is left of its name")
	} else if h.Name == "" {
		return false, nil
	}

	if !Below(h.Name, x.only) && !Below(x.only, h.Name) {
		return false, nil
	}
	if tarstream.RevisionOf(h).Deleted {
		x.closeParent()
		return false, errors.Join(x.finishDirs(h.Name), x.root.RemoveAll(h.Name))
	}

	if err := errors.Join(x.finishDirs(h.Name), x.accountSpace(block)); err != nil {
		return false, err
	}
	if h.Typeflag == tar.TypeReg || h.Typeflag == tar.TypeGNUSparse {
		return true, x.extractFile(h, content)
	}
	x.closeParent()
	if err := x.root.MkdirAll(path.Dir(h.Name), 0o755); err != nil {
		return false, err
	}
	// A later entry replaces an earlier one. It never writes through a link.
	old, statErr := x.root.Lstat(h.Name)
	exists := statErr == nil
	bothDirectories := exists && old.IsDir() && h.Typeflag == tar.TypeDir
	if exists && !bothDirectories {
		if err := x.root.Remove(h.Name); err != nil {
			return false, err
		}
	} else if bothDirectories {
		if err := x.reopenDir(h.Name); err != nil {
			return false, err
		}
	}

	switch h.Typeflag {
	case tar.TypeDir:
		records, err := attributeRecords(h)
		if err != nil {
			return false, err
		}
		x.open = append(x.open, &tar.Header{
			Typeflag:   h.Typeflag,
			Name:       strings.Clone(h.Name),
			Uid:        h.Uid,
			Gid:        h.Gid,
			Mode:       h.Mode,
			ModTime:    h.ModTime,
			PAXRecords: records,
		})
		return true, x.root.MkdirAll(h.Name, 0o700)
	case tar.TypeLink:
		target, err := x.localPath(h.Linkname)
		if err != nil {
			return false, err
		}
		if !Below(target, x.only) {
			return false, fmt.Errorf("it is a hard link to %.200q, which is not extracted", target)
		}
		err = x.root.Link(target, h.Name)
		if x.skipDevices && errors.Is(err, fs.ErrNotExist) { // another name of a device node
			return false, nil
		}
		return true, err
	case tar.TypeSymlink: // only a container follows it, so it may point anywhere
		err = x.root.Symlink(h.Linkname, h.Name)
	case tar.TypeFifo:
		err = x.withResolvedParent(h.Name, func(name string) error { return unix.Mkfifo(name, 0o600) })
	case tar.TypeChar, tar.TypeBlock:
		err = errors.New("device nodes are not allowed")
	default:
		err = fmt.Errorf("unsupported entry type %q", h.Typeflag)
	}
	if err != nil {
		return false, err
	}
	return true, x.setAttributes(h)
}

// checkLabel refuses the index of a backup, which would replace a volume with a list of its files.
func checkLabel(h *tar.Header) error {
	if h.Name == tarstream.IndexLabel {
		return errors.New("it is the index of a backup, which only `piccolo volume restore` can read")
	}
	return nil
}

// reopenDir prepares a directory that an archive lists again for more entries. It removes the attributes of the earlier
// entry, because new files would inherit a default ACL.
func (x *extractor) reopenDir(name string) error {
	return x.withResolvedParent(name, func(path string) error {
		size, _ := unix.Llistxattr(path, x.buffer[:maxAttributes]) // not every file system has attributes
		for key := range strings.SplitSeq(string(x.buffer[:max(size, 0)]), "\x00") {
			if key == "" || key == "security.selinux" {
				continue
			}
			err := unix.Lremovexattr(path, key)
			// A file system can list attributes of its own, such as system.nfs4_acl, that cannot be removed.
			builtIn := errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENODATA)
			if err != nil && !builtIn {
				return fmt.Errorf("remove attribute %.80q: %w", key, err)
			}
		}
		return nil
	})
}

// attributeRecords returns the PAX records that setAttributes reads. They are cloned, because all records of a header
// share one string.
func attributeRecords(h *tar.Header) (map[string]string, error) {
	records := map[string]string{}
	size := 0
	for key, value := range h.PAXRecords {
		if !strings.HasPrefix(key, xattr) && !strings.HasPrefix(key, acl) {
			continue
		}
		if size += len(key) + len(value); size > maxAttributes {
			return nil, fmt.Errorf("its extended attributes are too large: the limit is %d KiB", maxAttributes>>10)
		}
		records[strings.Clone(key)] = strings.Clone(value)
	}
	return records, nil
}

// finishDirs sets the attributes of the open directories that do not contain name, or of all of them for "".
func (x *extractor) finishDirs(name string) error {
	for len(x.open) > 0 {
		dir := x.open[len(x.open)-1]
		belowRoot := dir.Name == "." && name != "" && name != "."
		if belowRoot || strings.HasPrefix(name, dir.Name+"/") {
			break
		}
		if err := x.setAttributes(dir); err != nil {
			return fmt.Errorf("directory %.200q: %w", dir.Name, err)
		}
		x.open = x.open[:len(x.open)-1]
	}
	return nil
}

// accountSpace accounts for n more bytes. It fails before the disk is full, because the node needs that disk too.
func (x *extractor) accountSpace(n int) error {
	if x.unchecked += n; x.unchecked < checkEvery || x.noReserve {
		return x.ctx.Err()
	}
	x.unchecked = 0
	free, _, err := disk.Space(x.root.Name())
	if err == nil && free < Reserve {
		return unix.ENOSPC
	}
	return err
}

// extractFile creates a regular file. Most entries are such files, so it resolves their directory only once.
func (x *extractor) extractFile(h *tar.Header, content io.Reader) error {
	if h.Size > maxFile {
		return fmt.Errorf("the file is too large: the limit is %d TiB", maxFile>>40)
	}
	if err := cmp.Or(checkAttributes(h), x.openParent(path.Dir(h.Name))); err != nil {
		return err
	}
	f, err := x.createInParent(h.Name)
	if errors.Is(err, fs.ErrExist) { // a later entry replaces an earlier one, and never writes through a link
		if err = x.root.Remove(h.Name); err == nil {
			f, err = x.createInParent(h.Name)
		}
	}
	if err != nil {
		return err
	}
	if err = x.writeContent(f, h, content); err == nil {
		err = cmp.Or(f.Chown(h.Uid, h.Gid), f.Chmod(modeOf(h))) // in the order of setAttributes
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return setExtendedAndTime(x.parent, h)
}

func (x *extractor) openParent(name string) (err error) {
	if x.parent != nil && x.parentName == name {
		return nil
	}
	x.closeParent()
	if err := x.root.MkdirAll(name, 0o755); err != nil {
		return err
	}
	x.parentName = name
	x.parent, err = disk.OpenIn(x.root, name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	return err
}

func (x *extractor) closeParent() {
	if x.parent != nil {
		_ = x.parent.Close() // read-only
		x.parent = nil
	}
}

func (x *extractor) createInParent(name string) (*os.File, error) {
	for {
		fd, err := unix.Openat(int(x.parent.Fd()), path.Base(name), unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
		if err == nil {
			return os.NewFile(uintptr(fd), name), nil
		} else if err != unix.EINTR {
			return nil, &fs.PathError{Op: "create", Path: name, Err: err}
		}
	}
}

// writeContent fills a new file, and keeps the holes of a sparse one.
func (x *extractor) writeContent(f *os.File, h *tar.Header, content io.Reader) error {
	// Zeros in other files stay allocated: a database reserves space that way.
	sparse := tarstream.IsSparse(h)
	step := len(x.buffer)
	if sparse {
		step = block
		if err := f.Truncate(h.Size); err != nil {
			return err
		}
	}
	for at := int64(0); at < h.Size; {
		data := x.buffer[:min(int64(step), h.Size-at)]
		if _, err := io.ReadFull(content, data); err != nil {
			return err
		}
		if !sparse || !isZero(data) {
			if _, err := f.WriteAt(data, at); err != nil {
				return err
			}
			if err := x.accountSpace(len(data)); err != nil {
				return err
			}
		}
		at += int64(len(data))
	}
	if h.Size >= largeFile { // the disk then works during the download, instead of after it
		_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // the sync at the end reports errors
	}
	return nil
}

// withResolvedParent calls do with a path for name whose directory has been resolved inside the root. do must not
// follow a symlink.
func (x *extractor) withResolvedParent(name string, do func(string) error) error {
	dir, err := disk.OpenIn(x.root, path.Dir(name), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), path.Base(name)))
}

// checkAttributes returns an error if setAttributes cannot apply a header.
func checkAttributes(h *tar.Header) error {
	if min(h.Uid, h.Gid) < 0 || int64(max(h.Uid, h.Gid)) >= math.MaxUint32 {
		return fmt.Errorf("invalid owner %d:%d", h.Uid, h.Gid)
	}
	for _, kind := range []string{"access", "default"} {
		text := h.PAXRecords[acl+kind] // has a mask unless it only repeats the mode
		exceedsMode := text != "" && (kind == "default" || strings.Contains(text, "mask:"))
		if exceedsMode && h.PAXRecords[xattr+"system.posix_acl_"+kind] == "" {
			return errors.New("ACLs in text form are not supported: " +
				"create the archive with --xattrs --xattrs-include='*' instead of --acls")
		}
	}
	return nil
}

func modeOf(h *tar.Header) fs.FileMode { return h.FileInfo().Mode() &^ fs.ModeType }

// setAttributes sets an entry's owner, mode, extended attributes and time. The owner comes first, because changing it
// clears the setuid bit and the capabilities.
func (x *extractor) setAttributes(h *tar.Header) error {
	if err := checkAttributes(h); err != nil {
		return err
	}
	if err := x.root.Lchown(h.Name, h.Uid, h.Gid); err != nil {
		return err
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := x.root.Chmod(h.Name, modeOf(h)); err != nil {
			return err
		}
	}
	parent, err := disk.OpenIn(x.root, path.Dir(h.Name), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer parent.Close()
	return setExtendedAndTime(parent, h)
}

// setExtendedAndTime sets the extended attributes and the time of an entry in parent. It does not follow a symlink.
func setExtendedAndTime(parent *os.File, h *tar.Header) error {
	name := path.Base(h.Name)
	for key, value := range h.PAXRecords {
		if key, ok := tarstream.AttributeName(key); ok && key != "security.selinux" {
			if err := unix.Lsetxattr(pathOf(parent)+"/"+name, key, []byte(value), 0); err != nil {
				return fmt.Errorf("set attribute %.80q: %w", key, err)
			}
		}
	}
	modified, err := unix.TimeToTimespec(h.ModTime)
	if err != nil { // after 2038 on a 32-bit node
		return nil
	}
	return unix.UtimesNanoAt(int(parent.Fd()), name, []unix.Timespec{modified, modified}, unix.AT_SYMLINK_NOFOLLOW)
}

// xattr starts the PAX record of an extended attribute, and acl that of an ACL in text form.
const (
	xattr = tarstream.AttributePrefix
	acl   = "SCHILY.acl."
)

package files

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/workload"
)

// fill creates the host path that u fills, unless it exists. The leader fills a protected volume.
func (f *Files) fill(ctx context.Context, i workload.Instance, u fileUse) error {
	own := workload.OwnPath(i.App, u.Fills)
	if _, err := os.Lstat(own); err == nil || i.Homes[own].Dir != "" {
		return nil
	}
	content, err := f.content(ctx, u)
	if err != nil {
		return err
	}
	f.unpacking.Lock()
	defer f.unpacking.Unlock()
	return f.opts.Fill(ctx, own, bytes.NewReader(content))
}

// unpack creates the read-only directory of u, unless it exists. It appears only when it is complete and on the disk.
func (f *Files) unpack(ctx context.Context, u fileUse) error {
	dir, err := f.Path(u.kind, u.SecretUse)
	if err != nil {
		return err
	}
	if u.SingleFile() {
		dir = filepath.Dir(dir)
	}
	if u.layered() {
		return f.unpackLayers(ctx, u, dir)
	}
	f.unpacking.Lock()
	defer f.unpacking.Unlock()
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	content, err := f.content(ctx, u)
	if err != nil {
		return err
	}
	temp := f.scratch()
	defer func() { _ = remove(temp) }() // the next one tries again
	if err := cmp.Or(remove(temp), os.MkdirAll(temp, 0o700)); err != nil {
		return err
	}
	if err := extract(temp, content); err != nil {
		return fmt.Errorf("unpack the directory: %w", err)
	}
	return publish(ctx, temp, dir)
}

// publish renames an unpacked directory once it is on the disk. A sync for each file would take minutes on an SD card.
func publish(ctx context.Context, temp, dir string) error {
	if err := machine.Settle(ctx, temp); err != nil {
		return err
	}
	return os.Rename(temp, dir)
}

// scratch returns the path of a directory while it is incomplete. The caller must hold f.unpacking.
func (f *Files) scratch() string { return filepath.Join(f.opts.Directories, ".partial") }

// remove deletes a directory. The daemon may change owners, but not write to the directories of other users.
func remove(dir string) error {
	_ = filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error { // RemoveAll reports what remains
		if err == nil && d.IsDir() {
			_ = os.Lchown(name, os.Geteuid(), -1)
			_ = os.Chmod(name, 0o700)
		}
		return nil
	})
	return os.RemoveAll(dir)
}

// extractor unpacks untrusted archives into a directory.
type extractor struct {
	root *os.Root
	// bytes and files are what remains of the limits.
	bytes int64
	files int
	// dirs has the directories, whose attributes are set last.
	dirs map[string]*tar.Header
	// parent is the directory of the previous entry, and parentName its path. Most entries share it.
	parent     *os.Root
	parentName string
	buffer     []byte
}

func newExtractor(root *os.Root, maxBytes int64, maxFiles int) *extractor {
	return &extractor{
		root: root, bytes: maxBytes, files: maxFiles, dirs: map[string]*tar.Header{}, buffer: make([]byte, 32<<10),
	}
}

// extract unpacks a tar.gz archive.
func extract(dir string, content []byte) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	x := newExtractor(root, workload.MaxDirectoryBytes, workload.MaxDirectoryFiles)
	if err := x.archive(bytes.NewReader(content)); err != nil {
		return err
	}
	return x.finish()
}

func (x *extractor) archive(compressed io.Reader) error {
	plain, err := gzip.NewReader(compressed)
	if err != nil {
		return err
	}
	defer x.closeParent()
	for archive := tar.NewReader(plain); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		x.bytes -= max(h.Size, 0)
		x.files--
		if x.bytes < 0 || x.files < 0 {
			return errors.New("it is too large")
		}
		if err := x.entry(h, archive); err != nil {
			return err
		}
	}
}

// openParent creates and opens the directory of an entry, unless it is open.
func (x *extractor) openParent(name string) (err error) {
	if x.parent != nil && x.parentName == name {
		return nil
	}
	x.closeParent()
	if err := x.root.MkdirAll(name, 0o700); err != nil {
		return err
	}
	x.parentName = name
	x.parent, err = x.root.OpenRoot(name)
	return err
}

func (x *extractor) closeParent() {
	if x.parent != nil {
		_ = x.parent.Close() // read-only
		x.parent = nil
	}
}

func (x *extractor) entry(h *tar.Header, content io.Reader) error {
	switch err := x.openParent(path.Dir(h.Name)); {
	case err != nil:
		return err
	case h.Typeflag == tar.TypeDir:
		x.dirs[path.Clean(h.Name)] = &tar.Header{Mode: h.Mode, Uid: h.Uid, Gid: h.Gid, ModTime: h.ModTime}
		return x.root.MkdirAll(h.Name, 0o700)
	case h.Typeflag == tar.TypeSymlink: // only a container follows it
		return x.root.Symlink(h.Linkname, h.Name)
	case h.Typeflag != tar.TypeReg:
		return fmt.Errorf("%.200q is not a file, directory or symbolic link", h.Name)
	}
	name := path.Base(h.Name)
	file, err := disk.OpenIn(x.parent, name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	withoutReadFrom := struct{ io.Writer }{file} // that method allocates a buffer for each file
	_, err = io.CopyBuffer(withoutReadFrom, content, x.buffer)
	return cmp.Or(err, setAttributes(x.parent, name, h), file.Close())
}

// setAttributes sets the owner last, because the daemon cannot change another user's file.
func setAttributes(in *os.Root, name string, h *tar.Header) error {
	err := in.Chmod(name, fs.FileMode(h.Mode).Perm())
	if h.ModTime.Unix() > 0 {
		_ = in.Chtimes(name, h.ModTime, h.ModTime) // fails after 2038 on a 32-bit node
	}
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	return in.Lchown(name, h.Uid, h.Gid)
}

// finish sets the attributes of the directories.
func (x *extractor) finish() error {
	return filepath.WalkDir(x.root.Name(), func(file string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		name, _ := filepath.Rel(x.root.Name(), file) // file is below the root
		h := cmp.Or(x.dirs[name], &tar.Header{Mode: 0o755})
		if h.Mode&0o004 != 0 { // the daemon and Podman may have to create mount points
			h.Uid, h.Gid = 0, 0
			h.Mode |= 0o111
		}
		return setAttributes(x.root, name, h)
	})
}

// keepDirectories removes the directories that are not in names, unless a newer plan than the given one may use them.
func (f *Files) keepDirectories(names map[string]bool, plan int) error {
	f.unpacking.Lock()
	defer f.unpacking.Unlock()
	f.mu.Lock()
	outdated := f.plan != plan
	f.mu.Unlock()
	entries, _ := os.ReadDir(f.opts.Directories) // missing until it is needed
	for _, e := range entries {
		dir := filepath.Join(f.opts.Directories, e.Name())
		if names[e.Name()] || strings.HasPrefix(dir, f.scratch()) {
			continue
		} else if outdated {
			return errOlder
		}
		if err := cmp.Or(remove(f.scratch()), os.Rename(dir, f.scratch()), remove(f.scratch())); err != nil {
			return err
		}
	}
	return nil
}

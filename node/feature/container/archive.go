package container

import (
	"archive/tar"
	"cmp"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	securejoin "github.com/cyphar/filepath-securejoin"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/disk"
)

// tree is the file system of a container or of the user's machine.
type tree struct {
	// top is the path of its root. open opens one of its directories by an absolute path without symlinks.
	top  string
	open func(dir string) (*os.Root, error)
	// uid and gid own new files; -1 means this process.
	uid, gid int
	// The paths that callers use have the prefix at in place of as.
	at, as string
}

// locate follows the symlinks in path without leaving the tree, and returns the directory and name of the result.
func (t tree) locate(path string) (dir *os.Root, name string, err error) {
	full, err := securejoin.SecureJoin(t.top, t.as+strings.TrimPrefix(path, t.at))
	if err != nil {
		return nil, "", err
	}
	parent, name := filepath.Split(filepath.Join("/", strings.TrimPrefix(full, t.top)))
	dir, err = t.open(parent)
	return dir, cmp.Or(name, "."), err
}

// pack writes a file or directory as a tar archive. It skips devices, sockets and pipes in a directory.
func (t tree) pack(w io.Writer, path string) error {
	dir, name, err := t.locate(path)
	if err != nil {
		return explain("read", path, err)
	}
	defer dir.Close()
	archive := tar.NewWriter(w)
	err = fs.WalkDir(anyNames{dir}, name, func(file string, d fs.DirEntry, err error) error {
		rel, _ := filepath.Rel(name, file) // file is below name
		switch {
		case err != nil:
		case d.Type()&^(fs.ModeDir|fs.ModeSymlink) == 0:
			err = add(archive, dir, file, filepath.Join(nameOf(path), rel))
		case file == name:
			err = errors.New("not a regular file or directory")
		}
		return explain("read", filepath.Join(path, rel), err)
	})
	if err != nil {
		return err
	}
	return archive.Close()
}

// anyNames is like os.Root.FS, but also accepts names that are not UTF-8.
type anyNames struct{ *os.Root }

// Open opens a directory.
func (a anyNames) Open(name string) (fs.File, error) {
	return disk.OpenIn(a.Root, name, os.O_RDONLY|syscall.O_DIRECTORY, 0)
}

// add writes the entry of one file under the given name.
func add(archive *tar.Writer, dir *os.Root, file, name string) error {
	info, err := dir.Lstat(file)
	if err != nil {
		return err
	}
	link, _ := dir.Readlink(file) // empty unless it is a symlink
	h, err := tar.FileInfoHeader(info, link)
	if err != nil {
		return err
	}
	h.Name = name
	if err := archive.WriteHeader(h); err != nil || h.Size == 0 {
		return err
	}
	f, err := disk.OpenIn(dir, file, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have been replaced by a pipe
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err = io.CopyN(archive, f, h.Size); err == io.EOF {
		return errors.New("the file shrank during the copy")
	}
	return err
}

// unpack creates path from an archive that pack has written. If path is a directory, unpack creates name in it instead,
// which defaults to the name in the archive. The archive is untrusted: nothing is written outside that destination.
func (t tree) unpack(r io.Reader, path, name string) error {
	archive := tar.NewReader(r)
	h, err := archive.Next()
	if err != nil {
		return explain("write", path, err)
	}
	top := h.Name
	if !filepath.IsLocal(top) || h.Typeflag != tar.TypeReg && h.Typeflag != tar.TypeDir {
		return api.Invalidf("cannot write %s: the archive must begin with a file or directory that has a relative name",
			path)
	}
	parent, base, err := t.locate(path)
	if err != nil {
		return explain("write", path, err)
	}
	defer parent.Close()
	if info, err := parent.Lstat(base); err == nil && info.IsDir() || strings.HasSuffix(path, "/") {
		name = cmp.Or(name, nameOf(top))
		path = filepath.Join(path, name)
		base = filepath.Join(base, name)
	}
	if err := t.put(parent, base, h, archive); err != nil || h.Typeflag != tar.TypeDir {
		return explain("write", path, err)
	}
	dir, err := parent.OpenRoot(base)
	if err != nil {
		return explain("write", path, err)
	}
	defer dir.Close()
	for h, err = archive.Next(); err == nil; h, err = archive.Next() {
		rel, _ := filepath.Rel(top, h.Name) // empty on error
		if !filepath.IsLocal(rel) {
			return api.Invalidf("cannot write %s: %.200q in the archive is outside the directory", path, h.Name)
		}
		if err := t.put(dir, rel, h, archive); err != nil {
			return explain("write", filepath.Join(path, rel), err)
		}
	}
	if err == io.EOF {
		return nil
	}
	return explain("write", path, err)
}

// nameOf returns the name that a copy of path gets in a directory. For a path such as "." or "/", it is ".", which
// copies the contents.
func nameOf(path string) string {
	if name := filepath.Base(path); filepath.IsLocal(name) {
		return name
	}
	return "."
}

// put creates one entry. A file is renamed into place when it is complete, with the owner and mode of its predecessor.
func (t tree) put(dir *os.Root, name string, h *tar.Header, content io.Reader) (err error) {
	uid, gid := t.uid, t.gid
	mode := fs.FileMode(h.Mode).Perm()
	temporary := filepath.Join(filepath.Dir(name), ".piccolo-cp-"+rand.Text())
	defer func() { _ = dir.Remove(temporary) }() // fails after the rename
	old, _ := dir.Lstat(name)                    // other errors recur below
	replaces := old != nil && old.Mode().IsRegular()
	switch isDir := h.Typeflag == tar.TypeDir; {
	case isDir && old != nil && old.IsDir():
		return nil
	case isDir:
		if err = dir.Mkdir(name, mode|0o700); err == nil {
			_ = dir.Lchown(name, uid, gid) // FAT has no owners
		}
		return err
	case replaces:
		// A rename from outside the container would detach a mounted file. A hard link to such a file fails.
		if errors.Is(dir.Link(name, temporary), syscall.EXDEV) {
			return errors.New("the file is mounted into the container: " +
				"change it at its source, or stop the service first")
		}
		_ = dir.Remove(temporary) // the file system may not support links
		stat := old.Sys().(*syscall.Stat_t)
		uid, gid = int(stat.Uid), int(stat.Gid)
		mode = old.Mode().Perm()
	case old != nil && old.Mode().Type() != fs.ModeSymlink:
		return errors.New("it exists and is not a regular file")
	}
	switch h.Typeflag {
	case tar.TypeSymlink:
		err = dir.Symlink(h.Linkname, temporary)
	case tar.TypeReg:
		var f *os.File
		if f, err = disk.OpenIn(dir, temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode); err != nil {
			return err
		}
		// Errors are ignored, because FAT has no owners or modes.
		_ = f.Chown(uid, gid)
		if replaces {
			_ = f.Chmod(mode)
		}
		err = cmp.Or(copyStream(f, content), f.Sync(), f.Close())
	default:
		err = errors.New("only files, directories and symlinks can be copied")
	}
	if err != nil {
		return err
	}
	return dir.Rename(temporary, name)
}

// explain turns an error into one for the user, without the paths that the implementation uses.
func explain(verb, path string, err error) error {
	errno, _ := errors.AsType[syscall.Errno](err)
	switch {
	case err == nil, errors.As(err, new(*api.Error)):
		return err
	case errno == syscall.ENOENT:
		return api.NotFoundf("cannot %s %s: %v", verb, path, errno)
	case errno != 0:
		err = errno
	}
	return api.Conflictf("cannot %s %s: %w", verb, path, err)
}

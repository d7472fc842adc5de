package target

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/host/disk"
)

const (
	// partialPrefix begins the names of unfinished uploads. List skips them.
	partialPrefix = ".partial-"
	// abandonedAfter is the time without a write after which an unfinished upload is removed.
	abandonedAfter = 24 * time.Hour
	// fatType is Linux's MSDOS_SUPER_MAGIC.
	fatType, maxFATFile = 0x4d44, 4<<30 - 1
	fatLimit            = "FAT32 cannot store the backup of a protected volume of 4 GiB or more: " +
		"format the disk with ext4 or exFAT"
)

// fileSystem is a local or remote directory. Names are relative to it.
type fileSystem interface {
	// write creates a private file and syncs it.
	write(ctx context.Context, name string, r io.Reader) error
	// rename replaces to, and creates its parent directories.
	rename(ctx context.Context, from, to string) error
	open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
	readDir(ctx context.Context, name string) ([]fs.FileInfo, error)
	// remove removes a file or an empty directory.
	remove(ctx context.Context, name string) error
	Warning(ctx context.Context) string
	Close() error
}

// tree is a Target in a file system.
type tree struct{ fileSystem }

func (t tree) Put(ctx context.Context, name string, r io.Reader) error {
	if err := checkName(name); err != nil {
		return err
	}
	// Partial files lie in the root, where the next upload finds those that a power failure left behind.
	partial := partialPrefix + rand.Text()
	err := t.write(ctx, partial, contextReader{ctx, r})
	t.removeAbandoned(ctx, partial) // also after a failure, because they may have filled the disk
	if err == nil {
		err = t.rename(ctx, partial, name)
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		err = Full(err)
	}
	if err != nil {
		_ = t.remove(ctx, partial) // or a later Put does
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// removeAbandoned removes partial files much older than fresh. Both times are from the target's clock.
func (t tree) removeAbandoned(ctx context.Context, fresh string) {
	files, _ := t.readDir(ctx, ".") // best effort
	var now time.Time
	for _, f := range files {
		if f.Name() == fresh {
			now = f.ModTime()
		}
	}
	for _, f := range files {
		rest, ok := strings.CutPrefix(f.Name(), partialPrefix)
		if ok && validName(rest) && now.Sub(f.ModTime()) > abandonedAfter {
			_ = t.remove(ctx, f.Name())
		}
	}
}

func (t tree) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return t.GetRange(ctx, name, 0, toEnd)
}

func (t tree) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	f, err := t.open(ctx, name, offset, length)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return struct {
		io.Reader
		io.Closer
	}{contextReader{ctx, f}, f}, nil
}

func (t tree) List(ctx context.Context, dir string) ([]Object, error) {
	if err := checkName(dir); err != nil && dir != "" {
		return nil, err
	}
	var out []Object
	seen := 0
	for todo := []string{path.Clean(dir)}; len(todo) > 0; todo = todo[1:] {
		files, err := t.readDir(ctx, todo[0])
		if seen += len(files); seen > maxObjects {
			err = errTooMany
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("list %s: %w", todo[0], err)
		}
		for _, f := range files {
			switch name := path.Join(todo[0], f.Name()); {
			case !validName(f.Name()) || !validName(name):
			case f.IsDir():
				todo = append(todo, name)
			case f.Mode().IsRegular():
				out = append(out, Object{name, f.Size()})
			}
		}
	}
	return sorted(out), nil
}

func (t tree) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	if err := t.remove(ctx, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	if dir := path.Dir(name); dir != "." {
		_ = t.remove(ctx, dir) // fails unless it is empty
	}
	return nil
}

// directory is a local fileSystem.
type directory struct{ *os.Root }

func openDirectory(dir string) (Target, error) {
	root, err := os.OpenRoot(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("directory %s does not exist: create it, or mount its disk", dir)
	} else if err != nil {
		return nil, err
	}
	return tree{directory{root}}, nil
}

func (d directory) Warning(context.Context) string {
	var stat syscall.Statfs_t
	if syscall.Statfs(d.Name(), &stat) == nil && stat.Type == fatType {
		return d.Name() + " is on a FAT file system. " + fatLimit
	}
	return ""
}

func (d directory) write(_ context.Context, name string, r io.Reader) error {
	f, err := disk.OpenIn(d.Root, name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(f, r); err == nil {
		err = f.Sync()
	} else if errors.Is(err, syscall.EFBIG) {
		err = fmt.Errorf("%w: %s", err, fatLimit)
	}
	return errors.Join(err, f.Close())
}

func (d directory) rename(_ context.Context, from, to string) error {
	if err := d.MkdirAll(path.Dir(to), 0o700); err != nil {
		return err
	}
	if err := d.Rename(from, to); err != nil {
		return err
	}

	// Sync every directory up to the root, because any of them may be new.
	for dir := to; dir != "."; {
		dir = path.Dir(dir)
		if err := d.sync(dir); err != nil {
			return err
		}
	}
	return nil
}

func (d directory) sync(dir string) error {
	f, err := disk.OpenIn(d.Root, dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func (d directory) open(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	f, err := disk.OpenIn(d.Root, name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	if _, err := f.Seek(offset, io.SeekStart); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return Limit(f, length), nil
}

func (d directory) remove(_ context.Context, name string) error {
	if err := d.Remove(name); err != nil {
		return err
	}
	return d.sync(path.Dir(name))
}

func (d directory) readDir(_ context.Context, name string) ([]fs.FileInfo, error) {
	f, err := disk.OpenIn(d.Root, name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	files, err := f.Readdir(maxObjects + 1)
	if err == io.EOF {
		err = nil
	}
	return files, err
}

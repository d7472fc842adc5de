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

	"piccolo.io/piccolo/node/host/disk"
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
	defer os.RemoveAll(temp)
	if err := cmp.Or(os.RemoveAll(temp), os.MkdirAll(temp, 0o700)); err != nil {
		return err
	}
	if err := extract(temp, content); err != nil {
		return fmt.Errorf("unpack the directory: %w", err)
	}
	return os.Rename(temp, dir)
}

// scratch returns the path of a directory while it is incomplete. The caller must hold f.unpacking.
func (f *Files) scratch() string { return filepath.Join(f.opts.Directories, ".partial") }

// extract unpacks an untrusted tar.gz archive, makes it readable for all, and syncs it.
func extract(dir string, content []byte) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	plain, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return err
	}
	archive, left := tar.NewReader(plain), int64(workload.MaxDirectoryBytes)
	for n := 0; ; n++ {
		h, err := archive.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		if left -= max(h.Size, 0); left < 0 || n == workload.MaxDirectoryFiles {
			return errors.New("it is too large")
		}
		if err := extractEntry(root, h, archive); err != nil {
			return err
		}
	}
	return filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		return cmp.Or(os.Chmod(name, 0o755), disk.SyncDir(name))
	})
}

func extractEntry(root *os.Root, h *tar.Header, content io.Reader) error {
	switch err := root.MkdirAll(path.Dir(h.Name), 0o700); {
	case err != nil:
		return err
	case h.Typeflag == tar.TypeDir:
		return root.MkdirAll(h.Name, 0o700)
	case h.Typeflag == tar.TypeSymlink: // only a container follows it
		return root.Symlink(h.Linkname, h.Name)
	case h.Typeflag != tar.TypeReg:
		return fmt.Errorf("%.200q is not a file, directory or symbolic link", h.Name)
	}
	file, err := disk.OpenIn(root, h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return cmp.Or(err, file.Chmod(0o644|fs.FileMode(h.Mode&0o111)), file.Sync(), file.Close())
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
		if names[e.Name()] || dir == f.scratch() {
			continue
		} else if outdated {
			return errOlder
		}
		if err := cmp.Or(os.RemoveAll(f.scratch()), os.Rename(dir, f.scratch()), os.RemoveAll(f.scratch())); err != nil {
			return err
		}
	}
	return nil
}

package compose

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// Limits on an Import.
const (
	maxImportBytes int64 = 4 << 30
	maxImportFiles       = 100_000
)

var (
	errTooLarge          = errors.New("too large")
	errTooLargeToImport  = fmt.Errorf("%w to import", errTooLarge)
	errTooLargeForLayers = fmt.Errorf("%w for layers", errTooLarge)
	errLeaves            = errors.New("is a symbolic link that leaves the project")
)

// Import is a writable file or directory of the project that is too large for a secret. It must be copied to the node
// of Service before the app is deployed.
type Import struct {
	// Source is its path as in the Compose file, and Name its name in the app's own space.
	Source, Name, Service string
	// Bytes is the size of its files.
	Bytes int64
	files archive
}

// Write writes the files as a tar archive.
func (i Import) Write(w io.Writer) error { return i.files.write(w) }

// archive is a file or directory of the project. A directory's entries begin with ".". A file has the name from
// ownName.
type archive struct {
	// dir is the project directory, and rel the path in it.
	dir, rel string
	// hollow lists paths in dir that are only mount points.
	hollow []string
	// adjust sets an entry's owner, mode and time.
	adjust func(*tar.Header)
}

// walk calls visit for each entry. It follows no links except in rel itself, which must not leave the project.
func (a archive) walk(visit func(h *tar.Header, file string) error) error {
	return a.walkSome(func(string) bool { return true }, visit)
}

// walkSome is like walk, but visits only the wanted names. The others cost no system call.
func (a archive) walkSome(wanted func(name string) bool, visit func(h *tar.Header, file string) error) error {
	dir, dirErr := filepath.EvalSymlinks(a.dir)
	top, err := filepath.EvalSymlinks(filepath.Join(a.dir, a.rel))
	if err = cmp.Or(dirErr, err); err != nil {
		return err
	}
	if !folder(dir).has(top) {
		return fmt.Errorf("%s %w", written(a.rel), errLeaves)
	}
	err = filepath.WalkDir(top, func(file string, d fs.DirEntry, err error) error {
		name, _ := filepath.Rel(top, file) // file is below top
		switch rel := path.Join(a.rel, name); {
		case err != nil:
			return err
		case rel == ".git", d.Name() == ".gitkeep",
			d.Type()&^(fs.ModeDir|fs.ModeSymlink) != 0, slices.Contains(a.hollow, rel):
			return only(d.IsDir(), fs.SkipDir)
		case rel == FetchedFile, rel == VariablesFile:
			return only(d.IsDir(), fs.SkipDir)
		case file == top && !d.IsDir():
			name = ownName(a.rel)
		}
		if !wanted(name) {
			return nil
		}
		var link string
		if d.Type() == fs.ModeSymlink {
			link, _ = os.Readlink(file) // empty if it has just been replaced
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		h, err := tar.FileInfoHeader(info, link)
		if err != nil {
			return err
		}
		h.Name = name
		h.Uname = ""
		h.Gname = ""
		h.ModTime = h.ModTime.Truncate(time.Second)
		a.adjust(h)
		return visit(h, file)
	})
	for _, rel := range a.hollow {
		h := &tar.Header{Typeflag: tar.TypeDir, Name: below(rel, a.rel), Mode: 0o755}
		if info, err := os.Stat(filepath.Join(dir, rel)); err == nil && !info.IsDir() {
			h.Typeflag = tar.TypeReg
		}
		if wanted(h.Name) {
			err = cmp.Or(err, visit(h, ""))
		}
	}
	return err
}

// measure returns the size of the files, or errTooLarge as soon as they exceed a limit.
func (a archive) measure(maxBytes int64, maxFiles int) (size int64, err error) {
	err = a.walk(func(h *tar.Header, _ string) error {
		size += h.Size
		maxFiles--
		return only(size > maxBytes || maxFiles < 0, errTooLarge)
	})
	return size, err
}

// isLarge reports whether the files exceed the limits of a secret before their compression.
func (a archive) isLarge() bool {
	_, err := a.measure(workload.MaxDirectoryBytes, workload.MaxDirectoryFiles)
	return errors.Is(err, errTooLarge)
}

// importSize is measure with the limits of an Import.
func (a archive) importSize() (int64, error) {
	size, err := a.measure(maxImportBytes, maxImportFiles)
	if errors.Is(err, errTooLarge) {
		err = errTooLargeToImport
	}
	return size, err
}

func (a archive) write(w io.Writer) error {
	return a.writeSome(w, func(string) bool { return true })
}

func (a archive) writeSome(w io.Writer, wanted func(name string) bool) error {
	out := tar.NewWriter(w)
	err := a.walkSome(wanted, func(h *tar.Header, file string) error { return a.add(out, h, file) })
	if err != nil {
		return err
	}
	return out.Close()
}

func (a archive) add(out *tar.Writer, h *tar.Header, file string) error {
	const lfsPointer = "version https://git-lfs.github.com/spec/"
	if err := out.WriteHeader(h); err != nil || h.Size == 0 {
		return err
	}
	f, err := openFile(file)
	if err != nil {
		return err
	}
	defer f.Close()
	content := bufio.NewReader(f)
	if head, _ := content.Peek(len(lfsPointer)); string(head) == lfsPointer {
		return fmt.Errorf("%s is stored in Git LFS, and its content is missing", display(file, a.dir))
	}
	if _, err = io.CopyN(out, content, h.Size); err == io.EOF {
		return fmt.Errorf("%s shrank while it was read", display(file, a.dir))
	}
	return err
}

// secret returns the archive compressed with gzip, or errTooLarge if a secret cannot hold it.
func (a archive) secret() ([]byte, error) {
	if _, err := a.measure(workload.MaxDirectoryBytes, workload.MaxDirectoryFiles); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	compressed, _ := gzip.NewWriterLevel(&out, gzip.BestCompression) // a secret is small; the level is valid
	err := cmp.Or(a.write(compressed), compressed.Close())
	return out.Bytes(), cmp.Or(err, only(out.Len() > workload.MaxFileBytes, errTooLarge))
}

// normalize makes an entry readable for all, and the same in every checkout.
func normalize(h *tar.Header) {
	executable := h.Mode&0o100 != 0
	h.Uid, h.Gid = 0, 0
	h.ModTime = time.Time{}
	h.Mode = 0o644 | only[int64](executable, 0o111)
}

package appexport

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/topology/lean"
)

// The entries of an export. Only their owner may read them, whatever the mode of the directory that has them.
const (
	composeFile = "compose.yaml"
	scriptFile  = "unpack.sh"
	secretsDir  = "secrets"
	filesDir    = "files"
	archivesDir = "archives"
	imagesDir   = "images"
	originalDir = "original"
)

// temporaryPrefix is not hidden, so that the user notices what a power cut has left.
const temporaryPrefix = "unfinished-export-"

// directory is an export that is being written. It stays in a temporary directory until it is complete.
type directory struct {
	target, temporary string
	// existed means that the target is an empty directory. It may be a mount point or a shell's working directory, so it
	// is filled instead of replaced.
	existed bool
	// names has the results of reserve, in lower case.
	names map[string]bool
}

func newDirectory(target string) (*directory, error) {
	d := &directory{target: filepath.Clean(target), names: map[string]bool{}}
	parent := filepath.Dir(d.target)
	if _, err := os.Lstat(d.target); err == nil {
		if entries, err := os.ReadDir(d.target); err != nil || len(entries) > 0 {
			return nil, errExists(target)
		}
		d.existed = true
		parent = d.target
	}
	var err error
	if d.temporary, err = os.MkdirTemp(parent, temporaryPrefix); err != nil {
		return nil, api.Invalidf("cannot create %s: %w", target, errors.Unwrap(err)).
			WithHint("choose a new directory in one that exists, and to which you may write")
	}
	return d, nil
}

func errExists(target string) error {
	return api.Conflictf("%s already exists, and is not an empty directory", target).WithHint("choose a new directory")
}

func (d *directory) path(name string) string {
	return filepath.Join(d.temporary, filepath.FromSlash(name))
}

var unsafeInName = lean.Regexp(`[^A-Za-z0-9._-]+`)

// reserve returns a name like the given one that is valid for files and volumes, and that no other part has, even on a
// file system that ignores case.
func (d *directory) reserve(like string) string {
	const longest = 100
	stem := unsafeInName.ReplaceAllString(like, "-")
	stem = cmp.Or(strings.Trim(stem[:min(len(stem), longest)], "-._"), "dir")
	name := stem
	for n := 2; d.names[strings.ToLower(name)]; n++ {
		name = fmt.Sprintf("%s-%d", stem, n)
	}
	d.names[strings.ToLower(name)] = true
	return name
}

func (d *directory) mkdir(name string) error { return os.MkdirAll(d.path(name), 0o700) }

func (d *directory) create(name string) (*os.File, error) {
	if err := d.mkdir(path.Dir(name)); err != nil {
		return nil, err
	}
	return os.OpenFile(d.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// fill creates a file, and removes it again if write fails.
func (d *directory) fill(name string, write func(io.Writer) error) error {
	f, err := d.create(name)
	if err != nil {
		return err
	}
	if err = cmp.Or(write(f), f.Close()); err != nil {
		return cmp.Or(os.Remove(f.Name()), err)
	}
	return nil
}

func (d *directory) write(name, text string) error {
	return d.fill(name, func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	})
}

func (d *directory) size(name string) int64 {
	info, err := os.Stat(d.path(name))
	if err != nil {
		return 0
	}
	return info.Size()
}

// publish moves the export to its target, once it is on the disk: the user may delete the app next.
func (d *directory) publish() error {
	if err := filepath.WalkDir(d.temporary, syncEntry); err != nil {
		return err
	}
	if !d.existed {
		if _, err := os.Lstat(d.target); err == nil {
			return errExists(d.target)
		}
		return cmp.Or(os.Rename(d.temporary, d.target), disk.SyncDir(filepath.Dir(d.target)))
	}

	if entries, err := os.ReadDir(d.target); err != nil || len(entries) > 1 {
		return cmp.Or(err, errExists(d.target))
	}
	// Without the Compose file, which comes last, nothing can take a part of the export for all of it.
	for _, name := range []string{archivesDir, filesDir, secretsDir, imagesDir, originalDir, scriptFile, composeFile} {
		err := os.Rename(d.path(name), filepath.Join(d.target, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return disk.SyncDir(d.target)
}

func syncEntry(name string, _ fs.DirEntry, err error) error {
	if err != nil {
		return err
	}
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return cmp.Or(f.Sync(), f.Close())
}

// discard deletes whatever has not been published.
func (d *directory) discard() {
	_ = os.RemoveAll(d.temporary) // the error of the export matters more
}

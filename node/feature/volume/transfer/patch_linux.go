package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
)

// A running container can replace any directory of its volume by a symbolic link at any moment. So no path in this file
// is resolved by the kernel: each directory is opened by its name in its parent, and a link is never followed.

// descent is an open directory on the way to a path.
type descent struct {
	dir *os.File
	// next is the name in dir that is the path, or leads to it.
	next string
	// depth counts the directories between the top and dir.
	depth int
}

// descend opens the directories below top that lead to name, but at most limit. It stops at the first one that is
// missing, unless create is set. It fails with ENOTDIR at a symbolic link or a file. The caller must close the result.
func descend(top, name string, limit int, create bool) (d descent, err error) {
	const flags = os.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW
	parts := strings.Split(name, "/")
	if d.dir, err = os.OpenFile(top, flags, 0); err != nil {
		return d, err
	}
	for ; ; d.depth++ {
		d.next = parts[d.depth]
		if d.depth == min(limit, len(parts)-1) {
			return d, nil
		}
		if create {
			_ = os.Mkdir(d.path(), 0o700) // it may exist, and opening it reports any other problem
		}
		child, err := os.OpenFile(d.path(), flags, 0)
		if errors.Is(err, fs.ErrNotExist) && !create {
			return d, nil
		}
		d.close()
		if err != nil {
			return d, err
		}
		d.dir = child
	}
}

func (d descent) path() string { return pathOf(d.dir) + "/" + d.next }

func (d descent) close() { _ = d.dir.Close() } // it was only read

// inodeBelow returns the inode of name below top. The error is fs.ErrNotExist unless only directories lead to it.
func inodeBelow(top, name string) (uint64, error) {
	d, err := descend(top, name, maxName, false)
	if errors.Is(err, unix.ENOTDIR) {
		return 0, fs.ErrNotExist
	} else if err != nil {
		return 0, err
	}
	defer d.close()
	if d.depth < strings.Count(name, "/") {
		return 0, fs.ErrNotExist
	}
	var st unix.Stat_t
	err = unix.Lstat(d.path(), &st)
	return st.Ino, err
}

// exportedNames returns the arguments with which tar archives name, and the directories above it, in the directory top.
func exportedNames(top, name string) ([]string, error) {
	if _, err := inodeBelow(top, name); errors.Is(err, fs.ErrNotExist) {
		return nil, NoSuchPath(name)
	} else if err != nil {
		return nil, err
	}
	names := []string{"--no-recursion", "."}
	for i, c := range name {
		if c == '/' {
			names = append(names, "./"+name[:i])
		}
	}
	return append(names, "--recursion", "./"+name), nil
}

// stagePatch extracts an archive beside the place, and writes the completed patch to out.
func (j job) stagePatch(ctx context.Context, place, staging string, in io.Reader, out io.Writer) (err error) {
	p := j.Patch
	live, err := p.openLive(place)
	if err != nil {
		return err
	}
	err = j.checkPatchOutsideProjects(live)
	live.close()
	if err != nil {
		return err
	}

	if err := stage(ctx, place, staging, in, j.Options); err != nil {
		return err
	}
	if p.Inode, err = inodeBelow(staging, p.name()); err != nil {
		_ = os.RemoveAll(staging) // the caller discards it too
		if errors.Is(err, fs.ErrNotExist) {
			return NoSuchPath(p.name())
		}
		return err
	}
	p.Suffix = keptName("") + patchedSuffix
	return json.NewEncoder(out).Encode(p)
}

// checkPatchOutsideProjects returns an error if the patch would replace a directory of a user's project.
func (j job) checkPatchOutsideProjects(live descent) error {
	parentsExist := live.depth == strings.Count(string(j.Patch.Path), "/")
	info, err := os.Lstat(live.path())
	replacesDirectory := parentsExist && err == nil && info.IsDir()
	if project := j.userProject(j.Place.Path); project != "" && replacesDirectory {
		return errInProject(filepath.Join(j.Place.Path, string(j.Patch.Path)), project)
	}
	return nil
}

// openLive opens the last existing directory of the place on the way to the patch's path.
func (p Patch) openLive(place string) (descent, error) {
	if info, err := os.Lstat(place); err != nil {
		return descent{}, api.NotFoundf("the volume's files are missing").WithHint("restore it without --path")
	} else if !info.IsDir() {
		return descent{}, api.Invalidf("the volume is a single file").WithHint("restore it without --path")
	}
	live, err := descend(place, p.name(), maxName, false)
	if errors.Is(err, unix.ENOTDIR) {
		obstacle := path.Join(strings.Split(p.name(), "/")[:live.depth+1]...)
		return live, api.Conflictf("%.200q is now a symbolic link or a file, not a directory", obstacle).
			WithHint("restore that path instead")
	}
	return live, err
}

// applyPatch serves Node.ApplyPatch. The staged file first moves into the old copy, and is exchanged from there, so that
// the former one is never in the staging directory, which is deleted without asking.
func (p Patch) applyPatch(place, staging string) (kept string, err error) {
	kept = place + p.Suffix
	inOldCopy, err := inodeBelow(kept, p.name())
	switch {
	case err == nil && inOldCopy != p.Inode: // an earlier attempt has made the exchange
		return kept, syncBeside(place)
	case err == nil: // an earlier attempt has ended just before it
		err = p.withdraw(kept, staging)
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	}
	if err != nil {
		return "", err
	}

	if _, err := os.Lstat(staging); err != nil {
		return "", api.Conflictf("the restored files have disappeared from the node").WithHint("try again")
	}
	if _, err := inodeBelow(staging, p.name()); errors.Is(err, fs.ErrNotExist) { // an earlier attempt has added it
		return "", syncBeside(place)
	} else if err != nil {
		return "", err
	}

	live, err := p.openLive(place)
	if err != nil {
		return "", err
	}
	defer live.close()
	staged, err := descend(staging, p.name(), live.depth, false)
	if err != nil {
		return "", err
	}
	defer staged.close()
	err = renameAt(staged, live, unix.RENAME_NOREPLACE)
	if err == nil {
		return "", syncBeside(place)
	}
	parentsExist := live.depth == strings.Count(p.name(), "/")
	if parentsExist && errors.Is(err, fs.ErrExist) {
		err = p.exchange(staged, live, kept, staging)
	}
	if errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist) {
		return "", api.Conflictf("a service has just changed %.200q", p.name()).WithHint("try again")
	} else if err != nil {
		return "", api.Conflictf("cannot replace %.200q: %w", p.name(), err)
	}
	return kept, syncBeside(place)
}

// exchange replaces the live file with the staged one, and leaves the former in the new directory kept.
func (p Patch) exchange(staged, live descent, kept, staging string) error {
	if err := os.Mkdir(kept, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	old, err := descend(kept, p.name(), maxName, true)
	if err != nil {
		return err
	}
	defer old.close()
	if err := renameAt(staged, old, unix.RENAME_NOREPLACE); err != nil {
		p.dropEmpty(kept)
		return err
	}
	if err := renameAt(old, live, unix.RENAME_EXCHANGE); err != nil {
		return errors.Join(err, p.withdraw(kept, staging))
	}
	return nil
}

// withdraw moves the staged file out of the old copy again, and deletes that.
func (p Patch) withdraw(kept, staging string) error {
	old, err := descend(kept, p.name(), maxName, false)
	if err != nil {
		return err
	}
	defer old.close()
	staged, err := descend(staging, p.name(), maxName, false)
	if err != nil {
		return err
	}
	defer staged.close()
	if err := renameAt(old, staged, unix.RENAME_NOREPLACE); err != nil {
		return err
	}
	p.dropEmpty(kept)
	return nil
}

// dropEmpty removes the directories that were made for the old copy, as far as they are empty.
func (p Patch) dropEmpty(kept string) {
	for depth := strings.Count(p.name(), "/") - 1; depth >= 0; depth-- {
		if d, err := descend(kept, p.name(), depth, false); err == nil {
			_ = unix.Rmdir(d.path()) // otherwise `volume rm --old` deletes it
			d.close()
		}
	}
	_ = unix.Rmdir(kept)
}

func renameAt(from, to descent, flags uint) error {
	return unix.Renameat2(int(from.dir.Fd()), from.next, int(to.dir.Fd()), to.next, flags)
}

// syncBeside makes all changes on the file system of a place durable.
func syncBeside(place string) error {
	dir, err := os.Open(filepath.Dir(place))
	if err != nil {
		return err
	}
	defer dir.Close()
	return os.NewSyscallError("sync", unix.Syncfs(int(dir.Fd())))
}

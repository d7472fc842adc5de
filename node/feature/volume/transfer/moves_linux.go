package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/tree"
)

const (
	// keptDeliveries and keptBytes limit the files that deliveries have replaced: see replacedExpired.
	keptDeliveries = workload.RevisionsKept
	keptBytes      = 256 << 20
	// keptIncoming limits the deliveries that wait for their revision.
	keptIncoming = 3
)

// replacedDirs returns the directories with replaced files, newest first.
func (p *project) replacedDirs() []string {
	dirs := siblings(filepath.Join(p.dir, "replaced"), "-")
	slices.Reverse(dirs)
	return dirs
}

// movesFor returns the renames that make the changes. Whatever they displace ends up in a new directory of replaced
// files, or in an old copy if it may exist nowhere else. back prefers replaced files to the project's, because they
// have the owners and times that the service knew.
func (p *project) movesFor(changes []tree.Change, base tree.Tree, back bool) (moves []move, err error) {
	sources := p.replacedDirs()
	number := 0
	if len(sources) > 0 {
		number, _ = strconv.Atoi(strings.TrimPrefix(filepath.Base(sources[0]), "replaced-")) // 0 on error
	}
	replaced := filepath.Join(p.dir, fmt.Sprintf("replaced-%06d", number+1))
	oldCopy := p.nextOldCopy()
	sources = append(sources, RemovedFiles(p.path)...)
	if back {
		sources = append(sources, p.incoming(p.ID))
	} else {
		sources = slices.Insert(sources, 0, p.incoming(p.ID))
	}
	for n, dir := range sources {
		sources[n] = p.filesIn(dir)
	}

	parent, name := filepath.Split(p.path)
	add := func(from, to string, inode uint64, exchange bool) {
		moves = append(moves, move{
			From:     []byte(from[len(parent):]),
			To:       []byte(to[len(parent):]),
			Inode:    inode,
			Exchange: exchange,
		})
	}
	for n, c := range changes {
		live := filepath.Join(p.path, c.Path)
		kept := filepath.Join(replaced, name, c.Path)
		if c.Removes {
			kept = filepath.Join(oldCopy, name, c.Path)
		}
		source := live
		if c.Want.Sum == "" && c.Have.Sum == tree.Dir {
			continue
		} else if c.Want.Sum != "" {
			source, err = p.prepareSource(sources, n, c, base[c.Path])
		}
		if err == nil && c.Have.Sum != "" {
			err = os.MkdirAll(filepath.Dir(kept), 0o700)
		}
		switch inode := inodeOf(source); {
		case err != nil:
			return nil, fmt.Errorf("deliver %s: %w", live, err)
		case c.Want.Sum == "":
			add(live, kept, inode, false)
		case c.Have.Sum == "":
			add(source, live, inode, false)
		default: // an exchange, so that the live path exists at every moment
			add(source, kept, inode, false)
			add(kept, live, inode, true)
		}
	}
	return moves, nil
}

// prepareSource returns a file that can become c.Want. A file from the project gets the owner that the service gave its
// predecessor, and also the mode unless the project has changed that.
func (p *project) prepareSource(dirs []string, n int, c tree.Change, was tree.Entry) (string, error) {
	if c.Want.Sum == tree.Dir {
		dir := filepath.Join(p.incoming(p.ID), ".piccolo-"+strconv.Itoa(n))
		return dir, cmp.Or(
			os.MkdirAll(dir, 0o700),
			os.Lchown(dir, c.Want.UID, c.Want.GID),
			unix.Chmod(dir, c.Want.Mode),
		)
	}
	for _, dir := range dirs {
		file := filepath.Join(dir, c.Path)
		fromProject := filepath.Dir(dir) == p.incoming(p.ID)
		found := entryAt(file, true)
		if found.Sum != c.Want.Sum {
			continue
		}
		if fromProject && found.IsFile() && found.Time <= 0 {
			// Files from Git and the console have no time. Caches that compare it would miss an edit of the same size.
			now := time.Now()
			if err := os.Chtimes(file, now, now); err != nil {
				return "", err
			}
		}
		var err error
		mode := c.Want.Mode
		if fromProject && c.Have.IsFile() {
			err = os.Lchown(file, c.Have.UID, c.Have.GID)
			if was.Mode == mode {
				mode = c.Have.Mode & 0o777
			}
		} else if found.Same(c.Want) {
			return file, nil
		}
		if err == nil && found.IsFile() {
			err = unix.Chmod(file, mode)
		}
		return file, err
	}
	return "", errors.New("this node no longer has that version of the file")
}

// filesIn returns what stands for the project path in a directory of incoming, replaced or removed files. It has
// another name than the path if that was a protected volume at the time.
func (p *project) filesIn(dir string) string {
	entries, _ := os.ReadDir(dir) // the directory need not exist
	for _, e := range entries {
		if workload.ValidOwnName(e.Name()) {
			return filepath.Join(dir, e.Name())
		}
	}
	return filepath.Join(dir, filepath.Base(p.path))
}

// inodeOf returns 0 if there is no such file.
func inodeOf(file string) (inode uint64) {
	_ = withPinnedParent(file, func(pinned string) error {
		info, err := os.Lstat(pinned)
		if err == nil {
			inode = info.Sys().(*syscall.Stat_t).Ino
		}
		return err
	})
	return inode
}

func (p *project) abs(name []byte) string { return filepath.Join(filepath.Dir(p.path), string(name)) }

// rename never replaces a file.
func (p *project) rename(from, to []byte, exchange bool) error {
	flags := uint(unix.RENAME_NOREPLACE)
	if exchange {
		flags = unix.RENAME_EXCHANGE
	}
	err := withPinnedParent(p.abs(from), func(from string) error {
		return withPinnedParent(p.abs(to), func(to string) error {
			return unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, flags)
		})
	})
	if err != nil {
		return fmt.Errorf("move %s to %s: %w", p.abs(from), p.abs(to), err)
	}
	return nil
}

// undo reverses the journal's moves that were made. It can be repeated after another crash.
func (p *project) undo() error {
	if len(p.Moves) == 0 {
		return nil
	}
	for _, m := range slices.Backward(p.Moves) {
		if inodeOf(p.abs(m.To)) != m.Inode {
			continue
		}
		err := p.rename(m.To, m.From, m.Exchange)
		// If a running service has created or removed the file meanwhile, its change stays.
		changedByService := errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist)
		if err != nil && !changedByService {
			return err
		}
	}
	if err := p.sync(); err != nil {
		return err
	}
	p.Moves = nil
	p.dropEmptyOldCopies()
	return p.saveRecord()
}

// replacedExpired reports whether the files that a delivery has replaced are beyond the limits. newer counts the later
// deliveries that have replaced files, and totalBytes includes theirs. Those of the last delivery are always kept.
func replacedExpired(newer int, totalBytes int64) bool {
	if newer == 0 {
		return false
	}
	return newer >= keptDeliveries || totalBytes > keptBytes
}

// prune saves the record without its oldest versions, and deletes what is beyond the limits.
func (p *project) prune() error {
	var old []string
	for n, id := range slices.Backward(slices.Clone(p.Versions)) {
		if n < len(p.Versions)-keptIncoming {
			old = append(old, p.incoming(id))
		}
	}
	for excess := len(p.Versions) - 2*keptDeliveries; excess > 0; excess-- {
		at := slices.IndexFunc(p.Versions, func(id string) bool { return id != p.Current })
		old = append(old, filepath.Join(p.dir, "version-"+p.Versions[at]))
		p.Versions = slices.Delete(p.Versions, at, at+1)
	}

	var size int64
	for n, dir := range p.replacedDirs() {
		u, _ := stat(p.ctx, dir) // zero after an error
		size += u.Bytes
		if replacedExpired(n, size) {
			if err := p.expireReplaced(dir); err != nil {
				return err
			}
		}
	}

	p.dropEmptyOldCopies()
	err := p.saveRecord()
	for _, name := range old {
		if err == nil {
			err = os.RemoveAll(name)
		}
	}
	return err
}

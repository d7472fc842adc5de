package compose

import (
	"archive/tar"
	"bytes"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/workload/tree"
)

// announceReading calls Options.Reading if reading the files can take long.
func (p *project) announceReading(a archive) {
	if p.reading != nil && a.isLarge() {
		p.reading(written(a.rel))
	}
}

// list describes the files.
func (a archive) list() (tree.Tree, error) { return a.listBesides(nil) }

// listBesides is like list, but does not read a file that still has the size, time and mode of its entry in known. It
// reads the others on all cores.
func (a archive) listBesides(known tree.Tree) (tree.Tree, error) {
	files := tree.Tree{}
	var unread []unreadFile
	err := a.walk(func(h *tar.Header, file string) error {
		e := known[h.Name]
		unchanged := e.Size == h.Size && e.Time == h.ModTime.Unix() && int64(e.Mode) == h.Mode&0o7777
		switch {
		case h.Size == 0:
			return files.Add(h, bytes.NewReader(nil))
		case e.IsFile() && unchanged:
			files[h.Name] = e
		case len(files) == 0: // the archive is that of a single file
			unread = append(unread, unreadFile{name: ".", path: file, header: h})
		default:
			unread = append(unread, unreadFile{name: h.Name, path: file, header: h})
		}
		return nil
	})
	if err != nil {
		return files, err
	}

	var readers errgroup.Group
	cores := runtime.GOMAXPROCS(0)
	for first := range cores {
		readers.Go(func() (err error) {
			for i := first; i < len(unread) && err == nil; i += cores {
				err = unread[i].read()
			}
			return err
		})
	}
	if err := readers.Wait(); err != nil {
		return files, err
	}
	for _, f := range unread {
		files[f.name] = f.entry
	}
	return files, nil
}

// unreadFile is a regular file whose entry needs its content.
type unreadFile struct {
	name, path string
	header     *tar.Header
	entry      tree.Entry
}

func (u *unreadFile) read() error {
	f, err := openFile(u.path)
	if err != nil {
		return err
	}
	defer f.Close()
	u.entry, err = tree.EntryOf(u.header, f)
	return err
}

// openFile opens a regular file for reading. Without O_NONBLOCK, package os would set and clear that flag with four
// further system calls.
func openFile(name string) (*os.File, error) {
	return os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

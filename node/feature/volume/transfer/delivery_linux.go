package transfer

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/tree"
)

// quickSize is the size from which a file's time stands for its content where a wrong guess overwrites nothing.
const quickSize = 1 << 20

// maxLeft is the length from which version.Left omits the files that the service has deleted.
const maxLeft = 100_000

// version is what a node keeps about a delivery.
type version struct {
	Files tree.Tree `json:"files"`
	// Left has the files of earlier deliveries that this one lacks and has not removed. They still count as delivered,
	// so a checkout that has them changes nothing, even if the service has since rewritten or deleted them.
	Left tree.Tree `json:"left,omitempty"`
	// Remove has the files whose removal the user has asked for.
	Remove tree.Tree `json:"remove,omitempty"`
	// Restored means that Files are those of an earlier delivery, which a restore has brought back.
	Restored bool `json:"restored,omitempty"`
	// Overwrite and Keep are the conflicts that the user has resolved. Overwrite holds only once: Delivered is set
	// when the next delivery follows.
	Overwrite tree.Tree `json:"overwrite,omitempty"`
	Keep      tree.Tree `json:"keep,omitempty"`
	Delivered bool      `json:"delivered,omitempty"`
	// Instead has the service's version of the paths that the next delivery has changed. A rollback returns to it.
	Instead tree.Tree `json:"instead,omitempty"`
}

// deliveredFiles returns the files that count as delivered.
func (v version) deliveredFiles() tree.Tree { return v.Left.With(v.Files) }

// listsOnly returns the version without the user's consent, and without what a rollback needs.
func (v version) listsOnly() version {
	return version{Files: v.Files, Left: v.Left, Restored: v.Restored, Delivered: true}
}

// project is a project path on this node, while a job has locked it.
type project struct {
	Delivery `json:"-"`
	record
	ctx context.Context
	// path has the files, and dir their record. known means that the record exists.
	path, dir string
	known     bool
}

// lockProject waits for the other jobs on a project path, and opens its record.
func lockProject(ctx context.Context, path string, d Delivery) (p *project, unlock func(), err error) {
	if !workload.ValidDelivery(d.ID) || !workload.ValidDelivery(d.From) {
		return nil, nil, api.Invalidf("invalid delivery")
	}
	parent, _, err := pinDir(filepath.Dir(path))
	if err != nil {
		return nil, nil, err
	}
	unlock = func() { _ = parent.Close() } // read-only
	p = &project{Delivery: d, ctx: ctx, path: path, dir: path + recordSuffix}
	if err := cmp.Or(unix.Flock(int(parent.Fd()), unix.LOCK_EX), p.open()); err != nil {
		unlock()
		return nil, nil, err
	}
	return p, unlock, nil
}

// choices returns all the user's choices.
func (p *project) choices() tree.Choices { return p.Paths.WithDefault(p.Overwrite, p.Keep) }

// onProject runs a job for project files.
func (j job) onProject(ctx context.Context, in io.Reader, out io.Writer) (skipped string, err error) {
	p, unlock, err := lockProject(ctx, j.Place.Path, j.Delivery)
	if err != nil {
		return "", err
	}
	defer unlock()
	if err := j.checkAwaited(); err != nil {
		return "", err
	}
	switch j.Do {
	case doDeliver:
		return p.deliver(in)
	case doKeepRestored:
		return "", p.keepRestored()
	}
	if p.Rollback {
		conflicts, err := p.rollbackConflicts(in)
		if err != nil {
			return "", err
		}
		return "", json.NewEncoder(out).Encode(Comparison{Exists: true, Conflicts: conflicts})
	}
	var files tree.Tree
	listing := json.NewDecoder(io.LimitReader(in, MaxListing))
	if err := listing.Decode(&files); err != nil || files.Digest() != p.Delivery.Digest {
		return "", api.Invalidf("the list of files is incomplete or invalid")
	}
	if j.Do == doPrepare {
		return "", p.prepare(files, io.MultiReader(listing.Buffered(), in))
	}
	c, _, err := p.compare(files)
	if err != nil {
		return "", err
	}
	return "", json.NewEncoder(out).Encode(c)
}

// open reads the record, and undoes a delivery that was interrupted.
func (p *project) open() error {
	if p.record, p.known = readRecord(p.path); p.known {
		return p.undo()
	}
	if r, ok := readRecord(p.Plain); ok { // the path has become a protected volume
		v, err := (&project{dir: p.Plain + recordSuffix}).version(r.Current)
		if err == nil {
			return p.adopt(r.Current, v)
		}
	}
	if _, err := os.Lstat(p.path); err == nil && p.From == tree.Empty().Digest() { // the node has created the directory
		return p.adopt(p.From, version{Files: tree.Empty()})
	}
	if p.From != "" && p.isBlank() {
		return p.adopt(p.From, version{Files: tree.Empty()})
	}
	return nil
}

// isBlank reports whether a path without a record is an empty directory, such as one that replaces that of a removed
// node. Recording that it has no files makes the next deploy deliver them all. A mount point does not count, because
// files cannot be renamed into it.
func (p *project) isBlank() bool {
	var dir, parent unix.Stat_t
	if unix.Lstat(p.path, &dir) != nil || unix.Stat(filepath.Dir(p.path), &parent) != nil {
		return false
	}
	isDir := dir.Mode&unix.S_IFMT == unix.S_IFDIR
	return isDir && dir.Dev == parent.Dev && isEmpty(p.path)
}

func (p *project) saveRecord() error { return p.write("record", p.record) }

func (p *project) write(name string, value any) error {
	text, err := json.Marshal(value)
	if err = cmp.Or(err, os.MkdirAll(p.dir, 0o700)); err != nil {
		return err
	}
	return disk.WriteFile(filepath.Join(p.dir, name), text)
}

func (p *project) version(id string) (v version, err error) {
	text, err := os.ReadFile(filepath.Join(p.dir, "version-"+id))
	return v, cmp.Or(err, json.Unmarshal(text, &v))
}

// putVersion stores a version, and makes it the newest of the record. The caller must save that.
func (p *project) putVersion(id string, v version) error {
	p.Versions = append(slices.DeleteFunc(p.Versions, func(o string) bool { return o == id }), id)
	return p.write("version-"+id, v)
}

// adopt records files as the last delivery, without changing any. A wrong guess can hide an edit or cause a conflict,
// but cannot overwrite anything: only a file that equals the project's former version is replaced.
func (p *project) adopt(id string, v version) error {
	if last, err := p.version(p.Current); err == nil && !last.Delivered { // its consent is used up
		last.Delivered = true
		if err := p.putVersion(p.Current, last); err != nil {
			return err
		}
	}
	if err := p.putVersion(id, v.listsOnly()); err != nil {
		return err
	}
	p.setCurrent(id, v)
	return cmp.Or(p.saveRecord(), disk.SyncDir(filepath.Dir(p.dir)))
}

// setCurrent makes the record name a delivery. The caller must save it.
func (p *project) setCurrent(id string, v version) {
	p.known = true
	p.Current = id
	p.record.Digest = v.Files.Digest()
	p.HasLeft = len(v.Left) > 0
}

// compare returns what a delivery of files would change, and the files that count as delivered. Without a record, every
// difference is a conflict, because the service may have made it.
func (p *project) compare(files tree.Tree) (c Comparison, base tree.Tree, err error) {
	c = Comparison{
		Exists:    true,
		Known:     p.known,
		Current:   p.Current,
		Digest:    p.record.Digest,
		Changed:   tree.Tree{},
		Conflicts: tree.Tree{},
	}
	if !p.known {
		base = maps.Clone(files)
		for name, e := range files {
			if !matches(filepath.Join(p.path, name), e) {
				base[name] = tree.Entry{Sum: tree.Unknown}
				c.Changed[name] = tree.Entry{}
				c.Conflicts[name] = tree.Entry{}
			}
		}
		return c, base, nil
	}

	last, err := p.version(p.Current)
	if err != nil {
		return c, nil, err
	}
	base = last.deliveredFiles()
	remove := p.toRemove(base, files)
	left := tree.Left(base, files, remove)
	s := p.states(base, left.With(files))
	s.Restored = last.Restored
	changes, conflicts := s.Plan()

	choices := p.choices()
	_, kept, _ := choices.Resolve(conflicts)
	for _, change := range changes {
		if change.Want.Sum != "" {
			c.Changed[change.Path] = tree.Entry{}
		} else if !kept.Has(change.Path) {
			c.Removed.Add(change.Path, change.Have)
		}
	}
	for name := range left {
		if !choices.Keeps(name) {
			c.Left.Add(name, entryAt(filepath.Join(p.path, name), false))
		}
	}
	c.Conflicts = conflicts
	c.Restored = last.Restored
	c.Needless = len(remove) == 0 && base.Contains(files)
	c.Written = p.Inspect && s.Written() && p.states(files, nil).Written()
	return c, base, nil
}

// toRemove returns the delivered files that the project lacks and the user wants removed.
func (p *project) toRemove(delivered, files tree.Tree) tree.Tree {
	choices := p.choices()
	remove := delivered.Without(files)
	maps.DeleteFunc(remove, func(name string, _ tree.Entry) bool { return !choices.Removes(name) })
	return remove
}

func (p *project) states(base, target tree.Tree) tree.States {
	return tree.States{
		Base:    base,
		Target:  target,
		Node:    func(name string) tree.Entry { return entryAt(filepath.Join(p.path, name), true) },
		Written: sync.OnceValue(func() bool { return p.differsFrom(base) }),
	}
}

// differsFrom reports whether a file on the node was added, changed or removed since base, or cannot be read.
func (p *project) differsFrom(base tree.Tree) bool {
	seen := 0
	err := filepath.WalkDir(p.path, func(file string, _ fs.DirEntry, err error) error {
		name, _ := filepath.Rel(p.path, file) // file is below path
		seen++
		if err != nil || !matches(file, base[name]) {
			return fs.ErrExist // any error ends the walk
		}
		return nil
	})
	return err != nil || seen != len(base)
}

// errNoParent means that a path's parent is missing, or is not reached through directories alone.
var errNoParent = fmt.Errorf("its directory was moved or replaced: %w", fs.ErrNotExist)

// withPinnedParent calls do with a path for file that no container can redirect. do must not follow a link.
func withPinnedParent(file string, do func(pinned string) error) error {
	dir, pinned, err := pinDir(filepath.Dir(file))
	if errors.As(err, new(*api.Error)) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return errNoParent
	} else if err != nil {
		return err
	}
	defer dir.Close()
	return do(filepath.Join(pinned, filepath.Base(file)))
}

// entryAt describes a file, which counts as changed if it cannot be read. Without read, a file's Sum is meaningless.
func entryAt(file string, read bool) (e tree.Entry) {
	err := withPinnedParent(file, func(pinned string) error {
		info, err := os.Lstat(pinned)
		if err != nil {
			return err
		}
		link, _ := os.Readlink(pinned) // empty unless it is a link
		h, err := tar.FileInfoHeader(info, link)
		if err != nil {
			return err
		}
		var content io.Reader = bytes.NewReader(nil)
		if read && info.Mode().IsRegular() {
			f, err := os.OpenFile(pinned, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
			if err != nil {
				return err
			}
			defer f.Close()
			content = f
		}
		e, err = tree.EntryOf(h, content)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return tree.Entry{}
	} else if err != nil {
		return tree.Entry{Sum: "unreadable"}
	}
	return e
}

// matches reports whether a file has the content of e. It avoids reading large files.
func matches(file string, e tree.Entry) bool {
	if e.Size >= quickSize {
		if quick := entryAt(file, false); quick.Size != e.Size || quick.Time == e.Time {
			return quick.Size == e.Size
		}
	}
	return e.Sum != "" && entryAt(file, true).Sum == e.Sum
}

// prepare stores a delivery with the user's consent to the conflicts that it has now.
func (p *project) prepare(files tree.Tree, archive io.Reader) error {
	c, base, err := p.compare(files)
	if err == nil && !p.known {
		err = p.adopt(p.From, version{Files: base})
	}
	if err != nil || p.ID == p.From {
		return err
	}
	overwrite, keep, undecided := p.choices().Resolve(c.Conflicts)
	if len(undecided) > 0 {
		return p.conflictError(undecided)
	}
	v := version{Files: files, Overwrite: overwrite, Keep: keep, Remove: p.toRemove(base, files)}
	if err := p.receive(files, archive); err != nil {
		return err
	}
	if err := p.putVersion(p.ID, v); err != nil {
		return err
	}
	return p.prune()
}

func (p *project) conflictError(files tree.Tree) error {
	return api.Conflictf("the service has written to %s, and the project differs in %s: "+
		"deploy with --overwrite-files or --keep-files",
		cmp.Or(p.Plain, p.path), files.List(""))
}

// incoming returns the directory with the files that a delivery has brought.
func (p *project) incoming(id string) string { return filepath.Join(p.dir, "incoming-"+id) }

// receive unpacks the archive of the delivery, if it is not empty.
func (p *project) receive(files tree.Tree, archive io.Reader) error {
	buffered := bufio.NewReader(archive)
	if _, err := buffered.Peek(1); err == io.EOF {
		return nil
	}
	dir := p.incoming(p.ID)
	into := dir
	if files["."].Sum == tree.Dir {
		into = filepath.Join(dir, filepath.Base(p.path))
	}
	if err := cmp.Or(os.RemoveAll(dir), os.MkdirAll(into, 0o700)); err != nil {
		return err
	}
	if _, err := extract(p.ctx, into, buffered, Options{}); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	return p.sync()
}

func (p *project) sync() error {
	dir, err := os.Open(p.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	return os.NewSyscallError("sync "+p.dir, unix.Syncfs(int(dir.Fd())))
}

// treeOfArchive returns the tree of a tar.gz archive, or nil if it is invalid or too large.
func treeOfArchive(archive []byte) tree.Tree {
	plain, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return nil
	}
	files := tree.Tree{}
	entries := tar.NewReader(io.LimitReader(plain, 2*workload.MaxDirectoryBytes))
	for {
		h, err := entries.Next()
		if err == io.EOF {
			return files
		}
		if err != nil || !filepath.IsLocal(h.Name) || h.Size > workload.MaxDirectoryBytes {
			return nil
		}
		if err := files.Add(h, entries); err != nil {
			return nil
		}
	}
}

// deliver makes the delivery the current one. A failure stops the start of a new revision, but not that of an automatic
// rollback, which has no other way out.
func (p *project) deliver(in io.Reader) (skipped string, err error) {
	archive, err := io.ReadAll(io.LimitReader(in, workload.MaxFileBytes))
	alreadyDelivered := p.known && p.Current == p.ID
	if err != nil || alreadyDelivered {
		return "", err
	}
	files := treeOfArchive(archive)
	if files == nil || files.Digest() != tree.DigestOf(p.ID) { // the first contents of an earlier delivery
		files = nil
		archive = nil
	}
	if !p.known {
		if files == nil {
			return "", nil
		}
		hasContents := len(files) > 1 || files["."].Sum != tree.Dir
		if hasContents && p.isBlank() {
			files = tree.Empty()
		}
		return "", p.adopt(p.ID, version{Files: files})
	}

	last, err := p.version(p.Current)
	if err != nil {
		return "", err
	}
	next, err := p.version(p.ID)
	filesLost := err != nil && files == nil
	switch {
	case filesLost:
		err = errors.New("this node does not have the files of the revision")
	case err != nil:
		next = version{Files: files}
		fallthrough
	default:
		if err = p.receive(next.Files, bytes.NewReader(archive)); err == nil {
			err = p.update(last, next)
		}
	}
	if err == nil {
		return "", nil
	}

	// The service may start on its present files only if no half-finished change remains. They then count as this
	// delivery.
	olderRevision := p.Delivery.Revision < p.record.Revision
	undone := len(p.Moves) == 0
	maySkip := (filesLost || olderRevision) && undone
	if !maySkip {
		return "", err
	}
	p.record.Revision = p.Delivery.Revision
	return err.Error(), p.adopt(p.ID, last)
}

// rollbackConflicts returns the conflicts that deliver would find, and changes nothing.
func (p *project) rollbackConflicts(in io.Reader) (tree.Tree, error) {
	archive, err := io.ReadAll(io.LimitReader(in, workload.MaxFileBytes))
	if err != nil || !p.known || p.Current == p.ID {
		return nil, err
	}
	last, err := p.version(p.Current)
	if err != nil {
		return nil, err
	}
	next, err := p.version(p.ID)
	if err != nil {
		next = version{Files: treeOfArchive(archive)}
		if next.Files.Digest() != tree.DigestOf(p.ID) { // the service will keep its files
			return nil, nil
		}
	}
	s, _ := p.statesFor(last, next)
	_, conflicts := s.Plan()
	return conflicts, nil
}

// statesFor returns the states for a change from the last delivery to the next, and the files that it leaves.
func (p *project) statesFor(last, next version) (s tree.States, left tree.Tree) {
	if next.Delivered {
		return p.rollbackStates(last, next)
	}
	return p.deliveryStates(last, next)
}

// deliveryStates returns the states for a new delivery, and the files that it leaves.
func (p *project) deliveryStates(last, next version) (s tree.States, left tree.Tree) {
	base := last.deliveredFiles()
	left = tree.Left(base, next.Files, next.Remove)
	s = p.states(base, left.With(next.Files))
	s.Keep = next.Keep
	s.Overwrite = next.Overwrite
	return s, left
}

// rollbackStates is like deliveryStates for a rollback. That undoes what later deliveries did, so it also removes the
// files that they added, unless a delivery has shown that the project no longer has them.
func (p *project) rollbackStates(last, next version) (s tree.States, left tree.Tree) {
	base := last.deliveredFiles()
	earlier := next.deliveredFiles()
	remove := last.Files
	instead := maps.Clone(next.Instead)
	if p.ID == "" { // this may also be a removed app that is deployed again from a checkout without the path
		remove = nil
		maps.DeleteFunc(instead, func(_ string, e tree.Entry) bool { return e.Sum == "" })
	}
	left = tree.Left(base, earlier, remove)
	s = p.states(base, earlier.With(instead).With(left))
	s.Rollback = true
	s.Allowed = last.Overwrite
	restoreKeptFiles(&s, next, base, earlier)
	maps.Copy(s.Keep, last.Keep)
	return s, left.With(next.Left)
}

// restoreKeptFiles decides about the files for which next kept the service's version: each stays as it is, or gets that
// version back. base and earlier are the delivered files before and after the rollback.
func restoreKeptFiles(s *tree.States, next version, base, earlier tree.Tree) {
	s.Keep = tree.Tree{}
	for name, kept := range next.Keep { // a later delivery may have replaced the service's version after all
		switch _, replaced := next.Instead[name]; {
		case replaced:
		case !base[name].Same(earlier[name]) && s.Node(name).Sum == base[name].Sum:
			s.Target[name] = kept
		default:
			s.Keep[name] = kept
		}
	}
}

// update changes the files from those of the last delivery to those of the next.
func (p *project) update(last, next version) error {
	var s tree.States
	s, next.Left = p.statesFor(last, next)
	if len(next.Left) > maxLeft {
		deleted := func(name string, _ tree.Entry) bool { return inodeOf(filepath.Join(p.path, name)) == 0 }
		maps.DeleteFunc(next.Left, deleted)
	}

	// While planning, remember each file that the service has changed, so that a rollback can return to it.
	last.Delivered = true
	last.Instead = tree.Tree{}
	s.Node = func(name string) tree.Entry {
		e := entryAt(filepath.Join(p.path, name), true)
		if e.Sum != s.Base[name].Sum {
			last.Instead[name] = e
		}
		return e
	}
	changes, conflicts := s.Plan()
	if len(conflicts) > 0 {
		return p.conflictError(conflicts)
	}
	for _, c := range changes {
		if c.Have.Sum == tree.Dir && c.Want.Sum != "" { // it is replaced with all its contents
			// The walk never fails.
			_ = filepath.WalkDir(filepath.Join(p.path, c.Path), func(file string, _ fs.DirEntry, _ error) error {
				name, _ := filepath.Rel(p.path, file) // file is below path
				s.Node(name)
				return nil
			})
		}
	}

	moves, err := p.movesFor(changes, s.Base, next.Delivered)
	if err != nil {
		return err
	}
	if err := p.putVersion(p.Current, last); err != nil {
		return err
	}
	if err := p.commit(moves, next); err != nil {
		return err
	}
	// Remove the directories last, children first.
	for _, c := range slices.Backward(changes) {
		if c.Have.Sum == tree.Dir && c.Want.Sum == "" {
			_ = withPinnedParent(filepath.Join(p.path, c.Path), unix.Rmdir) // it stays if the service has files in it
		}
	}
	return nil
}

// commit makes the moves. The record that names the delivery also drops their journal, so a crash
// before that undoes them.
func (p *project) commit(moves []move, next version) error {
	p.Moves = moves
	err := p.saveRecord()
	for _, m := range moves {
		if err == nil {
			err = p.rename(m.From, m.To, m.Exchange)
		}
	}
	if err == nil {
		err = p.sync()
	}
	if err == nil {
		err = p.putVersion(p.ID, next)
	}

	before := p.record
	if err == nil {
		p.record = record{Revision: p.Delivery.Revision, Versions: p.Versions}
		p.setCurrent(p.ID, next)
		err = p.saveRecord()
	}
	if err != nil {
		p.record = before
		return errors.Join(err, p.undo())
	}
	// If this cleanup fails, later deliveries try again.
	_ = os.RemoveAll(p.incoming(p.ID))
	_ = p.prune()
	return nil
}

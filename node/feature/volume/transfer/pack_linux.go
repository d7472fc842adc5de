package transfer

import (
	"archive/tar"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

const (
	// deletedList is the last file of an archive with deletions. It lists them, and itself, for `xargs -0 rm -rf`.
	deletedList = "./.piccolo-deleted"
	// deletionsLabel follows that list, because Piccolo 1.0 would keep the deleted files as empty ones.
	deletionsLabel = "this archive requires Piccolo 1.1 or later on the node"
)

// packer writes the changes of a capture as a tar archive. In tar, a later entry replaces an earlier one, but nothing
// deletes one. A deleted file is therefore replaced by an empty one, so that no program can take its old content for
// current, and is marked for the extractor.
type packer struct {
	archive *tarstream.Writer
	// deleted has the names whose last change was a deletion.
	deleted map[string]bool
}

func newPacker(out io.Writer) *packer {
	return &packer{archive: tarstream.NewWriter(out), deleted: map[string]bool{}}
}

// add is a capture.Sink.
func (p *packer) add(c capture.Change) error {
	delete(p.deleted, c.Name)
	if c.Deleted {
		p.deleted[c.Name] = true
	}
	if err := p.addEntry(c); err != nil {
		return err
	}
	if c.Torn != nil && c.Torn() {
		return p.archive.AddLabel(tarstream.TornLabel)
	}
	return nil
}

func (p *packer) addEntry(c capture.Change) error {
	h := headerOf(c)
	for _, e := range c.Extents {
		h.Size += e.Length
	}
	if c.Content == nil || h.Size == c.Size {
		return p.archive.Add(h, c.Content)
	}
	h.Size = c.Size
	return p.archive.AddSparse(h, c.Extents, c.Content)
}

// headerOf returns the header of a change, without its size.
func headerOf(c capture.Change) *tar.Header {
	h := &tar.Header{
		Format:     tar.FormatPAX,
		Name:       c.Name,
		Linkname:   c.Target,
		Mode:       int64(c.Mode &^ unix.S_IFMT),
		Uid:        c.UID,
		Gid:        c.GID,
		ModTime:    c.Modified,
		PAXRecords: map[string]string{},
	}
	switch c.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		h.Typeflag = tar.TypeDir
		h.Name += "/"
	case unix.S_IFLNK:
		h.Typeflag = tar.TypeSymlink
	case unix.S_IFIFO:
		h.Typeflag = tar.TypeFifo
	case unix.S_IFCHR:
		h.Typeflag = tar.TypeChar
	case unix.S_IFBLK:
		h.Typeflag = tar.TypeBlock
	default:
		h.Typeflag = tar.TypeReg
	}
	if h.Typeflag == tar.TypeChar || h.Typeflag == tar.TypeBlock {
		h.Devmajor = int64(unix.Major(c.Device))
		h.Devminor = int64(unix.Minor(c.Device))
	}
	if c.SameAs != "" {
		h.Typeflag = tar.TypeLink
		h.Linkname = c.SameAs
	}

	for name, value := range c.Attributes {
		onlyForThisNode := name == "security.selinux" || name == createdAttribute
		if !onlyForThisNode {
			h.PAXRecords[tarstream.AttributeRecord(name)] = value
		}
	}
	if c.Deleted {
		h.Mode = 0o700
		h.ModTime = time.Unix(1, 0) // GNU tar warns about 0
	}
	tarstream.Revision{Deleted: c.Deleted, Replaces: c.Replaces}.AddTo(h)
	tarstream.Content{Stamp: c.Stamp, Omitted: c.Omitted, Size: c.Size}.AddTo(h)
	return h
}

// close ends the archive.
func (p *packer) close() error {
	if len(p.deleted) > 0 {
		names := append(slices.Sorted(maps.Keys(p.deleted)), deletedList, "")
		list := strings.Join(names, "\x00")
		h := headerOf(capture.Change{Name: deletedList, Deleted: true, Replaces: capture.NoContent})
		h.Size = int64(len(list))
		if err := p.archive.Add(h, strings.NewReader(list)); err != nil {
			return err
		}
		if err := p.archive.AddLabel(deletionsLabel); err != nil {
			return err
		}
	}
	return p.archive.Close()
}

package transfer

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/capture"
)

const (
	tarBlock = 512
	// revisionFormat is the PAX comment of an entry that replaces or deletes an earlier one. Tar programs ignore it.
	revisionFormat = "piccolo-revision deleted=%t replaces=%d"
	// deletedList is the last file of an archive with deletions. It lists them, and itself, for `xargs -0 rm -rf`.
	deletedList = "./.piccolo-deleted"
	// deletionsLabel follows that list as a volume label, which GNU tar skips silently. Piccolo 1.0 would keep the
	// deleted files as empty ones. It refuses an archive with a label, and quotes the label in its error.
	deletionsLabel = "this archive requires Piccolo 1.1 or later on the node"
	typeLabel      = 'V'
)

// revision says how an entry relates to an earlier one of the same name. The fields are those of capture.Change.
type revision struct {
	deleted  bool
	replaces int64
}

func revisionOf(h *tar.Header) revision {
	var r revision
	if comment := h.PAXRecords["comment"]; comment != "" {
		if _, err := fmt.Sscanf(comment, revisionFormat, &r.deleted, &r.replaces); err == nil {
			return r
		}
	}
	return revision{replaces: capture.NoContent}
}

// packer writes the changes of a capture as a tar archive. In tar, a later entry replaces an earlier one, but nothing
// deletes one. A deleted file is therefore replaced by an empty one, so that no program can take its old content for
// current, and is marked for the extractor.
type packer struct {
	out io.Writer
	// deleted has the names whose last change was a deletion. hasDeletions stays set if they return.
	deleted      map[string]bool
	hasDeletions bool
	buffer       []byte
}

func newPacker(out io.Writer) *packer {
	return &packer{out: out, deleted: map[string]bool{}, buffer: make([]byte, maxFrame)}
}

// add is a capture.Sink.
func (p *packer) add(c capture.Change) error {
	delete(p.deleted, c.Name)
	if c.Deleted {
		p.deleted[c.Name] = true
		p.hasDeletions = true
	}
	h := headerOf(c)
	for _, e := range c.Extents {
		h.Size += e.Length
	}
	if c.Content == nil {
		return p.write(h, bytes.NewReader(nil))
	} else if h.Size == c.Size {
		return p.write(h, c.Content)
	}
	holes := sparseMap(c)
	h.Size += int64(len(holes))
	h.PAXRecords[sparseAlias+"major"] = "1"
	h.PAXRecords[sparseAlias+"minor"] = "0"
	h.PAXRecords[sparseAlias+"realsize"] = strconv.FormatInt(c.Size, 10)
	return p.write(h, io.MultiReader(bytes.NewReader(holes), c.Content))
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
			h.PAXRecords[xattr+strings.NewReplacer("%", "%25", "=", "%3D").Replace(name)] = value
		}
	}
	if c.Deleted {
		h.Mode = 0o700
		h.ModTime = time.Unix(1, 0) // GNU tar warns about 0
	}
	if c.Deleted || c.Replaces != capture.NoContent {
		h.PAXRecords["comment"] = fmt.Sprintf(revisionFormat, c.Deleted, c.Replaces)
	}
	return h
}

// Package tar reads GNU's sparse format 1.0, but drops its records when it writes. They are therefore added under an
// alias of the same length, which sorts before all other records, and renamed in the encoded header.
const (
	sparseAlias, sparsePrefix = "GNU_sparse.", "GNU.sparse."
	sparseRecords             = 3
)

// sparseMap returns the list of extents that precedes the data of a sparse file.
func sparseMap(c capture.Change) []byte {
	text := fmt.Appendf(nil, "%d\n", len(c.Extents)+1)
	for _, e := range c.Extents {
		text = fmt.Appendf(text, "%d\n%d\n", e.Offset, e.Length)
	}
	text = fmt.Appendf(text, "%d\n0\n", c.Size) // GNU tar takes the file's size from the last extent
	return append(text, padding(int64(len(text)))...)
}

func padding(size int64) []byte { return make([]byte, -size&(tarBlock-1)) }

// write adds one entry.
func (p *packer) write(h *tar.Header, content io.Reader) error {
	var encoded bytes.Buffer
	if err := tar.NewWriter(&encoded).WriteHeader(h); err != nil {
		return fmt.Errorf("%.200q: %w", h.Name, err)
	}
	if h.PAXRecords[sparseAlias+"major"] != "" {
		records := encoded.Bytes()[tarBlock:]
		copy(records, bytes.Replace(records, []byte(sparseAlias), []byte(sparsePrefix), sparseRecords))
	}
	if _, err := encoded.WriteTo(p.out); err != nil {
		return err
	}
	if _, err := io.CopyBuffer(p.out, content, p.buffer); err != nil {
		return err
	}
	_, err := p.out.Write(padding(h.Size))
	return err
}

// close ends the archive.
func (p *packer) close() error {
	if len(p.deleted) > 0 {
		names := append(slices.Sorted(maps.Keys(p.deleted)), deletedList, "")
		list := strings.Join(names, "\x00")
		h := headerOf(capture.Change{Name: deletedList, Deleted: true, Replaces: capture.NoContent})
		h.Size = int64(len(list))
		if err := p.write(h, strings.NewReader(list)); err != nil {
			return err
		}
		label := &tar.Header{Format: tar.FormatGNU, Typeflag: typeLabel, Name: deletionsLabel}
		if err := p.write(label, bytes.NewReader(nil)); err != nil {
			return err
		}
	}
	return tar.NewWriter(p.out).Close()
}

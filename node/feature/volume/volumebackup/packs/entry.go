package packs

import (
	"archive/tar"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

// The kinds of line in an index.
const (
	kindFile, kindSparse, kindDirectory = "file", "sparse", "dir"
	kindSymlink, kindHardLink, kindPipe = "symlink", "link", "pipe"
	kindCharDevice, kindBlockDevice     = "char", "block"
	// kindDeleted removes an earlier entry, and kindComment is the comment of a global PAX header.
	kindDeleted, kindComment = "deleted", "comment"
	// kindVersion is the first line. A line of kindPack follows the entries for each pack.
	kindVersion, kindPack = "version", "pack"
)

// fileType relates a kind of file to its type in a tar archive.
type fileType struct {
	kind string
	flag byte
}

var fileTypes = []fileType{
	{kindFile, tar.TypeReg},
	{kindSparse, tar.TypeGNUSparse},
	{kindDirectory, tar.TypeDir},
	{kindSymlink, tar.TypeSymlink},
	{kindHardLink, tar.TypeLink},
	{kindPipe, tar.TypeFifo},
	{kindCharDevice, tar.TypeChar},
	{kindBlockDevice, tar.TypeBlock},
}

// entry is a line of an index. Except for the name, its fields are as they are written, and are parsed only for the
// files that a reader selects.
type entry struct {
	kind, mode, owner, time, size string
	// name is "." or begins with "./".
	name string
	// data has the chunks of a file, the target of a link, or the numbers of a device.
	data       string
	attributes string
	// number is the line's position in the index.
	number int
}

// absent stands for an empty field.
const absent = "-"

func (e entry) isRegular() bool { return e.kind == kindFile || e.kind == kindSparse }

func (e entry) appendTo(text []byte) []byte {
	for _, field := range [...]string{e.kind, e.mode, e.owner, e.time, e.size, escape(e.name), e.data, e.attributes} {
		text = append(text, cmp.Or(field, absent)...)
		text = append(text, ' ')
	}
	text[len(text)-1] = '\n'
	return text
}

func parseEntry(line string, number int) (e entry, err error) {
	for _, field := range [...]*string{&e.kind, &e.mode, &e.owner, &e.time, &e.size, &e.name, &e.data, &e.attributes} {
		*field, line, _ = strings.Cut(line, " ")
	}
	e.number = number
	e.name, err = unescape(e.name)
	return e, err
}

func needsEscape(b byte) bool { return b <= ' ' || b == 0x7f || b == '\\' || b == ',' || b == '=' }

// escape replaces separators and control characters by \xNN, which the shell's `printf %b` decodes.
func escape(text string) string {
	var escaped strings.Builder
	escaped.Grow(len(text))
	for i := range len(text) {
		if needsEscape(text[i]) {
			fmt.Fprintf(&escaped, `\x%02x`, text[i])
		} else {
			escaped.WriteByte(text[i])
		}
	}
	return escaped.String()
}

func unescape(text string) (string, error) {
	plain, rest, found := strings.Cut(text, `\x`)
	if !found {
		return plain, nil
	}
	decoded := []byte(plain)
	for piece := range strings.SplitSeq(rest, `\x`) {
		code, err := hex.DecodeString(piece[:min(2, len(piece))])
		if err != nil || len(code) != 1 {
			return "", fmt.Errorf("invalid escape in %.80q", text)
		}
		decoded = append(append(decoded, code[0]), piece[2:]...)
	}
	return string(decoded), nil
}

// ErrOutside means that a path has the element "..".
var ErrOutside = errors.New("the path leads outside the volume")

// cleanName returns a path in a volume in the form of entry.name.
func cleanName(name string) (string, error) {
	if strings.Contains("/"+name+"/", "/../") {
		return "", ErrOutside
	}
	return strings.TrimSuffix("."+path.Clean("/"+name), "/"), nil
}

// entryOf returns the entry for a header. That of a regular file needs setContent.
func entryOf(h *tar.Header) (e entry, err error) {
	if h.Typeflag == tar.TypeXGlobalHeader {
		return entry{kind: kindComment, data: escape(h.PAXRecords["comment"])}, nil
	}
	if e.name, err = cleanName(h.Name); err != nil {
		return e, err
	}
	if tarstream.RevisionOf(h).Deleted {
		e.kind = kindDeleted
		return e, nil
	}
	i := slices.IndexFunc(fileTypes, func(t fileType) bool { return t.flag == h.Typeflag })
	if i < 0 {
		return e, fmt.Errorf("unsupported entry type %q", h.Typeflag)
	}
	e.kind = fileTypes[i].kind
	e.mode = strconv.FormatInt(h.Mode&0o7777, 8)
	e.owner = strconv.Itoa(h.Uid) + ":" + strconv.Itoa(h.Gid)
	e.time = fmt.Sprintf("%d.%09d", h.ModTime.Unix(), h.ModTime.Nanosecond())
	e.attributes = encodeAttributes(h.PAXRecords)

	switch e.kind {
	case kindSymlink:
		e.data = escape(h.Linkname)
	case kindHardLink:
		e.data, err = cleanName(h.Linkname)
		e.data = escape(e.data)
	case kindCharDevice, kindBlockDevice:
		e.data = fmt.Sprintf("%d:%d", h.Devmajor, h.Devminor)
	}
	return e, err
}

// encodeAttributes returns the extended attributes as NAME=HEX, separated by commas.
func encodeAttributes(records map[string]string) string {
	var pairs []string
	for record, value := range records {
		if name, ok := tarstream.AttributeName(record); ok {
			pairs = append(pairs, escape(name)+"="+hex.EncodeToString([]byte(value)))
		}
	}
	slices.Sort(pairs)
	return strings.Join(pairs, ",")
}

// zeros stands for a chunk of zeros. Any other chunk is written as ID:PACK:OFFSET:LENGTH.
const zeros = "0"

func (e *entry) setContent(size int64, sparse bool, chunks []chunk) {
	e.kind = kindFile
	if sparse {
		e.kind = kindSparse
	}
	e.size = strconv.FormatInt(size, 10)
	var text []byte
	for i, c := range chunks {
		if i > 0 {
			text = append(text, ',')
		}
		if c.isZeros() {
			text = append(text, zeros...)
			continue
		}
		text = hex.AppendEncode(text, c.id[:])
		for _, n := range [...]uint32{c.pack, c.offset, c.length} {
			text = strconv.AppendUint(append(text, ':'), uint64(n), 10)
		}
	}
	e.data = string(text)
}

// fieldParser parses the fields of a line, and remembers the first error.
type fieldParser struct{ err error }

func (p *fieldParser) number(text string, base int) int64 {
	n, err := strconv.ParseInt(text, base, 64)
	p.err = cmp.Or(p.err, err)
	return n
}

func (p *fieldParser) pair(text, separator string) (first, second int64) {
	left, right, _ := strings.Cut(text, separator)
	return p.number(left, 10), p.number(right, 10)
}

func (p *fieldParser) text(escaped string) string {
	text, err := unescape(escaped)
	p.err = cmp.Or(p.err, err)
	return text
}

// header is the inverse of entryOf. It does not mark a file as sparse.
func (e entry) header() (*tar.Header, error) {
	i := slices.IndexFunc(fileTypes, func(t fileType) bool { return t.kind == e.kind })
	if i < 0 {
		return nil, fmt.Errorf("unknown kind of entry %.40q", e.kind)
	}
	var p fieldParser
	uid, gid := p.pair(e.owner, ":")
	h := &tar.Header{
		Format:     tar.FormatPAX,
		Typeflag:   fileTypes[i].flag,
		Name:       e.name,
		Mode:       p.number(e.mode, 8),
		Uid:        int(uid),
		Gid:        int(gid),
		ModTime:    time.Unix(p.pair(e.time, ".")),
		PAXRecords: map[string]string{},
	}
	switch e.kind {
	case kindFile, kindSparse:
		h.Typeflag = tar.TypeReg
		h.Size = p.number(e.size, 10)
	case kindDirectory:
		h.Name += "/"
	case kindSymlink, kindHardLink:
		h.Linkname = p.text(e.data)
	case kindCharDevice, kindBlockDevice:
		h.Devmajor, h.Devminor = p.pair(e.data, ":")
	}

	if e.attributes != absent {
		for pair := range strings.SplitSeq(e.attributes, ",") {
			name, encoded, _ := strings.Cut(pair, "=")
			value, err := hex.DecodeString(encoded)
			p.err = cmp.Or(p.err, err)
			h.PAXRecords[tarstream.AttributeRecord(p.text(name))] = string(value)
		}
	}
	return h, p.err
}

// chunks is the inverse of setContent.
func (e entry) chunks() (chunks []chunk, _ error) {
	if !e.isRegular() || e.data == absent {
		return nil, nil
	}
	var p fieldParser
	for text := range strings.SplitSeq(e.data, ",") {
		var c chunk
		if text != zeros {
			id, rest, _ := strings.Cut(text, ":")
			pack, rest, _ := strings.Cut(rest, ":")
			offset, length := p.pair(rest, ":")
			decoded, err := hex.DecodeString(id)
			p.err = cmp.Or(p.err, err)
			c.location = location{pack: uint32(p.number(pack, 10)), offset: uint32(offset), length: uint32(length)}
			copy(c.id[:], decoded)
		}
		chunks = append(chunks, c)
	}
	return chunks, p.err
}

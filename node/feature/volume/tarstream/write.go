package tarstream

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"strconv"

	"piccolo.io/piccolo/node/feature/volume/capture"
)

// Block is the size of a header, and the unit to which content is padded.
const Block = 512

// Package tar reads GNU's sparse format 1.0, but drops its records when it writes. They are therefore added under an
// alias of the same length, which sorts before all other records, and renamed in the encoded header.
const (
	sparseAlias, sparsePrefix = "GNU_sparse.", "GNU.sparse."
	sparseRecords             = 3
)

// IsSparse reports whether an entry is a file with holes.
func IsSparse(h *tar.Header) bool {
	return h.Typeflag == tar.TypeGNUSparse || h.PAXRecords[sparsePrefix+"major"]+h.PAXRecords[sparsePrefix+"size"] != ""
}

// Padding returns the number of zeros that follow content of the given size.
func Padding(size int64) int { return int(-size & (Block - 1)) }

// Writer writes a tar archive that may have sparse files. It keeps no output back.
type Writer struct {
	out     io.Writer
	encoded bytes.Buffer
	buffer  []byte
}

// NewWriter returns a Writer to out.
func NewWriter(out io.Writer) *Writer { return &Writer{out: out, buffer: make([]byte, 32<<10)} }

// Add writes one entry. content has exactly h.Size bytes, and is not used if that is 0.
func (w *Writer) Add(h *tar.Header, content io.Reader) error {
	w.encoded.Reset()
	if err := tar.NewWriter(&w.encoded).WriteHeader(h); err != nil {
		return fmt.Errorf("%.200q: %w", h.Name, err)
	}
	if h.PAXRecords[sparseAlias+"major"] != "" {
		records := w.encoded.Bytes()[Block:]
		copy(records, bytes.Replace(records, []byte(sparseAlias), []byte(sparsePrefix), sparseRecords))
	}
	if _, err := w.encoded.WriteTo(w.out); err != nil || h.Size == 0 {
		return err
	}
	if _, err := io.CopyBuffer(w.out, content, w.buffer); err != nil {
		return err
	}
	padding := w.buffer[:Padding(h.Size)]
	clear(padding)
	_, err := w.out.Write(padding)
	return err
}

// AddSparse writes a file of h.Size bytes, of which content has those in the extents. It modifies h, which must have the
// PAX format and a map of records.
func (w *Writer) AddSparse(h *tar.Header, extents []capture.Extent, content io.Reader) error {
	h.PAXRecords[sparseAlias+"major"] = "1"
	h.PAXRecords[sparseAlias+"minor"] = "0"
	h.PAXRecords[sparseAlias+"realsize"] = strconv.FormatInt(h.Size, 10)
	list := sparseMap(extents, h.Size)
	h.Size = int64(len(list))
	for _, e := range extents {
		h.Size += e.Length
	}
	return w.Add(h, io.MultiReader(bytes.NewReader(list), content))
}

// sparseMap returns the list of extents that precedes the data of a sparse file.
func sparseMap(extents []capture.Extent, size int64) []byte {
	text := fmt.Appendf(nil, "%d\n", len(extents)+1)
	for _, e := range extents {
		text = fmt.Appendf(text, "%d\n%d\n", e.Offset, e.Length)
	}
	text = fmt.Appendf(text, "%d\n0\n", size) // GNU tar takes the file's size from the last extent
	return append(text, make([]byte, Padding(int64(len(text))))...)
}

// AddLabel writes a volume label.
func (w *Writer) AddLabel(text string) error {
	return w.Add(&tar.Header{Format: tar.FormatGNU, Typeflag: TypeLabel, Name: text}, nil)
}

// Close writes the end marker.
func (w *Writer) Close() error { return tar.NewWriter(w.out).Close() }

package packs

import (
	"archive/tar"
	"bytes"
	"encoding/hex"
	"fmt"
	"io"
	"strconv"

	"github.com/klauspost/compress/zstd"

	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

const (
	indexVersion = "1"
	// pieceSize is the size at which the text continues in another member of the archive, whose size must be known first.
	pieceSize = 128 << 10
)

// indexWriter writes the lines of an index as a compressed tar archive.
type indexWriter struct {
	compressed *zstd.Encoder
	archive    *tarstream.Writer
	// text has the lines of the next piece, and pieces counts those before it.
	text   []byte
	pieces int
}

func newIndexWriter(out io.Writer, key secret, chunkSize int) (*indexWriter, error) {
	compressed, err := newEncoder(out)
	if err != nil {
		return nil, err
	}
	w := &indexWriter{compressed: compressed, archive: tarstream.NewWriter(compressed)}
	// An index has the name and the outer form of the whole archives of Piccolo 1.0, so a leader of that release counts
	// and expires it. If that leader restores it, the label makes the node refuse.
	if err := w.archive.AddLabel(tarstream.IndexLabel); err != nil {
		return nil, err
	}
	first := entry{kind: kindVersion, name: indexVersion, size: strconv.Itoa(chunkSize), data: hex.EncodeToString(key)}
	return w, w.add(first)
}

func (w *indexWriter) add(e entry) error {
	if w.text = e.appendTo(w.text); len(w.text) < pieceSize {
		return nil
	}
	return w.flush()
}

func (w *indexWriter) flush() error {
	w.pieces++
	h := &tar.Header{Name: fmt.Sprintf("piccolo-index.%06d", w.pieces), Mode: 0o600, Size: int64(len(w.text))}
	err := w.archive.Add(h, bytes.NewReader(w.text))
	w.text = w.text[:0]
	return err
}

// close names the packs to whose numbers the entries refer, and ends the index.
func (w *indexWriter) close(packs []catalogPack) error {
	for number, p := range packs {
		if p.used == 0 {
			continue
		}
		e := entry{kind: kindPack, name: string(p.name), size: strconv.FormatInt(p.size, 10), data: strconv.Itoa(number)}
		if err := w.add(e); err != nil {
			return err
		}
	}
	if err := w.flush(); err != nil {
		return err
	}
	if err := w.archive.Close(); err != nil {
		return err
	}
	return w.compressed.Close()
}

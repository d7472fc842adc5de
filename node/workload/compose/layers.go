package compose

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"errors"
	"hash/crc32"
	"io"
	"math/bits"

	"piccolo.io/piccolo/node/workload"
)

// Layered is a read-only directory of the project that is too large for a secret; see workload.Layers.
type Layered struct {
	// Source is its path as in the Compose file. Secret and Image are the names that its parts get in the cluster.
	Source, Secret, Image string
	// Bytes is the size of its files.
	Bytes int64
	files archive
}

// layeredSize is measure with the limits of a Layered.
func (a archive) layeredSize() (int64, error) {
	size, err := a.measure(workload.MaxLayeredBytes, workload.MaxLayeredFiles)
	if errors.Is(err, errTooLarge) {
		err = errTooLargeForLayers
	}
	return size, err
}

// Write calls add for each layer, with a function that writes it as a tar.gz archive. Where a layer ends depends on the
// name and size of that file alone, so an edit leaves the other layers as they are. Directories have a layer of their
// own, because their times change with their contents.
func (l Layered) Write(add func(write func(io.Writer) error) error) error {
	type entry struct {
		header *tar.Header
		file   string
	}
	var files, dirs []entry
	flush := func(entries *[]entry) error {
		defer func() { *entries = nil }()
		if len(*entries) == 0 {
			return nil
		}
		return add(func(w io.Writer) error {
			compressed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
			out := tar.NewWriter(compressed)
			for _, e := range *entries {
				if err := l.files.add(out, e.header, e.file); err != nil {
					return err
				}
			}
			return cmp.Or(out.Close(), compressed.Close())
		})
	}
	average := int64(1) << max(20, bits.Len64(uint64(l.Bytes))-7) // about a hundred layers at most
	err := l.files.walk(func(h *tar.Header, file string) error {
		if h.Typeflag == tar.TypeDir {
			dirs = append(dirs, entry{h, file})
			return nil
		}
		if h.Size >= average { // a large file is not sent again for the sake of its neighbors
			if err := flush(&files); err != nil {
				return err
			}
		}
		files = append(files, entry{h, file})
		endsLayer := int64(crc32.ChecksumIEEE([]byte(h.Name)))%average < h.Size
		if endsLayer {
			return flush(&files)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return cmp.Or(flush(&files), flush(&dirs))
}

package transfer

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"

	"piccolo.io/piccolo/node/feature/volume/capture"
)

// Check reads an exported archive, which may be compressed, to its end. It fails if the archive is damaged or exceeds
// the limits of Stage, and otherwise returns the number and the size of the regular files that it leaves.
func Check(in io.Reader) (files int, size int64, err error) {
	plain, err := decompress(in)
	if err != nil {
		return 0, 0, err
	}
	defer plain.Close()
	for archive := tar.NewReader(strictEOF{plain}); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, plain) // verifies the checksum of a compressed archive
			return files, size, err
		} else if err != nil {
			return 0, 0, err
		}
		revises := revisionOf(h)
		if revises.replaces != capture.NoContent {
			files--
			size -= revises.replaces
		}
		switch _, err = new(extractor).localPath(h.Name); {
		case err != nil, revises.deleted:
		case h.Size > maxFile:
			err = fmt.Errorf("the file is too large: the limit is %d TiB", maxFile>>40)
		case h.Typeflag == tar.TypeDir:
			_, err = attributeRecords(h)
		case h.Typeflag == tar.TypeReg:
			files++
			size += h.Size
		}
		if err != nil {
			return 0, 0, fmt.Errorf("%.200q: %w", h.Name, err)
		}
	}
}

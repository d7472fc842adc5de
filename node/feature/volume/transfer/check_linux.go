package transfer

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

// Check reads an exported archive, which may be compressed, to its end. It fails if the archive is damaged or exceeds
// the limits of Stage, and otherwise returns the number and the size of the regular files that it leaves.
func Check(in io.Reader) (files int, size int64, err error) {
	err = Entries(in, func(h *tar.Header, _ io.Reader) error {
		if err := CheckEntry(h); err != nil {
			return fmt.Errorf("%.200q: %w", h.Name, err)
		}
		revises := tarstream.RevisionOf(h)
		if revises.Replaces != capture.NoContent {
			files--
			size -= revises.Replaces
		}
		if h.Typeflag == tar.TypeReg && !revises.Deleted {
			files++
			size += h.Size
		}
		return nil
	})
	if err != nil {
		return 0, 0, err
	}
	return files, size, nil
}

// Entries calls visit for each file of an archive, which may be compressed, and reads it to its end.
func Entries(in io.Reader, visit func(h *tar.Header, content io.Reader) error) error {
	plain, err := decompress(in)
	if err != nil {
		return err
	}
	defer plain.Close()
	archive := tarstream.NewReader(plain)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, plain) // verifies the checksum of a compressed archive
			return err
		} else if err != nil {
			return err
		}
		if h.Typeflag == tarstream.TypeLabel {
			err = checkLabel(h)
		} else if h.Typeflag != tar.TypeXGlobalHeader {
			err = visit(h, archive)
		}
		if err != nil {
			return err
		}
	}
}

// CheckEntry returns an error if an entry of an archive exceeds the limits of Stage.
func CheckEntry(h *tar.Header) error {
	if _, err := new(extractor).localPath(h.Name); err != nil {
		return err
	}
	if h.Size > maxFile {
		return fmt.Errorf("the file is too large: the limit is %d TiB", maxFile>>40)
	}
	if h.Typeflag != tar.TypeDir {
		return nil
	}
	_, err := attributeRecords(h)
	return err
}

package workload

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"io"

	"piccolo.io/piccolo/topology/lean"
)

// archiveSuffix matches the hash of a path, which ends the name of a secret with an archive of project files.
var archiveSuffix = lean.Regexp(`-[0-9a-f]{6}$`)

// maxArchiveBytes limits such an archive once it is decompressed. It leaves room for the headers.
const maxArchiveBytes = 2 * MaxDirectoryBytes

// HasContent reports whether the file holds content. Archives of project files are compared without their
// compression, which differs between Go releases. Otherwise a deploy of unchanged files would replace containers.
func (f File) HasContent(content []byte) bool {
	if bytes.Equal(f.Content, content) {
		return true
	}
	if !archiveSuffix.MatchString(f.Of) || !sameGzipTrailer(f.Content, content) {
		return false
	}
	stored, storedOK := decompressedSum(f.Content)
	other, otherOK := decompressedSum(content)
	return storedOK && otherOK && stored == other
}

// sameGzipTrailer compares the checksums and sizes that end two gzip streams, so that few are decompressed in vain.
func sameGzipTrailer(a, b []byte) bool {
	const trailerBytes = 8
	return len(a) > trailerBytes && bytes.HasSuffix(b, a[len(a)-trailerBytes:])
}

// decompressedSum returns the hash of the data in a gzip stream. It returns false if the stream is invalid or too long.
func decompressedSum(compressed []byte) (sum [sha256.Size]byte, ok bool) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return sum, false
	}
	hash := sha256.New()
	n, err := io.Copy(hash, io.LimitReader(r, maxArchiveBytes+1))
	return [sha256.Size]byte(hash.Sum(nil)), err == nil && n <= maxArchiveBytes
}

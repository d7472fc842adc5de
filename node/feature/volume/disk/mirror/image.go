package mirror

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/disk"
)

const (
	blockSize = chain.BlockSize
	// chunkSize is the unit of catching up. The size of an image is a multiple of it.
	chunkSize = 64 << 10
	// maxSize limits the image, and with it the table, which takes 128 KiB of memory per GiB.
	maxSize = 1 << 40

	imageName = "image"
)

// storage is the part of a file that tests replace to inject faults.
type storage interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
}

// dataFile is a file whose Sync omits the time stamps, which would cost a commit of the journal.
type dataFile struct{ *os.File }

func (f dataFile) Sync() error { return datasync(f.File) }

// file is the image or the state file.
type file struct {
	storage
	raw *os.File
}

// open opens or creates a file of the disk. It ignores directIO if the file system does not support it.
func (o Options) open(name string, flags int) (*file, error) {
	path := filepath.Join(o.Dir, name)
	raw, err := os.OpenFile(path, os.O_RDWR|flags, 0o600)
	if errors.Is(err, unix.EINVAL) {
		raw, err = os.OpenFile(path, os.O_RDWR|flags&^directIO, 0o600)
	}
	if err != nil {
		return nil, err
	}
	f := &file{dataFile{raw}, raw}
	if o.wrap != nil {
		f.storage = o.wrap(raw)
	}
	return f, nil
}

// grow durably extends the image to size, and stores that size. A failure changes nothing.
func (d *Disk) grow(image *file, size int64) error {
	old := d.snapshot().Size
	if size = (size + chunkSize - 1) / chunkSize * chunkSize; size <= old {
		return nil
	}
	if err := errors.Join(image.raw.Truncate(old), d.claim(image.raw, size)); err != nil {
		return errors.Join(fmt.Errorf("cannot reserve %d MiB in %s: %w", (size-old)>>20, d.Dir, err), image.raw.Truncate(old))
	}
	if err := errors.Join(image.raw.Sync(), disk.SyncDir(d.Dir)); err != nil {
		return err
	}
	return d.update(func(s *stored) { s.Size = size })
}

// digest is the SHA-256 of a chunk, or zero for a chunk of zeros.
type digest [sha256.Size]byte

// readChunk reads the chunk at offset into buf, and returns its digest. It does not read holes.
func (f *file) readChunk(buf []byte, offset int64) (digest, error) {
	if next, err := f.raw.Seek(offset, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) || err == nil && next >= offset+chunkSize {
		clear(buf)
		return digest{}, nil
	}
	if _, err := f.ReadAt(buf, offset); err != nil {
		return digest{}, err
	}
	if buf[0] == 0 && bytes.Equal(buf[1:], buf[:len(buf)-1]) {
		return digest{}, nil
	}
	return sha256.Sum256(buf), nil
}

// misalignment returns the distance of b from the previous address that O_DIRECT accepts.
func misalignment(b []byte) int {
	return int(uintptr(unsafe.Pointer(unsafe.SliceData(b))) % blockSize)
}

// aligned returns a buffer for O_DIRECT.
func aligned(size int) []byte {
	b := make([]byte, size+blockSize)
	return b[blockSize-misalignment(b):][:size]
}

package mirror

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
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

func (f dataFile) Sync() error { return chain.SyncData(f.File) }

// file is one of the files in the disk's directory.
type file struct {
	storage
	raw *os.File
}

// finishWriting waits until the card has received the file's changes, and frees their memory.
func (f *file) finishWriting() error {
	defer uncache(f.raw)
	return chain.FinishWriting(f.raw)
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

// misalignment returns the distance of b from the previous address that O_DIRECT accepts.
func misalignment(b []byte) int {
	return int(uintptr(unsafe.Pointer(unsafe.SliceData(b))) % blockSize)
}

// aligned returns a buffer for O_DIRECT.
func aligned(size int) []byte {
	b := make([]byte, size+blockSize)
	return b[blockSize-misalignment(b):][:size]
}

package replay

import (
	"errors"
	"io"
	"math"
	"os"
	"sync"

	"piccolo.io/piccolo/node/host/disk"
)

// ErrNotKept means that a pipe cannot be read again.
var ErrNotKept = errors.New("the temporary directory has no room for a copy of the input")

// Input reads an input from its start as often as needed. It keeps what it has read from a pipe in a temporary file
// without a name, but gives that up rather than fill the disk.
type Input struct {
	// file is the input if that is a regular file, and start is its offset at the beginning.
	file  *os.File
	start int64

	// mu is held during a read of the pipe, because the HTTP client may still be reading for a request that has failed.
	mu   sync.Mutex
	pipe io.Reader
	// read counts the bytes taken from the pipe. copy has them all, or is nil. room limits its size.
	read, room int64
	copy       *os.File
	// discard closes the temporary file.
	discard func() error
}

// New returns an Input that begins at the current position of in. The caller must close it.
func New(in io.Reader) *Input {
	r := &Input{pipe: in, discard: func() error { return nil }}
	if f, ok := in.(*os.File); ok {
		info, statErr := f.Stat()
		start, seekErr := f.Seek(0, io.SeekCurrent)
		if statErr == nil && seekErr == nil && info.Mode().IsRegular() {
			r.file = f
			r.start = start
			return r
		}
	}
	free, _, _ := disk.Space(os.TempDir()) // zero after an error
	r.room = free / 4                      // the directory may be in memory, or on the disk that gets the volume
	if f, err := os.CreateTemp("", "piccolo-input-"); err == nil {
		_ = os.Remove(f.Name()) // it was just created
		r.copy = f
		r.discard = f.Close
	}
	return r
}

// Close deletes the copy of a pipe. It does not close the input.
func (r *Input) Close() { _ = r.discard() }

// FromStart returns a reader of the whole input, or ErrNotKept.
func (r *Input) FromStart() (io.Reader, error) {
	if r.file != nil {
		return io.NewSectionReader(r.file, r.start, math.MaxInt64-r.start), nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.read > 0 && r.copy == nil {
		return nil, ErrNotKept
	}
	return &pipeReader{Input: r}, nil
}

// pipeReader is one pass over a pipe.
type pipeReader struct {
	*Input
	offset int64
}

func (p *pipeReader) Read(b []byte) (n int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.offset == p.read:
		n, err = p.pipe.Read(b)
		p.keep(b[:n])
	case p.copy == nil:
		return 0, ErrNotKept
	default:
		n, err = p.copy.ReadAt(b[:min(int64(len(b)), p.read-p.offset)], p.offset)
	}
	p.offset += int64(n)
	return n, err
}

// keep adds the next bytes of the pipe to the copy. The caller must hold r.mu.
func (r *Input) keep(b []byte) {
	r.read += int64(len(b))
	if r.copy == nil {
		return
	}
	if _, err := r.copy.Write(b); err != nil || r.read > r.room {
		r.Close()
		r.copy = nil
	}
}

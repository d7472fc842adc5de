package clusterbackup

import (
	"errors"
	"fmt"
	"io"
	"math"

	"filippo.io/age"
)

// maxHeader limits the header of an age file, which is read into memory, in bytes.
const maxHeader = 16 << 10

// Encrypt returns a writer that writes an age file for a public recovery key to w. Close completes the file.
func Encrypt(w io.Writer, recipient string) (io.WriteCloser, error) {
	to, err := parseRecipient(recipient)
	if err != nil {
		return nil, fmt.Errorf("recipient: %w", err)
	}
	return age.Encrypt(w, to)
}

// Decrypt returns the content of an age file. Anyone can encrypt to a public key, so success does not prove who wrote
// the file.
func (k Key) Decrypt(r io.Reader) (io.Reader, error) {
	if k.identity == nil {
		return nil, ErrBadKey
	}
	limited := &io.LimitedReader{R: r, N: maxHeader}
	plain, err := age.Decrypt(limited, k.identity)
	limited.N = math.MaxInt64
	return plain, err
}

// DecryptAt is like Decrypt for reading parts of a file of the given size.
func (k Key) DecryptAt(r io.ReaderAt, size int64) (io.ReaderAt, error) {
	if k.identity == nil {
		return nil, ErrBadKey
	}
	limited := &limitedReaderAt{ReaderAt: r, left: maxHeader + maxLastBlock}
	plain, _, err := age.DecryptReaderAt(limited, size, k.identity)
	limited.left = math.MaxInt64
	return plain, err
}

// maxLastBlock is the size of the block with which age authenticates the length of a file.
const maxLastBlock = 65 << 10

// limitedReaderAt fails once it has returned a number of bytes.
type limitedReaderAt struct {
	io.ReaderAt
	left int64
}

func (l *limitedReaderAt) ReadAt(b []byte, offset int64) (int, error) {
	if l.left -= int64(len(b)); l.left < 0 {
		return 0, errors.New("the header is too long")
	}
	return l.ReaderAt.ReadAt(b, offset)
}

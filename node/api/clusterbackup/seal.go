package clusterbackup

import (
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

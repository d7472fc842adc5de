package tarstream

import (
	"archive/tar"
	"errors"
	"io"
)

// NewReader is like tar.NewReader, which would accept an archive that is cut off between two entries.
func NewReader(in io.Reader) *tar.Reader { return tar.NewReader(strictEOF{in}) }

// strictEOF turns EOF into an error.
type strictEOF struct{ io.Reader }

func (u strictEOF) Read(b []byte) (int, error) {
	n, err := u.Reader.Read(b)
	switch {
	case !errors.Is(err, io.EOF):
		return n, err
	case n > 0:
		return n, nil
	}
	return 0, io.ErrUnexpectedEOF
}

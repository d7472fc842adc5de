package packs

import (
	"errors"
	"io"
)

// errBeyondRemains is the reason why a chunk after the damage in a pack cannot be read.
var errBeyondRemains error = &damage{errors.New("its end is missing or damaged")}

// remains reads the intact beginning of a pack whose end is missing or damaged. Without that end, age decrypts only from
// the start, so a read before the previous one downloads the beginning again.
type remains struct {
	pack *openPack
	// length is the number of bytes that can be decrypted.
	length int64
	// plain continues at the offset at. It may be nil.
	plain io.Reader
	at    int64
}

// openRemains measures what is left of a pack. The error is that of blameObject, and is nil if anything is left.
func (p *openPack) openRemains() (*remains, error) {
	r := &remains{pack: p}
	p.ahead = p.size
	err := p.fetcher.repository.blameObject(p.fetcher.ctx, func() error {
		defer p.closeStream()
		plain, err := r.decrypt()
		if err == nil {
			r.length, err = io.Copy(io.Discard, plain)
		}
		return err
	})
	if errors.Is(err, ErrDamaged) && r.length > 0 {
		return r, nil
	}
	return r, err
}

func (r *remains) decrypt() (io.Reader, error) {
	return r.pack.fetcher.recovery.Decrypt(io.NewSectionReader(r.pack, 0, r.pack.size))
}

func (r *remains) ReadAt(b []byte, offset int64) (n int, err error) {
	if r.plain == nil || offset < r.at {
		r.at = 0
		if r.plain, err = r.decrypt(); err != nil {
			return 0, err
		}
	}
	r.pack.ahead = max(r.pack.ahead, offset-r.at)
	if _, err = io.CopyN(io.Discard, r.plain, offset-r.at); err == nil {
		n, err = io.ReadFull(r.plain, b)
	}
	r.at = offset + int64(n)
	if err != nil {
		r.plain = nil
	}
	return n, err
}

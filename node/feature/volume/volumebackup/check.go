package volumebackup

import (
	"cmp"
	"io"
)

// Pipe passes what write produces to read, which must read to the end unless it fails. It returns the error of the side
// that failed first.
func Pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	r, w := io.Pipe()
	results := make(chan error, 2)
	go func() {
		err := read(r)
		results <- err
		_ = r.CloseWithError(err)
	}()
	err := write(w)
	results <- err
	_ = w.CloseWithError(err)
	return cmp.Or(<-results, <-results)
}

// Checked returns a function like write that also fails if check rejects its output. The leader cannot decrypt a
// backup, so this is its only chance to see the content.
func Checked(write func(io.Writer) error, check func(io.Reader) error) func(io.Writer) error {
	return func(out io.Writer) error {
		return Pipe(func(w io.Writer) error { return write(io.MultiWriter(w, out)) },
			func(r io.Reader) error { return Explain(check(r), "it could not be restored") })
	}
}

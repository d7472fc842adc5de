package container

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"hash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

// download passes an archive from a container to consume, and does so again after an interruption.
func download(ctx context.Context, c op.Doer, request ReadRequest, consume func(io.Reader) error) error {
	produce := func(ctx context.Context, w io.Writer) error {
		request.Archive = w
		_, err := Read.Call(ctx, c, request)
		return err
	}
	consumeAll := func(r io.Reader) error {
		if err := consume(r); err != nil {
			return err
		}
		return copyStream(io.Discard, r) // an error may follow the archive
	}
	err := pipe(ctx, produce, consumeAll)
	request.Again = true
	return api.Resume(ctx, err, func() error { return pipe(ctx, produce, consumeAll) })
}

// downloadPath copies from a container to the path to.
func (t tree) downloadPath(ctx context.Context, c op.Doer, step string, request ReadRequest, to string) error {
	name := nameOf(request.Path)
	_, err := os.Stat(to)
	if err != nil && !strings.HasSuffix(to, "/") {
		name = "." // the first attempt may create this directory, and the next must not put its copy inside
	}
	return download(ctx, c, request, func(r io.Reader) error {
		return t.unpack(io.TeeReader(r, op.Counting(ctx, step, 0, io.Discard)), to, name)
	})
}

// downloadArchive writes a tar archive from a container to out.
func downloadArchive(ctx context.Context, c op.Doer, request ReadRequest, out io.Writer) error {
	s := &splice{out: tar.NewWriter(out), sum: sha256.New()}
	if err := download(ctx, c, request, s.add); err != nil {
		return err
	}
	return s.out.Close()
}

// splice makes one archive of the attempts of a download, because what has been written cannot be taken back. It relies
// on the lexical order in which pack writes the entries.
type splice struct {
	out *tar.Writer
	// last is the latest entry that was written, or nil. position has the elements of its path below the first entry.
	last     *tar.Header
	position []string
	// written counts the bytes of its content, and sum is their checksum.
	written int64
	sum     hash.Hash
}

// add writes what the archive of an attempt has beyond the earlier ones.
func (s *splice) add(r io.Reader) error {
	in := tar.NewReader(r)
	top := ""
	for {
		h, err := in.Next()
		if err == io.EOF {
			return s.checkComplete()
		} else if err != nil {
			return err
		}
		if top == "" {
			top = h.Name
		}
		position := positionOf(h.Name, top)
		order := slices.Compare(position, s.position)
		switch {
		case s.last == nil, order > 0:
			err = s.begin(h, position, in)
		case order == 0 && s.written < s.last.Size:
			err = s.resume(h, in)
		}
		if err != nil {
			return err
		}
	}
}

func positionOf(name, top string) []string {
	if name == top {
		return nil
	}
	below, _ := filepath.Rel(top, name) // pack writes nothing outside top
	return strings.Split(below, "/")
}

// begin writes the next entry.
func (s *splice) begin(h *tar.Header, position []string, content io.Reader) error {
	if err := s.checkComplete(); err != nil {
		return err
	}
	if err := s.out.WriteHeader(h); err != nil {
		return err
	}
	s.last = h
	s.position = position
	s.written = 0
	s.sum.Reset()
	return s.copyRest(content)
}

// resume completes the last file. It must still begin with what was written, but may have grown, as a log does.
func (s *splice) resume(h *tar.Header, content io.Reader) error {
	if h.Size < s.last.Size {
		return s.errChanged()
	}
	start := sha256.New()
	if _, err := io.CopyN(start, content, s.written); err != nil {
		return err
	}
	if !bytes.Equal(start.Sum(nil), s.sum.Sum(nil)) {
		return s.errChanged()
	}
	return s.copyRest(content)
}

func (s *splice) copyRest(content io.Reader) error {
	n, err := io.CopyN(io.MultiWriter(s.out, s.sum), content, s.last.Size-s.written)
	s.written += n
	return err
}

// checkComplete fails if the last file is incomplete, which means that the present attempt lacks it.
func (s *splice) checkComplete() error {
	if s.last != nil && s.written < s.last.Size {
		return s.errChanged()
	}
	return nil
}

func (s *splice) errChanged() error {
	return api.Conflictf("the archive is incomplete: %.200q has changed since its copy was interrupted", s.last.Name).
		WithHint("run the command again")
}

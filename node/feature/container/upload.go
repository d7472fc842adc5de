package container

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/replay"
)

// sender makes one attempt of an upload. With onlyContents, the archive's directory is named ".".
type sender func(request WriteRequest, onlyContents bool) error

// upload sends an archive whose first entry is top, and starts over after an interruption.
//
// A directory is copied into a destination that exists, and otherwise becomes the destination. An interrupted attempt
// may create it, so the place is settled first. Otherwise the next attempt would put its copy inside the partial one.
func upload(ctx context.Context, c op.Doer, request WriteRequest, top tar.Header, send sender) error {
	isNamedDirectory := top.Typeflag == tar.TypeDir && nameOf(top.Name) != "."
	becomesDestination := false
	if isNamedDirectory && !strings.HasSuffix(request.Path, "/") {
		err := createInside(ctx, c, request, top)
		switch {
		case err == nil:
			request.Path += "/"
		case api.Classify(err).Kind == api.KindNotFound: // if it is the container that is missing, send reports that
			becomesDestination = true
		default:
			return err
		}
	}
	err := send(request, false)
	request.Again = true
	return api.Resume(ctx, err, func() error { return send(request, becomesDestination) })
}

// createInside creates an empty directory in the destination of a request. It fails if the destination does not exist.
func createInside(ctx context.Context, c op.Doer, request WriteRequest, dir tar.Header) error {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	if err := cmp.Or(w.WriteHeader(renamed(dir, dir.Name)), w.Close()); err != nil {
		return err
	}
	request.Path += "/"
	create := func() error {
		request.Archive = bytes.NewReader(archive.Bytes())
		_, err := Write.Call(ctx, c, request)
		request.Again = true
		return err
	}
	return api.Resume(ctx, create(), create)
}

// renamed returns what unpack reads of an entry, with another name.
func renamed(h tar.Header, name string) *tar.Header {
	return &tar.Header{Name: name, Typeflag: h.Typeflag, Mode: h.Mode, Size: h.Size, Linkname: h.Linkname}
}

// uploadPath copies the path from, which info describes, to a container.
func (t tree) uploadPath(
	ctx context.Context, c op.Doer, step, from string, info os.FileInfo, request WriteRequest,
) error {
	top := tar.Header{Name: nameOf(from), Typeflag: tar.TypeReg, Mode: int64(info.Mode().Perm())}
	if info.IsDir() {
		top.Typeflag = tar.TypeDir
	}
	return upload(ctx, c, request, top, func(request WriteRequest, onlyContents bool) error {
		path := from
		if onlyContents {
			path += "/."
		}
		produce := func(ctx context.Context, w io.Writer) error { return t.pack(op.Counting(ctx, step, 0, w), path) }
		consume := func(r io.Reader) error {
			request.Archive = r
			_, err := Write.Call(ctx, c, request)
			return err
		}
		return pipe(ctx, produce, consume)
	})
}

// uploadArchive copies the tar archive in to a container.
func uploadArchive(ctx context.Context, c op.Doer, in io.Reader, request WriteRequest) error {
	input := replay.New(in)
	defer input.Close()
	first, err := input.FromStart()
	if err != nil {
		return err
	}
	// The first attempt continues this pass, so that it works even if no copy of the input can be kept.
	var head bytes.Buffer
	var top tar.Header
	if h, err := tar.NewReader(io.TeeReader(first, &head)).Next(); err == nil { // otherwise the node reports the error
		top = *h
	}

	return upload(ctx, c, request, top, func(request WriteRequest, onlyContents bool) (err error) {
		request.Archive = io.MultiReader(&head, first)
		if request.Again {
			if request.Archive, err = input.FromStart(); err != nil {
				return api.Unavailablef("the copy was interrupted, and cannot start over: %w", err).
					WithHint("run the command again, or set TMPDIR to a directory with more room")
			}
		}
		if onlyContents {
			whole := request.Archive
			r, w := io.Pipe()
			defer r.Close() // ends the goroutine
			go func() { _ = w.CloseWithError(copyContents(w, whole, top.Name)) }()
			request.Archive = r
		}
		_, err = Write.Call(ctx, c, request)
		return err
	})
}

// copyContents copies an archive of the directory top, and names its entries relative to that directory.
func copyContents(to io.Writer, from io.Reader, top string) error {
	in := tar.NewReader(from)
	out := tar.NewWriter(to)
	for {
		h, err := in.Next()
		if err == io.EOF {
			return cmp.Or(out.Close(), copyStream(io.Discard, from))
		} else if err != nil {
			return err
		}
		name, err := filepath.Rel(top, h.Name)
		if err != nil { // the node refuses it
			name = h.Name
		}
		if err := out.WriteHeader(renamed(*h, name)); err != nil {
			return err
		}
		if err := copyStream(out, in); err != nil {
			return err
		}
	}
}

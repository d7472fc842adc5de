package transfer

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"io"

	"piccolo.io/piccolo/node/api"
)

// Fill creates a host path from a tar.gz archive, unless the path exists. If the archive begins with a file, the path
// becomes that file. size is as in Options.
func (n Node) Fill(ctx context.Context, path string, archive io.Reader, size int64) error {
	p := Place{Path: path}
	if exists, err := n.Exists(ctx, p); exists || err != nil {
		return err
	}
	buffered := bufio.NewReader(archive)
	head, _ := buffered.Peek(buffered.Size()) // a truncated archive is refused below
	var first *tar.Header
	plain, err := gzip.NewReader(bytes.NewReader(head))
	if err == nil {
		first, err = tar.NewReader(plain).Next()
	}
	if err != nil {
		return api.Invalidf("cannot fill %s: the content is not a tar.gz archive", path)
	}
	_, err = n.Import(ctx, p, buffered, Options{Size: size, File: first.Typeflag == tar.TypeReg, IfMissing: true})
	return err
}

package transfer

import (
	"context"

	securejoin "github.com/cyphar/filepath-securejoin"
	"golang.org/x/sys/unix"
)

// markAttribute marks a directory that has taken the place of an anonymous volume. Copies, moves and
// backups preserve it.
const markAttribute = "user.piccolo.volume"

// Mark marks a directory, unless its file system has no extended attributes.
func (n Node) Mark(ctx context.Context, p Place) error {
	_, err := n.run(ctx, job{Do: doMark, Place: p}, nil, nil)
	return err
}

// Marked reports whether the directory sub of dir, on this node, is marked.
func Marked(dir, sub string) bool {
	path, err := securejoin.SecureJoin(dir, sub)
	if err == nil {
		_, err = unix.Getxattr(path, markAttribute, nil)
	}
	return err == nil
}

package transfer

import (
	"errors"
	"io"
)

// Source is a directory or a single file on this machine, which Send copies while programs write to it.
type Source struct {
	// Path has no symbolic links. Name is the name that a single file gets.
	Path, Name string
	// Upload sends an archive to a node, and returns once that is staged and synced. Each call after the first must
	// continue the staged files.
	Upload func(archive io.Reader) error
}

// ErrStillWritten means that files were changing although their writers had been stopped.
var ErrStillWritten = errors.New("the files are still changing")

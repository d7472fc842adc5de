package transfer

import (
	"fmt"
	"path/filepath"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/disk"
)

// Space is an amount of the two things that a file system can run out of.
type Space struct {
	// Bytes counts whole blocks, so a file of one byte takes 4 KiB.
	Bytes int64 `json:"bytes,omitempty"`
	// Files counts inodes: directories and symbolic links take one too.
	Files int64 `json:"files,omitempty"`
}

func (s Space) String() string {
	if s.Files == 0 {
		return fmt.Sprintf("%s of data", op.Bytes(s.Bytes))
	}
	return fmt.Sprintf("%s in %d files", op.Bytes(s.Bytes), s.Files)
}

// Plus returns the sum of s and other.
func (s Space) Plus(other Space) Space {
	return Space{Bytes: s.Bytes + other.Bytes, Files: s.Files + other.Files}
}

// Needs returns the space that a copy of the place takes.
func (u Usage) Needs() Space {
	if u.Taken == (Space{}) { // it was not measured
		return Space{Bytes: u.Bytes}
	}
	return u.Taken
}

// CheckRoom returns an error unless the place's disk can take need, and still has reserve bytes free. where names that
// disk in the error, as in "on node pi2".
func (u Usage) CheckRoom(where string, need Space, reserve int64) error {
	const hint = "free up space there; `piccolo volume ls` shows the sizes of volumes and their old copies"
	if u.Free < need.Bytes+reserve {
		return api.Conflictf("not enough disk space %s: %s needed, %s free",
			where, op.Bytes(need.Bytes+reserve), op.Bytes(u.Free)).WithHint(hint)
	}
	if u.FreeFiles != nil && *u.FreeFiles < need.Files {
		return api.Conflictf("not enough inodes %s: there is room for %d more files, but %d are needed",
			where, *u.FreeFiles, need.Files).WithHint(hint)
	}
	return nil
}

// roomIn returns Free and FreeFiles of a directory, or of its nearest parent that exists.
func roomIn(dir string) (Usage, error) {
	free, _, err := disk.Space(dir)
	if err != nil && dir != filepath.Dir(dir) {
		return roomIn(filepath.Dir(dir))
	}
	return Usage{Free: free, FreeFiles: freeFiles(dir)}, err
}

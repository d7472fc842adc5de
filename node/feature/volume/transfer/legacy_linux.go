package transfer

import (
	"os"
	"path/filepath"
)

// This file reads the records of earlier formats.

// expireReplaced deletes a directory of replaced files. Format 4 put removed files there too, so the directory becomes
// an old copy instead if one of its files has no successor.
func (p *project) expireReplaced(dir string) error {
	removed := func(name string) bool { return inodeOf(filepath.Join(p.path, name)) == 0 }
	if hasFile(p.filesIn(dir), removed) {
		return os.Rename(dir, p.nextOldCopy())
	}
	return os.RemoveAll(dir)
}

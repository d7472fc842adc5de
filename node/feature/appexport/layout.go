package appexport

import (
	"archive/tar"
	"io"
	"os"
	"path"

	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

// layout is what the script must know about the archive of a volume, in which later entries replace earlier ones.
type layout struct {
	// top is "/" for a directory, "/NAME" for a single file, and "" if the archive is empty.
	top string
	// hasDeletions means that the archive ends with the node's list of deleted files. A service may have written a file
	// of that name too, which the script must not act on.
	hasDeletions bool
	// replacesDirectory means that a file takes the place of a directory with entries, which tar cannot do.
	replacesDirectory bool
}

func layoutOf(archive string) (l layout, _ error) {
	f, err := os.Open(archive)
	if err != nil {
		return l, err
	}
	defer f.Close()
	hasEntries := map[string]bool{}
	deleted := map[string]bool{}
	for entries := tar.NewReader(f); ; {
		h, err := entries.Next()
		if err == io.EOF {
			l.hasDeletions = len(deleted) > 0
			return l, nil
		} else if err != nil {
			return l, err
		}
		name := path.Clean("/" + h.Name)
		if l.top == "" {
			l.top = name
		}
		delete(deleted, name)
		if tarstream.RevisionOf(h).Deleted {
			deleted[name] = true
		}
		if h.Typeflag != tar.TypeDir && hasEntries[name] {
			l.replacesDirectory = true
		}
		hasEntries[path.Dir(name)] = true
	}
}

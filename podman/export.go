package podman

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
)

// ArchiveFormat is the archive format of SaveImage.
type ArchiveFormat string

// Archive formats.
const (
	ArchiveDocker ArchiveFormat = "docker-archive"
	ArchiveOCI    ArchiveFormat = "oci-archive"
)

// SaveImage writes an image to w as a tar archive, within Timeouts.Transfer.
func (e *Engine) SaveImage(ctx context.Context, ref string, format ArchiveFormat, w io.Writer) error {
	op := "save image " + ref
	if format != ArchiveDocker && format != ArchiveOCI {
		return fmt.Errorf("%s: %w", op, bad("format", "%q must be %s or %s", format, ArchiveDocker, ArchiveOCI))
	}
	ctx, cancel := context.WithTimeout(ctx, e.limits.Transfer)
	defer cancel()
	archive, err := e.streamWithin(ctx, request{
		op:      op,
		path:    "/images/%s/get",
		values:  []string{ref},
		query:   url.Values{"format": {string(format)}},
		missing: ErrImageNotFound,
	}, e.limits.Transfer)
	if err != nil {
		return err
	}
	defer archive.Close()
	if _, err := io.Copy(w, archive); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	return nil
}

// StoredManifests returns the files that Podman keeps with an image in its storage at root: the index, manifest and
// configuration as the registry sent them. The API does not return these bytes, and an export rewrites them.
func StoredManifests(root, id string) (files [][]byte) {
	paths, _ := filepath.Glob(filepath.Join(root, "*-images", id, "*")) // one directory for each storage driver
	for _, path := range paths {
		if b, err := os.ReadFile(path); err == nil { // the caller notices a missing one
			files = append(files, b)
		}
	}
	return files
}

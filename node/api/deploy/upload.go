package deploy

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime/multipart"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

const (
	// MaxFiles limits the files in an upload. MaxPath and maxDepth limit the length and depth of each path.
	MaxFiles, MaxPath, maxDepth = 500, 255, 12
	// envField is the form field with variables that override those in .env.
	envField = ":env"
	// AppsDir is the directory on a node for the relative bind mounts that are not in workload.AppsDir.
	AppsDir = "/srv/piccolo"
	// unnamed is the name of the upload directory, and therefore the default app name.
	unnamed = "unnamed-upload"
)

// upload is a local directory that holds the uploaded files under AppsDir/unnamed, and a file with the variables.
type upload string

func (u upload) files() string     { return filepath.Join(string(u), AppsDir, unnamed) }
func (u upload) variables() string { return filepath.Join(string(u), "variables") }

// save streams the parts to disk. It creates only regular files, so no link can point outside the directory.
func (u upload) save(parts *multipart.Reader) error {
	if err := os.MkdirAll(u.files(), 0o700); err != nil {
		return err
	}
	for n := 0; ; n++ {
		part, err := parts.NextRawPart()
		switch {
		case err == io.EOF && n == 0:
			return api.Invalidf("deploy: no file was uploaded").WithHint("paste a Compose file, or choose its folder")
		case err == io.EOF: // a wrapped io.EOF means that the body is truncated
			return nil
		case err != nil:
			return api.Invalidf("deploy: cannot read the upload: %w", err)
		case n == MaxFiles:
			return &api.Error{
				Kind:    api.KindTooLarge,
				Message: fmt.Sprintf("deploy: the upload has more than %d files", MaxFiles),
				Hint:    TooLargeHint,
			}
		}
		name := part.FormName()
		path := u.variables()
		if name != envField {
			if err := checkPath(name); err != nil {
				return err
			}
			path = filepath.Join(u.files(), name)
		}
		switch err := saveFile(path, part); {
		case errors.Is(err, fs.ErrExist), errors.Is(err, syscall.ENOTDIR):
			return api.Invalidf("deploy: the upload contains %q twice, or as both a file and a folder",
				topology.Shorten(name))
		case errors.As(err, new(*fs.PathError)):
			return api.Unavailablef("deploy: the master cannot store the upload: %w", err)
		case err != nil:
			return api.Invalidf("deploy: cannot read the upload: %w", err)
		}
	}
}

// TooLargeHint is the hint for an upload that exceeds a limit.
const TooLargeHint = "choose only the Compose file and the files it references, or use `piccolo deploy`"

func checkPath(name string) error {
	tooLong := len(name) > MaxPath || strings.Count(name, "/") >= maxDepth
	if !fs.ValidPath(name) || name == "." || tooLong || strings.ContainsRune(name, 0) {
		return api.Invalidf("deploy: %q is not a valid path in the upload", topology.Shorten(name)).
			WithHint("use a path relative to the uploaded folder, such as conf/app.env")
	}
	return nil
}

func saveFile(path string, content io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	// A config inherits the mode of its file. Browsers do not send the mode, so guess it.
	buffered := bufio.NewReader(content)
	mode := fs.FileMode(0o644)
	head, err := buffered.Peek(2)
	if string(head) == "#!" {
		mode = 0o755
	}
	if err == nil || err == io.EOF {
		_, err = io.Copy(f, buffered)
	}
	return errors.Join(err, f.Chmod(mode), f.Close())
}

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
	// maxFiles of an upload, and maxPath and maxDepth of each.
	maxFiles, maxPath, maxDepth = 500, 255, 12
	// envField has variables that count after those of .env.
	envField = ":env"
	// appsDir is where a relative path that a service mounts is on a board: below the app's name.
	appsDir = "/srv/piccolo"
	// unnamed is the upload's directory, and so the name of an app that has no other.
	unnamed = "unnamed-upload"
)

// upload is a directory of this machine. It has the uploaded files in appsDir/unnamed, and the variables beside that.
type upload string

func (u upload) files() string     { return filepath.Join(string(u), appsDir, unnamed) }
func (u upload) variables() string { return filepath.Join(string(u), "variables") }

// save writes the parts as they come. They become ordinary files, so that no link leads out of the directory.
func (u upload) save(parts *multipart.Reader) error {
	if err := os.MkdirAll(u.files(), 0o700); err != nil {
		return err
	}
	for n := 0; ; n++ {
		part, err := parts.NextRawPart()
		switch {
		case err == io.EOF && n == 0:
			return api.Invalidf("deploy: no file was uploaded").WithHint("paste a Compose file, or choose its folder")
		case err == io.EOF: // one that is wrapped is of a body that breaks off
			return nil
		case err != nil:
			return api.Invalidf("deploy: the upload cannot be read: %w", err)
		case n == maxFiles:
			return &api.Error{Kind: api.KindTooLarge, Message: fmt.Sprintf("deploy: the upload has more than %d files", maxFiles), Hint: TooLargeHint}
		}
		name, path := part.FormName(), u.variables()
		if name != envField {
			if err := checkPath(name); err != nil {
				return err
			}
			path = filepath.Join(u.files(), name)
		}
		switch err := saveFile(path, part); {
		case errors.Is(err, fs.ErrExist), errors.Is(err, syscall.ENOTDIR):
			return api.Invalidf("deploy: the upload has %q twice, or as a file and a folder", topology.Shorten(name))
		case errors.As(err, new(*fs.PathError)):
			return api.Unavailablef("deploy: the master cannot keep the upload: %w", err)
		case err != nil:
			return api.Invalidf("deploy: the upload cannot be read: %w", err)
		}
	}
}

// TooLargeHint is what to do about an upload over a limit.
const TooLargeHint = "choose only the Compose file and the files that it names, or use `piccolo deploy`"

func checkPath(name string) error {
	if !fs.ValidPath(name) || name == "." || len(name) > maxPath || strings.Count(name, "/") >= maxDepth || strings.ContainsRune(name, 0) {
		return api.Invalidf("deploy: %q is no path within the upload", topology.Shorten(name)).WithHint("name a file from the upload's folder, such as conf/app.env")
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
	// A config gets the mode of its file, which a browser does not tell.
	buffered, mode := bufio.NewReader(content), fs.FileMode(0o644)
	head, err := buffered.Peek(2)
	if string(head) == "#!" {
		mode = 0o755
	}
	if err == nil || err == io.EOF {
		_, err = io.Copy(f, buffered)
	}
	return errors.Join(err, f.Chmod(mode), f.Close())
}

package compose

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/tree"
)

// folder is the directory that file reads are confined to. Empty means no restriction.
type folder string

func (f folder) has(path string) bool {
	rel, err := filepath.Rel(string(f), path)
	return f == "" || err == nil && filepath.IsLocal(rel)
}

// stat is like os.Stat, but reports paths outside the folder as missing. It must be called before every file read.
func (f folder) stat(path string) (fs.FileInfo, error) {
	if !f.has(path) {
		return nil, &fs.PathError{Op: "stat", Path: path, Err: fs.ErrNotExist}
	}
	return os.Stat(path)
}

// staysInside reports whether a path stays inside its base directory, whatever that is.
func staysInside(path string) bool {
	return path == "" || filepath.IsLocal(path) && !strings.HasPrefix(path, "~")
}

const outsideHint = "only uploaded files can be read: " +
	"use paths without .. relative to the Compose file, or run `piccolo deploy`"

func outside(path string) error {
	return fmt.Errorf("%s is outside the Compose file's directory; %s", path, outsideHint)
}

// confine keeps compose-go from opening files outside the folder while it builds the model. compose-go does not expose
// the base directory of a path, so every path that leaves its base directory is rejected.
func confine(o *loader.Options) {
	o.ResourceLoaders = append([]loader.ResourceLoader{refuseOutside{}}, o.ResourceLoaders...)
	casts := maps.Clone(o.Interpolate.TypeCastMapping)
	// Every string in an include is a path, and compose-go matches its keys case-insensitively.
	for _, pattern := range []tree.Path{"include.*", "include.*.*", "include.*.*.*"} {
		casts[pattern] = func(path string) (any, error) {
			if !staysInside(path) {
				return nil, outside(path)
			}
			return path, nil
		}
	}
	// Watch is unsupported, and compose-go would resolve symlinks in the path. It reads x-develop as develop.
	for _, pattern := range []tree.Path{"services.*.develop.watch.*.path", "services.*.x-develop.watch.*.path"} {
		casts[pattern] = func(string) (any, error) { return ".", nil }
	}
	o.Interpolate.TypeCastMapping = casts
}

// refuseOutside is a resource loader that rejects included or extended files outside the base directory.
type refuseOutside struct{}

func (refuseOutside) Accept(path string) bool { return !staysInside(path) }

func (refuseOutside) Load(_ context.Context, path string) (string, error) { return "", outside(path) }

func (refuseOutside) Dir(path string) string { return path }

// mayReadFiles reports whether all env and label files of the model's containers are inside the folder and within the
// size limit. It records an error for each that is not.
func (p *project) mayReadFiles(model map[string]any) bool {
	may := true
	for _, c := range containers(model) {
		for _, key := range []string{"env_file", "label_file"} {
			entries, _ := c.keys[key].([]any)
			at := append(slices.Clip(c.path), key)
			for _, entry := range entries {
				if long, ok := entry.(map[string]any); ok {
					entry = long["path"]
				}
				if path, ok := entry.(string); p.folder != "" && (!ok || !p.folder.has(path) && !staysInside(path)) {
					p.fail("refers to a file that was not uploaded", outsideHint, at...)
					may = false
				} else if err := p.checkSize(path); err != nil {
					p.fail(err.Error(), "", at...)
					may = false
				} else {
					p.inputs.serviceFiles = append(p.inputs.serviceFiles, path)
				}
			}
		}
	}
	return may
}

// enter checks that the working directory is inside the folder, because compose-go resolves some relative paths against
// it.
func (f folder) enter() error {
	if here, err := os.Getwd(); f != "" && (err != nil || !f.has(here)) {
		return errors.New("the working directory is outside the allowed directory")
	}
	return nil
}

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

// folder is the only directory in which files are read; empty for the whole machine.
type folder string

func (f folder) has(path string) bool {
	rel, err := filepath.Rel(string(f), path)
	return f == "" || err == nil && filepath.IsLocal(rel)
}

// stat is os.Stat, for which nothing is outside of the folder. It comes before each read of a file.
func (f folder) stat(path string) (fs.FileInfo, error) {
	if !f.has(path) {
		return nil, &fs.PathError{Op: "stat", Path: path, Err: fs.ErrNotExist}
	}
	return os.Stat(path)
}

// leadsDown reports whether a path stays below whichever directory it is taken from.
func leadsDown(path string) bool {
	return path == "" || filepath.IsLocal(path) && !strings.HasPrefix(path, "~")
}

const outsideHint = "only what is uploaded is read: use paths without .. that begin at the file's folder, or `piccolo deploy`"

func outside(path string) error {
	return fmt.Errorf("%s is outside of the file's folder; %s", path, outsideHint)
}

// confine keeps compose-go from opening files outside of the folder while it makes the model. It does not tell from
// which directory it takes a path, so none may lead up.
func confine(o *loader.Options) {
	o.ResourceLoaders = append([]loader.ResourceLoader{refuseOutside{}}, o.ResourceLoaders...)
	casts := maps.Clone(o.Interpolate.TypeCastMapping)
	// Every text of an include is a path, and its keys are read in any spelling.
	for _, pattern := range []tree.Path{"include.*", "include.*.*", "include.*.*.*"} {
		casts[pattern] = func(path string) (any, error) {
			if !leadsDown(path) {
				return nil, outside(path)
			}
			return path, nil
		}
	}
	// Nothing is watched, and compose-go would follow the path's links.
	casts["services.*.develop.watch.*.path"] = func(string) (any, error) { return ".", nil }
	o.Interpolate.TypeCastMapping = casts
}

// refuseOutside is the loader of the files that are included or extended by a path that leads elsewhere.
type refuseOutside struct{}

func (refuseOutside) Accept(path string) bool { return !leadsDown(path) }

func (refuseOutside) Load(_ context.Context, path string) (string, error) { return "", outside(path) }

func (refuseOutside) Dir(path string) string { return path }

// mayReadFiles reports whether the files that compose-go reads for the model's services are in the folder and small
// enough, and notes those that are not.
func (p *project) mayReadFiles(model map[string]any) bool {
	may := true
	services, _ := model["services"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(services)) {
		service, _ := services[name].(map[string]any)
		for _, key := range []string{"env_file", "label_file"} {
			entries, isList := service[key].([]any)
			if !isList && service[key] != nil {
				entries = []any{service[key]}
			}
			for _, entry := range entries {
				if long, ok := entry.(map[string]any); ok {
					entry = long["path"]
				}
				if path, ok := entry.(string); p.folder != "" && (!ok || !p.folder.has(path) && !leadsDown(path)) {
					p.fail("names a file that was not uploaded", outsideHint, "services", name, key)
					may = false
				} else if err := p.checkSize(path); err != nil {
					p.fail(err.Error(), "", "services", name, key)
					may = false
				}
			}
		}
	}
	return may
}

// enter checks that relative paths, which compose-go takes from the working directory at times, stay in the folder.
func (f folder) enter() error {
	if here, err := os.Getwd(); f != "" && (err != nil || !f.has(here)) {
		return errors.New("the working directory is outside of the folder that may be read")
	}
	return nil
}

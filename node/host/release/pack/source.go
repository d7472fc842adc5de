package pack

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Files maps slash-separated paths to file contents.
type Files map[string][]byte

// Source reads the files common to all tarballs from the source tree at root.
func Source(root string) (Files, error) {
	source := os.DirFS(root)
	files := Files{}
	for _, pattern := range []string{
		"LICENSE", "scripts/release/install.sh", "scripts/release/piccolo.yaml",
		"node/host/unit/piccolo.service", "node/host/unit/podman.service.conf", "readiness/networkmanager.conf",
		"docs/*.md", "docs/reference/*.md", "docs/dev/*.md", "docs/examples/*.md", "docs/examples/*/*",
	} {
		names, err := fs.Glob(source, pattern)
		if err != nil || len(names) == 0 {
			return nil, fmt.Errorf("%s is not a Piccolo source tree: %s not found", root, pattern)
		}
		for _, name := range names {
			// Hidden files come from editors or macOS, and a directory in an example holds a user's data.
			if info, err := fs.Stat(source, name); path.Base(name)[0] == '.' || err == nil && info.IsDir() {
				continue
			}
			packed := name
			if !strings.HasPrefix(name, "docs/") {
				packed = path.Base(name)
			}
			if files[packed], err = fs.ReadFile(source, name); err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

var etcd = lean.Regexp(`(?m)^\s*go\.etcd\.io/etcd/server/v\d+ v(\d+\.\d+)\.`)

// NewManifest returns a manifest, without tarballs, for the source tree at root.
func NewManifest(root, version string, committed time.Time) (release.Manifest, error) {
	if err := release.CheckVersion(version); err != nil {
		return release.Manifest{}, err
	}
	modules, err := os.ReadFile(filepath.Join(root, "go.mod"))
	if err != nil {
		return release.Manifest{}, err
	}
	store := etcd.Compiled().FindSubmatch(modules)
	if store == nil {
		return release.Manifest{}, fmt.Errorf("go.mod in %s does not specify an etcd version", root)
	}
	return release.Manifest{
		Version:      version,
		Time:         committed.UTC().Truncate(time.Second),
		Format:       topology.Format,
		OldestFormat: topology.OldestFormat,
		Store:        string(store[1]),
		Tarballs:     map[string]release.Tarball{},
	}, nil
}

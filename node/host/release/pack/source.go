package pack

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology"
)

// oldestFormat is the lowest format whose nodes work in one cluster with this source's.
const oldestFormat = 0

// Files are the contents of files by their paths, with slashes.
type Files map[string][]byte

// Source reads what every tarball has from the source below root.
func Source(root string) (Files, error) {
	source, files := os.DirFS(root), Files{}
	for pattern, dir := range map[string]string{
		"LICENSE":                            "",
		"scripts/release/install.sh":         "",
		"scripts/release/piccolo.yaml":       "",
		"node/host/unit/piccolo.service":     "",
		"node/host/unit/podman.service.conf": "",
		"docs/*.md":                          "docs",
		"docs/dev/*.md":                      "docs/dev",
	} {
		names, err := fs.Glob(source, pattern)
		if err != nil || len(names) == 0 {
			return nil, fmt.Errorf("%s is not Piccolo's source: it has no %s", root, pattern)
		}
		for _, name := range names {
			if path.Base(name)[0] == '.' { // of an editor, or of macOS
				continue
			}
			if files[path.Join(dir, path.Base(name))], err = fs.ReadFile(source, name); err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

var etcd = regexp.MustCompile(`(?m)^\s*go\.etcd\.io/etcd/server/v\d+ v(\d+\.\d+)\.`)

// NewManifest describes a release of the source below root, as yet without tarballs.
func NewManifest(root, version string, committed time.Time) (release.Manifest, error) {
	if err := release.CheckVersion(version); err != nil {
		return release.Manifest{}, err
	}
	modules, err := os.ReadFile(filepath.Join(root, "go.mod"))
	if err != nil {
		return release.Manifest{}, err
	}
	store := etcd.FindSubmatch(modules)
	if store == nil {
		return release.Manifest{}, fmt.Errorf("go.mod in %s names no version of etcd", root)
	}
	return release.Manifest{
		Version: version, Time: committed.UTC().Truncate(time.Second), Format: topology.Format, OldestFormat: oldestFormat,
		Store: string(store[1]), Tarballs: map[string]release.Tarball{},
	}, nil
}

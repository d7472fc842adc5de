//go:build lab && long

package install

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	registryAddress = "10.77.0.1:5000"
	manifestType    = "application/vnd.oci.image.manifest.v1+json"

	configFormat = `{"os": "linux", "architecture": %q, "rootfs": {"type": "layers", "diff_ids": [%q]},
		"config": {"Env": ["PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin", "PGDATA=/var/lib/postgresql/data"],
		"StopSignal": "SIGINT", "Cmd": %s}}`
	manifestFormat = `{"schemaVersion": 2, "mediaType": %q,
		"config": {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": %q, "size": %d},
		"layers": [{"mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": %q, "size": %d}]}`
)

// entrypoints has, for each official image, a script that starts Debian's build of the program with the same paths.
var entrypoints = map[string]string{
	"postgres:17":         "testdata/iot/db.sh",
	"eclipse-mosquitto:2": "scripts/install/testdata/mosquitto.sh",
	"nginx:stable":        "scripts/install/testdata/nginx.sh",
}

// serveImages stands in for the default registry, because the lab has no internet access. After a call of moveTags,
// each tag names a newer image, which fails to start.
func (l *laptop) serveImages() (moveTags func()) {
	const newer = "?newer"
	var moved atomic.Bool
	layerDigest, layer := l.openLayer()
	documents := map[string][]byte{} // by the path of their URL
	for image, script := range entrypoints {
		name, tag, _ := strings.Cut(image, ":")
		repository := "/v2/library/" + name
		for version, text := range map[string]string{"": l.source(script), newer: "exit 1"} {
			command, err := json.Marshal([]string{"sh", "-c", text})
			l.check(err)
			config := fmt.Appendf(nil, configFormat, runtime.GOARCH, layerDigest, command)
			manifest := fmt.Appendf(nil, manifestFormat,
				manifestType, digestOf(config), len(config), layerDigest, layer.Size())
			documents[repository+"/manifests/"+tag+version] = manifest
			documents[repository+"/manifests/"+digestOf(manifest)] = manifest
			documents[repository+"/blobs/"+digestOf(config)] = config
		}
	}
	listener, err := lab.ListenIn(l.SwitchNamespace(), registryAddress)
	l.check(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		document, found := documents[r.URL.Path]
		if later, isTag := documents[r.URL.Path+newer]; isTag && moved.Load() {
			document = later
		}
		switch {
		case found:
			if strings.Contains(r.URL.Path, "/manifests/") {
				w.Header().Set("Content-Type", manifestType)
			}
			w.Header().Set("Docker-Content-Digest", digestOf(document))
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(document))
		case path.Base(r.URL.Path) == layerDigest:
			http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(layer, 0, layer.Size()))
		case path.Base(r.URL.Path) != "v2":
			http.NotFound(w, r)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	l.t.Cleanup(func() { _ = server.Close() })
	redirect := fmt.Sprintf("[[registry]]\nprefix = \"docker.io\"\nlocation = %q\ninsecure = true\n", registryAddress)
	for _, b := range l.Boards() {
		b.Exec("mkdir", "-p", "/etc/containers/registries.conf.d")
		b.WriteFile("/etc/containers/registries.conf.d/lab.conf", redirect)
	}
	return func() { moved.Store(true) }
}

// openLayer returns the only layer of the lab's image with Debian's programs.
func (l *laptop) openLayer() (digest string, content *io.SectionReader) {
	name, err := exec.Command("../lab/images", "real").Output()
	l.check(err)
	archive, err := os.Open(strings.TrimSpace(string(name)))
	l.check(err)
	l.t.Cleanup(func() { _ = archive.Close() })
	first, err := tar.NewReader(archive).Next() // the layer, named after its digest
	l.check(err)
	offset, err := archive.Seek(0, io.SeekCurrent)
	l.check(err)
	return "sha256:" + strings.TrimSuffix(first.Name, ".tar"), io.NewSectionReader(archive, offset, first.Size)
}

func digestOf(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

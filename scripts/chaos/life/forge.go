package life

import (
	"archive/tar"
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/scripts/lab"
)

// LaptopAddress is the address of the machine with the users and the forge. In a lab, that is the switch.
const LaptopAddress = "10.77.0.1"

// RegistryAddress is where the registry behind the forge listens on the laptop.
const RegistryAddress = "127.0.0.1:5000"

const forgeAddress = LaptopAddress + ":5443"

//go:embed service.sh
var serviceScript string

// smallFiles selects BusyBox, SQLite and their libraries from the lab's real image.
var smallFiles = regexp.MustCompile(`^(\./)?(lib|lib64|usr/bin/(busybox|sqlite3)|usr/lib.*/(ld-linux.*|lib(c|m|z|resolv|sqlite3|readline|tinfo)\.so.*))$`)

// forge serves Debian's docker-registry and the archives of Git repositories over TLS.
type forge struct {
	dir         string
	certificate string
	server      *http.Server
	transport   http.RoundTripper
	small, full v1.Layer
	// obstacles maps a layer's digest to a func(*http.Request) bool, which may block, and fails the download with false.
	obstacles sync.Map
}

func startForge(ctx context.Context, c *lab.Cluster, dir string) (f *forge, err error) {
	f = &forge{dir: dir, transport: &http.Transport{DialContext: c.Dial}}
	if f.certificate, err = shell(ctx, dir, `echo "{version: 0.1, log: {level: error}, http: {addr: '`+RegistryAddress+`'},
			storage: {filesystem: {rootdirectory: '$PWD/blobs'}}}" >registry.yml
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=forge -addext subjectAltName=IP:10.77.0.1 -keyout key -out crt
		cat crt`); err != nil {
		return nil, err
	}
	if err := c.Do(ctx, "exec", "-d", "switch", "--", "docker-registry", "serve", dir+"/registry.yml"); err != nil {
		return nil, err
	}
	archive, err := shell(ctx, filepath.Dir(c.Path), "./images real")
	if err != nil {
		return nil, err
	}
	if err := f.readLayers(strings.TrimSpace(archive)); err != nil {
		return nil, err
	}
	listener, err := lab.ListenIn(c.SwitchNamespace(), forgeAddress)
	if err != nil {
		return nil, err
	}
	return f, f.serve(ctx, listener)
}

// serve returns once the registry works. The forge's directory must have the files crt and key.
func (f *forge) serve(ctx context.Context, listener net.Listener) error {
	quiet := log.New(io.Discard, "", 0)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: RegistryAddress})
	proxy.Transport, proxy.ErrorLog = f.transport, quiet
	mux := http.NewServeMux()
	mux.HandleFunc("/v2/", func(w http.ResponseWriter, r *http.Request) {
		if pass, ok := f.obstacles.Load(filepath.Base(r.URL.Path)); ok && !pass.(func(*http.Request) bool)(r) {
			http.Error(w, "try again later", http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	})
	mux.HandleFunc("/git/{app}/main.tar.gz", func(w http.ResponseWriter, r *http.Request) {
		git := exec.CommandContext(r.Context(), "git", "archive", "--format=tar.gz", "--prefix=ops/", "HEAD")
		git.Dir, git.Stdout = filepath.Join(f.dir, r.PathValue("app")), w
		if err := git.Run(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	f.server = &http.Server{Handler: mux, ErrorLog: quiet}
	go func() { _ = f.server.ServeTLS(listener, f.dir+"/crt", f.dir+"/key") }()
	return poll(ctx, answerLimit, "the registry accepts images", func() error {
		_, err := f.publish(ctx, "first:1", "1", false)
		return err
	})
}

// readLayers leaves the layers uncompressed, which saves the boards' CPU time.
func (f *forge) readLayers(archive string) error {
	image, err := tarball.ImageFromPath(archive, nil)
	if err != nil {
		return err
	}
	files := mutate.Extract(image)
	defer files.Close()
	var full, small bytes.Buffer
	in, out := tar.NewReader(io.TeeReader(files, &full)), tar.NewWriter(&small)
	for err == nil {
		var h *tar.Header
		if h, err = in.Next(); err == nil && smallFiles.MatchString(h.Name) {
			_ = out.WriteHeader(h) // Close reports the error
			_, err = io.Copy(out, in)
		}
	}
	if err == io.EOF {
		err = out.Close()
	}
	f.full, f.small = static.NewLayer(full.Bytes(), types.OCIUncompressedLayer), static.NewLayer(small.Bytes(), types.OCIUncompressedLayer)
	return err
}

// publish points a tag at a new image whose service reports the release. It returns the digest of a layer that only this
// image has. The image declares the volumes with VOLUME.
func (f *forge) publish(ctx context.Context, tag, release string, postgres bool, volumes ...string) (string, error) {
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	for _, file := range [][2]string{
		{"www/cgi-bin/app", serviceScript}, {"www/index.html", tag}, {"release", release}, {"journal", journalScript},
	} {
		_ = w.WriteHeader(&tar.Header{Name: file[0], Mode: 0o755, Size: int64(len(file[1]))}) // Close reports the error
		_, _ = io.WriteString(w, file[1])
	}
	if err := w.Close(); err != nil {
		return "", err
	}
	base, top := f.small, static.NewLayer(files.Bytes(), types.OCIUncompressedLayer)
	if postgres {
		base = f.full
	}
	declared := map[string]struct{}{}
	for _, path := range volumes {
		declared[path] = struct{}{}
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Env: []string{"PATH=/usr/lib/postgresql/17/bin:/usr/bin"}, Volumes: declared},
	})
	if err == nil {
		image, err = mutate.AppendLayers(mutate.ConfigMediaType(mutate.MediaType(image, types.OCIManifestSchema1), types.OCIConfigJSON), base, top)
	}
	digest, digestErr := top.Digest()
	ref, refErr := name.NewTag(RegistryAddress + "/" + tag)
	if err := errors.Join(err, digestErr, refErr); err != nil {
		return "", err
	}
	return digest.String(), remote.Write(ref, image, remote.WithContext(ctx), remote.WithTransport(f.transport))
}

// shell runs a script in a directory of this machine, which it creates.
func shell(ctx context.Context, dir, script string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", script, err, &stderr)
	}
	return string(out), nil
}

package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"piccolo.io/piccolo/node/workload"
)

// layerOf returns a layer with entries of the forms "DIR/", "FILE=TEXT", "LINK->TARGET" and "HARD=>TARGET".
func layerOf(t *testing.T, entries ...string) v1.Layer {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, entry := range entries {
		h := tar.Header{Name: entry, Typeflag: tar.TypeDir, Uid: 70, Mode: 0o2750}
		text := ""
		if name, target, ok := strings.Cut(entry, "=>"); ok {
			h.Name, h.Linkname, h.Typeflag = name, target, tar.TypeLink
		} else if name, target, ok := strings.Cut(entry, "->"); ok {
			h.Name, h.Linkname, h.Typeflag = name, target, tar.TypeSymlink
		} else if h.Name, text, ok = strings.Cut(entry, "="); ok {
			h.Size, h.Typeflag = int64(len(text)), tar.TypeReg
		}
		must(t, w.WriteHeader(&h))
		_, err := io.WriteString(w, text)
		must(t, err)
	}
	must(t, w.Close())
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(out.Bytes())), nil })
	must(t, err)
	return layer
}

// throughCluster returns an image after it has been pushed, written by a master and unpacked again.
func throughCluster(t *testing.T, image v1.Image) Image {
	pushed, err := Unpack(t.Context(), dockerArchive(t, map[string]v1.Image{"app:1": image}), t.TempDir(), "", io.Discard)
	must(t, err)
	var record workload.Image
	for _, b := range slices.Backward(pushed[0].Blobs) {
		record.Blobs = append(record.Blobs, b.Blob)
	}
	var out bytes.Buffer
	must(t, Write(&out, record, func(digest string) (io.ReadSeekCloser, error) { return os.Open(pushed[0].file(digest)) }))
	file := filepath.Join(t.TempDir(), "image.tar")
	must(t, os.WriteFile(file, out.Bytes(), 0o600))
	exported, err := Unpack(t.Context(), file, t.TempDir(), "", io.Discard)
	must(t, err)
	return exported[0]
}

func TestFlatImageHasTheFilesThatAContainerSees(t *testing.T) {
	base, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64", RootFS: v1.RootFS{Type: "layers"}})
	must(t, err)
	image, err := mutate.AppendLayers(base,
		layerOf(t, "./", "bin/", "bin/a=tool", "bin/b=>bin/a", "bin/c=>bin/a", "etc/", "etc/conf=old", "etc/also=>etc/conf",
			"cache/", "cache/old=1", "gone/", "gone/deep=1", "lib/", "lib/x=1", "link->etc"),
		layerOf(t, "bin/.wh.a=", "etc/conf=new", "cache/", "cache/+new=2", "cache/.wh..wh..opq=", ".wh.gone=", "lib->usr/lib", "link/"),
	)
	must(t, err)
	var root bytes.Buffer
	_, err = Flatten(t.Context(), throughCluster(t, image), "", &root)
	must(t, err)

	var got []string
	for entries := tar.NewReader(&root); ; {
		h, err := entries.Next()
		if err == io.EOF {
			break
		}
		must(t, err)
		text, _ := io.ReadAll(entries)
		got = append(got, strings.TrimSpace(fmt.Sprintf("%c %s %s%s", h.Typeflag, h.Name, h.Linkname, text)))
		if h.Uid != 70 || h.Mode != 0o2750 {
			t.Errorf("%s has owner %d and mode %o, want 70 and 2750", h.Name, h.Uid, h.Mode)
		}
	}
	want := []string{
		"5 bin", "0 bin/b tool", "1 bin/c bin/b", "5 etc", "0 etc/also old",
		"0 etc/conf new", "5 cache", "0 cache/+new 2", "2 lib usr/lib", "5 link",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestFlatImageHasThePreferredArchitecture(t *testing.T) {
	image := Image{Digest: "sha256:" + strings.Repeat("0", 64)}
	var entries []string
	for _, arch := range []string{"amd64", "arm64"} {
		one := throughCluster(t, picture(t, arch))
		image.Blobs = append(image.Blobs, one.Blobs...)
		entries = append(entries, fmt.Sprintf(`{"digest":%q,"platform":{"architecture":%q}}`, one.Digest, arch))
	}
	index := Blob{Blob: workload.Blob{Digest: image.Digest}, Path: filepath.Join(t.TempDir(), "index")}
	must(t, os.WriteFile(index.Path, []byte(`{"manifests":[`+strings.Join(entries, ",")+`]}`), 0o600))
	image.Blobs = append(image.Blobs, index)
	for arch, want := range map[string]string{"arm64": "linux/arm64", "amd64": "linux/amd64", "": "linux/amd64"} {
		if flat, err := Flatten(t.Context(), image, arch, io.Discard); err != nil || flat.Platform != want {
			t.Errorf("for %q, got %q, %v; want %s", arch, flat.Platform, err, want)
		}
	}
}

func TestDockerfileRepeatsTheSettingsLiterally(t *testing.T) {
	c := v1.Config{
		Env:          []string{"PATH=/bin:/usr/bin", `ODD=a "b" $HOME \`, "EMPTY="},
		Labels:       map[string]string{"title": "My app", "text": "two\nlines"},
		ExposedPorts: map[string]struct{}{"80/tcp": {}},
		Volumes:      map[string]struct{}{"/data": {}},
		WorkingDir:   "/my app",
		User:         "70:70",
		StopSignal:   "SIGINT",
		Healthcheck:  &v1.HealthConfig{Test: []string{"CMD-SHELL", "test -e $FILE"}, Interval: time.Minute, Retries: 2},
		Entrypoint:   []string{"sh", "-c"},
		Cmd:          []string{"one\ntwo"},
	}
	const want = `FROM scratch
ADD rootfs.tar /
ENV PATH=/bin:/usr/bin
ENV ODD="a \"b\" \$HOME \\"
ENV EMPTY=""
LABEL title="My app"
EXPOSE 80/tcp
VOLUME ["/data"]
WORKDIR "/my app"
USER 70:70
STOPSIGNAL SIGINT
HEALTHCHECK --interval=1m0s --retries=2 CMD ["/bin/sh","-c","test -e $FILE"]
ENTRYPOINT ["sh","-c"]
CMD ["one\ntwo"]
`
	if got, err := dockerfile(c); got != want {
		t.Errorf("got %v and\n%s\nwant\n%s", err, got, want)
	}
	if _, err := dockerfile(v1.Config{Env: []string{"A=1\nRUN something"}}); !errors.Is(err, ErrLineBreak) {
		t.Errorf("for a variable with two lines, got %v, want ErrLineBreak", err)
	}
}

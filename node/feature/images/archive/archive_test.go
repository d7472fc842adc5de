package archive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func picture(t *testing.T, arch string) v1.Image {
	t.Helper()
	image, err := random.Image(4000, 2)
	must(t, err)
	config, err := image.ConfigFile()
	must(t, err)
	config.OS, config.Architecture = "linux", arch
	config.Config.Healthcheck = &v1.HealthConfig{Test: []string{"CMD", "true"}}
	image, err = mutate.ConfigFile(image, config)
	must(t, err)
	return image
}

func dockerArchive(t *testing.T, images map[string]v1.Image) string {
	t.Helper()
	refs := map[name.Tag]v1.Image{}
	for n, i := range images {
		tag, err := name.NewTag(n)
		must(t, err)
		refs[tag] = i
	}
	file := filepath.Join(t.TempDir(), "images.tar")
	must(t, tarball.MultiWriteToFile(file, refs))
	return file
}

// ociArchive packs a directory of OCI's layout.
func ociArchive(t *testing.T, index v1.ImageIndex, change func(name string, b []byte) []byte) string {
	t.Helper()
	dir := t.TempDir()
	_, err := layout.Write(dir, index)
	must(t, err)
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	must(t, filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel(dir, path)
		if change != nil {
			b = change(rel, b)
		}
		if err := w.WriteHeader(&tar.Header{Name: "./" + rel, Mode: 0o600, Size: int64(len(b))}); err != nil {
			return err
		}
		_, err = w.Write(b)
		return err
	}))
	must(t, w.Close())
	file := filepath.Join(t.TempDir(), "oci.tar")
	must(t, os.WriteFile(file, out.Bytes(), 0o600))
	return file
}

// whole checks that every blob is what it says, and the manifest comes last.
func whole(t *testing.T, i Image) {
	t.Helper()
	for _, b := range i.Blobs {
		info, err := os.Stat(b.Path)
		if err != nil || info.Size() != b.Size || "sha256:"+filepath.Base(b.Path) != b.Digest {
			t.Errorf("blob %s: %v", b.Digest, err)
		}
	}
	if i.Blobs[len(i.Blobs)-1].Digest != i.Digest {
		t.Error("the manifest is not the last")
	}
}

// The names, the health check and the content are preserved.
func TestDockerArchiveUnpacksReproducibly(t *testing.T) {
	image := picture(t, "arm64")
	file := dockerArchive(t, map[string]v1.Image{"app:1": image, "db:2": picture(t, "amd64")})
	var digests []string
	for range 2 {
		list, err := Unpack(t.Context(), file, t.TempDir(), "", io.Discard)
		must(t, err)
		if len(list) != 2 {
			t.Fatalf("%d images", len(list))
		}
		for _, i := range list {
			whole(t, i)
			if !slices.ContainsFunc(i.Names, func(n string) bool { return strings.HasSuffix(n, "app:1") }) {
				continue
			}
			digests = append(digests, i.Digest)
			config, err := image.ConfigName()
			must(t, err)
			if i.Blobs[2].Digest != config.String() || !slices.Equal(i.Platforms, []string{"linux/arm64"}) {
				t.Errorf("image = %+v, want linux/arm64 with config %s as its third blob", i, config)
			}
		}
	}
	if len(digests) != 2 || digests[0] != digests[1] {
		t.Errorf("digests %v", digests)
	}
	if _, err := Unpack(t.Context(), file, t.TempDir(), "linux/arm64", io.Discard); err == nil || !strings.Contains(err.Error(), "for linux/amd64, not linux/arm64") {
		t.Errorf("another platform: %v", err)
	}
}

func TestOCIArchiveKeepsItsDigestAndPlatforms(t *testing.T) {
	arm, amd := picture(t, "arm64"), picture(t, "amd64")
	both := mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: arm, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "arm64"}}},
		mutate.IndexAddendum{Add: amd, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "amd64"}}})
	index := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: both, Descriptor: v1.Descriptor{Annotations: map[string]string{"org.opencontainers.image.ref.name": "localhost/app:1"}}})
	file := ociArchive(t, index, nil)
	list, err := Unpack(t.Context(), file, t.TempDir(), "", io.Discard)
	must(t, err)
	digest, _ := both.Digest()
	if len(list) != 1 || list[0].Digest != digest.String() || len(list[0].Blobs) != 9 || !slices.Equal(list[0].Names, []string{"localhost/app:1"}) || len(list[0].Platforms) != 2 {
		t.Errorf("images = %+v, want only localhost/app:1 with digest %s, 9 blobs and 2 platforms", list, digest)
	}
	whole(t, list[0])
	list, err = Unpack(t.Context(), file, t.TempDir(), "linux/amd64", io.Discard)
	must(t, err)
	digest, _ = amd.Digest()
	if list[0].Digest != digest.String() || len(list[0].Blobs) != 4 {
		t.Errorf("one platform: %+v", list)
	}
	if _, err := Unpack(t.Context(), file, t.TempDir(), "linux/riscv64", io.Discard); err == nil {
		t.Error("a platform that is not in it")
	}
	damaged := ociArchive(t, index, func(name string, b []byte) []byte {
		if len(b) > 2000 {
			b[1000] ^= 1
		}
		return b
	})
	if _, err := Unpack(t.Context(), damaged, t.TempDir(), "", io.Discard); err == nil || !strings.Contains(err.Error(), "is damaged") {
		t.Errorf("damaged: %v", err)
	}
}

// Docker 25 and later write an OCI layout with a manifest.json beside it. The layers may be compressed.
func TestDocker25ArchiveIsAccepted(t *testing.T) {
	image := picture(t, "arm64")
	config, err := image.RawConfigFile()
	must(t, err)
	layers, err := image.Layers()
	must(t, err)
	var digests []string
	for _, packed := range []bool{false, true} {
		var out bytes.Buffer
		w := tar.NewWriter(&out)
		put := func(name string, b []byte) {
			must(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(b))}))
			_, err := w.Write(b)
			must(t, err)
		}
		blob := func(b []byte) string {
			name := fmt.Sprintf("blobs/sha256/%x", sha256.Sum256(b))
			put(name, b)
			return name
		}
		m := tarball.Manifest{{Config: blob(config), RepoTags: []string{"app:1"}}}
		for _, l := range layers {
			read := l.Uncompressed
			if packed {
				read = l.Compressed
			}
			r, err := read()
			must(t, err)
			b, err := io.ReadAll(r)
			must(t, err)
			m[0].Layers = append(m[0].Layers, blob(b))
		}
		put("index.json", []byte(`{"schemaVersion":2,"manifests":[]}`))
		put("oci-layout", []byte(`{"imageLayoutVersion":"1.0.0"}`))
		text, err := json.Marshal(m)
		must(t, err)
		put("manifest.json", text)
		must(t, w.Close())
		file := filepath.Join(t.TempDir(), "docker.tar")
		must(t, os.WriteFile(file, out.Bytes(), 0o600))
		list, err := Unpack(t.Context(), file, t.TempDir(), "", io.Discard)
		must(t, err)
		if len(list) != 1 || !slices.Equal(list[0].Names, []string{"app:1"}) || len(list[0].Blobs) != 2+len(layers) {
			t.Fatalf("packed %v: %+v", packed, list)
		}
		whole(t, list[0])
		digests = append(digests, list[0].Digest)
	}
	if digests[0] != digests[1] {
		t.Errorf("the same image has the digests %v", digests)
	}
}

func TestCompressedArchiveIsReadAndOtherFilesAreRefused(t *testing.T) {
	text, err := os.ReadFile(dockerArchive(t, map[string]v1.Image{"app:1": picture(t, "arm64")}))
	must(t, err)
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, err = z.Write(text)
	must(t, errors.Join(err, z.Close()))
	file := filepath.Join(t.TempDir(), "x")
	must(t, os.WriteFile(file, packed.Bytes(), 0o600))
	list, err := Unpack(t.Context(), file, t.TempDir(), "linux/arm64", io.Discard)
	if err != nil || len(list) != 1 {
		t.Errorf("packed: %+v, %v", list, err)
	}
	for what, b := range map[string][]byte{"empty": nil, "text": []byte("FROM scratch"), "cut off": text[:len(text)/2], "other": make([]byte, 10240)} {
		must(t, os.WriteFile(file, b, 0o600))
		if _, err := Unpack(t.Context(), file, t.TempDir(), "", io.Discard); err == nil {
			t.Errorf("%s is taken for an archive", what)
		}
	}
}

func TestImageWithoutAnOperatingSystemIsRefused(t *testing.T) {
	image, err := random.Image(100, 1)
	must(t, err)
	_, err = Unpack(t.Context(), dockerArchive(t, map[string]v1.Image{"app:1": image}), t.TempDir(), "", io.Discard)
	if err == nil || !strings.Contains(err.Error(), "names no operating system") {
		t.Errorf("got %v", err)
	}
}

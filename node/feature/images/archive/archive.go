package archive

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/workload"
)

// Image is an image from an archive, unpacked into blobs.
type Image struct {
	// Names are the image's names in the archive, such as "localhost/app:1".
	Names []string
	// Digest is the digest of the manifest or index.
	Digest string
	// Platforms are the platforms that the image supports.
	Platforms []string
	// Blobs lists each blob after those it references, so the manifest is last.
	Blobs []Blob
}

// Blob is a blob stored in a file.
type Blob struct {
	workload.Blob
	Path string
}

// Size returns the total size of the blobs, in bytes.
func (i Image) Size() (n int64) {
	for _, b := range i.Blobs {
		n += b.Size
	}
	return n
}

// ErrFormat means that the file is not an image archive.
var ErrFormat = errors.New("not a docker-archive or oci-archive")

// Unpack reads a Docker or OCI archive, optionally gzip-compressed, and writes the blobs to dir, which must exist.
// platform, such as "linux/arm64", selects one platform of a multi-platform image; if empty, all are kept. Unpack stops
// when ctx is done. progress receives the content of the layers, in no particular order.
func Unpack(ctx context.Context, file, dir, platform string, progress io.Writer) ([]Image, error) {
	u := &unpacker{ctx: ctx, file: file, dir: dir, platform: platform, progress: &sharedWriter{out: progress}}
	list, err := u.unpack()
	if err != nil {
		return nil, fmt.Errorf("read archive %s: %w", file, err)
	}
	return list, nil
}

type unpacker struct {
	ctx                 context.Context
	file, dir, platform string
	progress            io.Writer
}

// sharedWriter lets several goroutines write to out.
type sharedWriter struct {
	mu  sync.Mutex
	out io.Writer
}

func (w *sharedWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.Write(b)
}

func (u *unpacker) unpack() ([]Image, error) {
	if err := u.decompress(); err != nil {
		return nil, err
	}
	read, err := u.kind()
	if err != nil {
		return nil, err
	}
	return read()
}

// decompress replaces a compressed archive by a plain copy. The archive is opened again for each layer, and only a plain
// one lets the reader skip the others.
func (u *unpacker) decompress() error {
	f, err := u.open()
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // read-only
	in := bufio.NewReaderSize(f, 64<<10)
	if magic, _ := in.Peek(2); !bytes.Equal(magic, []byte{0x1f, 0x8b}) { // an error recurs at the next read
		return nil
	}
	plain, err := gzip.NewReader(in)
	if err != nil {
		return err
	}
	out, err := os.CreateTemp(u.dir, "plain-*")
	if err != nil {
		return err
	}
	u.file = out.Name()
	_, err = io.Copy(out, io.TeeReader(plain, u.progress))
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return errors.Join(err, out.Close())
}

func (u *unpacker) open() (io.ReadCloser, error) {
	f, err := os.Open(u.file)
	if err != nil {
		return nil, err
	}
	return seekableFile{f, u.ctx}, nil
}

// seekableFile fails to read once ctx is done. Package tar uses its Seek method to skip an entry.
type seekableFile struct {
	io.ReadSeekCloser
	ctx context.Context
}

func (f seekableFile) Read(b []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	return f.ReadSeekCloser.Read(b)
}

// each calls do for every file in the archive.
func (u *unpacker) each(do func(name string, r io.Reader) error) error {
	in, err := u.open()
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // read-only
	t := tar.NewReader(in)
	for {
		head, err := t.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, tar.ErrHeader), errors.Is(err, io.ErrUnexpectedEOF):
			return fmt.Errorf("%w: %w", ErrFormat, err)
		case err != nil:
			return err
		case head.Typeflag != tar.TypeReg:
			continue
		}
		if err := do(strings.TrimPrefix(path.Clean(head.Name), "./"), t); err != nil {
			return err
		}
	}
}

// kind detects the archive format and returns its reader. Archives from Docker 25 and later are valid in both formats;
// they are read as Docker archives, which preserves the image names.
func (u *unpacker) kind() (read func() ([]Image, error), err error) {
	has := map[string]bool{}
	recordName := func(name string, _ io.Reader) error {
		has[name] = true
		return nil
	}
	if err := u.each(recordName); err != nil {
		return nil, err
	}
	switch {
	case has["manifest.json"]:
		return u.docker, nil
	case has["index.json"]:
		return u.oci, nil
	}
	return nil, ErrFormat
}

// write stores the output of fill as a blob.
func (u *unpacker) write(fill func(io.Writer) error) (b Blob, err error) {
	f, err := os.CreateTemp(u.dir, "blob-*")
	if err != nil {
		return b, err
	}
	sum := sha256.New()
	err = fill(io.MultiWriter(f, sum))
	b.Digest = "sha256:" + hex.EncodeToString(sum.Sum(nil))
	if info, serr := f.Stat(); serr == nil {
		b.Size = info.Size()
	}
	b.Path = filepath.Join(u.dir, hex.EncodeToString(sum.Sum(nil)))
	return b, errors.Join(err, f.Close(), os.Rename(f.Name(), b.Path))
}

func (u *unpacker) writeBytes(text []byte) (Blob, error) {
	return u.write(func(w io.Writer) error {
		_, err := w.Write(text)
		return err
	})
}

// docker reads the output of `docker save` or `podman save`. It compresses the layers deterministically, so the same
// layer always yields the same blob.
func (u *unpacker) docker() ([]Image, error) {
	all, err := tarball.LoadManifest(u.open)
	if err != nil {
		return nil, err
	}
	layers := map[v1.Hash]Blob{} // by diff ID; shared between images
	var out []Image
	for _, d := range all {
		var tag *name.Tag
		if len(all) > 1 {
			if len(d.RepoTags) == 0 {
				return nil, errors.New("the archive contains several images, and one has no name")
			}
			t, err := name.NewTag(d.RepoTags[0], name.WeakValidation)
			if err != nil {
				return nil, err
			}
			tag = &t
		}
		image, err := tarball.Image(u.open, tag)
		if err != nil {
			return nil, err
		}
		one, err := u.pack(image, layers)
		if err != nil {
			return nil, err
		}
		one.Names = d.RepoTags
		out = append(out, one)
	}
	return out, nil
}

// pack builds an image in Docker format, which preserves health checks.
func (u *unpacker) pack(image v1.Image, known map[v1.Hash]Blob) (out Image, err error) {
	raw, err := image.RawConfigFile()
	if err != nil {
		return out, err
	}
	config, err := v1.ParseConfigFile(bytes.NewReader(raw))
	if err != nil {
		return out, err
	}
	if config.Platform() == nil {
		return out, errors.New("the image's configuration names no operating system")
	}
	own := config.Platform().String()
	if u.platform != "" && !same(*config.Platform(), u.platform) {
		return out, fmt.Errorf("the image is for %s, not %s", own, u.platform)
	}
	m := v1.Manifest{SchemaVersion: 2, MediaType: types.DockerManifestSchema2, Layers: []v1.Descriptor{}}
	layers, err := image.Layers()
	if err != nil {
		return out, err
	}
	if len(layers) != len(config.RootFS.DiffIDs) {
		return out, fmt.Errorf("the image has %d layers, but its configuration lists %d",
			len(layers), len(config.RootFS.DiffIDs))
	}
	if err := u.compressAll(layers, config.RootFS.DiffIDs, known); err != nil {
		return out, err
	}
	for _, id := range config.RootFS.DiffIDs {
		b := known[id]
		out.Blobs = append(out.Blobs, b)
		m.Layers = append(m.Layers, descriptor(types.DockerLayer, b))
	}
	b, err := u.writeBytes(raw)
	if err != nil {
		return out, err
	}
	m.Config = descriptor(types.DockerConfigJSON, b)
	out.Blobs = append(out.Blobs, b)
	text, err := json.Marshal(m)
	if err != nil {
		return out, err
	}
	if b, err = u.writeBytes(text); err != nil {
		return out, err
	}
	out.Blobs = append(out.Blobs, b)
	out.Digest = b.Digest
	out.Platforms = []string{own}
	return out, nil
}

func descriptor(kind types.MediaType, b Blob) v1.Descriptor {
	hash, _ := v1.NewHash(b.Digest) // computed locally, so always valid
	return v1.Descriptor{MediaType: kind, Size: b.Size, Digest: hash}
}

// compressAll adds the blobs of the layers that known lacks. It uses all cores.
func (u *unpacker) compressAll(layers []v1.Layer, ids []v1.Hash, known map[v1.Hash]Blob) error {
	blobs := make([]Blob, len(layers))
	var all errgroup.Group
	all.SetLimit(runtime.GOMAXPROCS(0))
	for n, id := range ids {
		if _, ok := known[id]; ok || slices.Index(ids, id) < n {
			continue
		}
		all.Go(func() (err error) {
			if blobs[n], err = u.compress(layers[n]); err != nil {
				return fmt.Errorf("compress layer %s: %w", id, err)
			}
			return nil
		})
	}
	err := all.Wait()
	for n, b := range blobs {
		if b.Digest != "" {
			known[ids[n]] = b
		}
	}
	return err
}

func (u *unpacker) compress(l v1.Layer) (Blob, error) {
	in, err := l.Uncompressed()
	if err != nil {
		return Blob{}, err
	}
	defer func() { _ = in.Close() }() // read-only
	return u.write(func(w io.Writer) error {
		buffered := bufio.NewWriterSize(w, 256<<10) // the compressor writes a few hundred bytes at a time
		z, err := gzip.NewWriterLevel(buffered, gzip.BestSpeed)
		if err != nil {
			return err
		}
		if _, err = io.Copy(z, io.TeeReader(in, u.progress)); err != nil {
			return err
		}
		return cmp.Or(z.Close(), buffered.Flush())
	})
}

// oci reads a tar file with an OCI image layout. Blobs are copied unchanged.
func (u *unpacker) oci() ([]Image, error) {
	var index v1.IndexManifest
	blobs := map[string]Blob{}
	err := u.each(func(name string, r io.Reader) error {
		if name == "index.json" {
			return json.NewDecoder(io.LimitReader(r, workload.MaxManifest)).Decode(&index)
		}
		hash, ok := strings.CutPrefix(name, "blobs/sha256/")
		if !ok {
			return nil
		}
		b, err := u.write(func(w io.Writer) error {
			_, err := io.Copy(w, io.TeeReader(r, u.progress))
			return err
		})
		if err != nil {
			return err
		}
		if b.Digest != "sha256:"+hash {
			return fmt.Errorf("blob %.12s is damaged", hash)
		}
		blobs[b.Digest] = b
		return nil
	})
	if err != nil {
		return nil, err
	}
	var out []Image
	for _, d := range index.Manifests {
		p := picker{blobs: blobs, platform: u.platform}
		if err := p.addManifest(d, 0); err != nil {
			return nil, err
		}
		for _, key := range []string{"io.containerd.image.name", "org.opencontainers.image.ref.name"} {
			// In the second annotation, BuildKit and Skopeo write only the tag; Podman writes the full name.
			if n := d.Annotations[key]; strings.ContainsAny(n, "/:") && !slices.Contains(p.out.Names, n) {
				p.out.Names = append(p.out.Names, n)
			}
		}
		out = append(out, p.out)
	}
	if len(out) == 0 {
		return nil, errors.New("the archive contains no image")
	}
	return out, nil
}

// picker collects the blobs of one image.
type picker struct {
	blobs    map[string]Blob
	platform string
	out      Image
}

// addManifest adds a manifest or an index, and the blobs that it references.
func (p *picker) addManifest(d v1.Descriptor, depth int) error {
	b, ok := p.blobs[d.Digest.String()]
	if !ok {
		return fmt.Errorf("manifest %s is missing", d.Digest)
	}
	text, err := os.ReadFile(filepath.Clean(b.Path))
	if err != nil {
		return err
	}
	var m struct {
		v1.Manifest
		Manifests []v1.Descriptor `json:"manifests"`
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return fmt.Errorf("parse manifest %s: %w", d.Digest, err)
	}
	if m.Manifests != nil {
		return p.index(b, m.Manifests, depth)
	}
	for _, part := range append(m.Layers, m.Config) {
		blob, ok := p.blobs[part.Digest.String()]
		if !ok {
			return fmt.Errorf("blob %s is missing", part.Digest)
		}
		p.add(blob)
	}
	config, err := os.ReadFile(filepath.Clean(p.blobs[m.Config.Digest.String()].Path))
	if err != nil {
		return err
	}
	var platform v1.Platform
	if err := json.Unmarshal(config, &platform); err != nil {
		return fmt.Errorf("parse image configuration %s: %w", m.Config.Digest, err)
	}
	own := platform.String()
	if p.platform != "" && !same(platform, p.platform) {
		return fmt.Errorf("the image is for %s, not %s", own, p.platform)
	}
	p.out.Platforms = append(p.out.Platforms, own)
	p.add(b)
	p.out.Digest = b.Digest
	return nil
}

func (p *picker) index(b Blob, children []v1.Descriptor, depth int) error {
	if depth > 1 {
		return errors.New("image indexes are nested too deeply")
	}
	found := false
	for _, c := range children {
		attachment := c.Platform != nil && c.Platform.OS == "unknown" // such as a signature
		if attachment || p.platform != "" && c.Platform != nil && !same(*c.Platform, p.platform) {
			continue
		}
		found = true
		if err := p.addManifest(c, depth+1); err != nil {
			return err
		}
	}
	switch {
	case !found:
		return fmt.Errorf("the archive contains no image for %s", p.platform)
	case p.platform == "":
		p.add(b)
		p.out.Digest = b.Digest
	}
	return nil
}

func same(p v1.Platform, text string) bool {
	return text == p.String() || text == p.OS+"/"+p.Architecture
}

func (p *picker) add(b Blob) {
	if !slices.ContainsFunc(p.out.Blobs, func(o Blob) bool { return o.Digest == b.Digest }) {
		p.out.Blobs = append(p.out.Blobs, b)
	}
}

package archive

import (
	"archive/tar"
	"bufio"
	"bytes"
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
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/node/workload"
)

// Image is one image of an archive, unpacked into blobs.
type Image struct {
	// Names that the archive gives it, such as "localhost/app:1".
	Names []string
	// Digest of its manifest or index.
	Digest string
	// Platforms that it is for.
	Platforms []string
	// Blobs that it is made of, the manifest last: what names others comes after
	// them.
	Blobs []Blob
}

// Blob is a file with the content of a blob.
type Blob struct {
	workload.Blob
	Path string
}

// Size of all blobs, in bytes.
func (i Image) Size() (n int64) {
	for _, b := range i.Blobs {
		n += b.Size
	}
	return n
}

// ErrFormat: the file is no archive of images.
var ErrFormat = errors.New("it is neither a docker-archive nor an oci-archive")

// Unpack reads an archive of either kind, which may be compressed with gzip, and
// writes the images' blobs into dir, which must exist. platform keeps only one of
// an image for several, such as "linux/arm64"; empty keeps all. It ends with ctx.
func Unpack(ctx context.Context, file, dir, platform string) ([]Image, error) {
	u := &unpacker{ctx: ctx, file: file, dir: dir, platform: platform}
	var list []Image
	read, err := u.kind()
	if err == nil {
		list, err = read()
	}
	if err != nil {
		return nil, fmt.Errorf("read archive %s: %w", file, err)
	}
	return list, nil
}

type unpacker struct {
	ctx                 context.Context
	file, dir, platform string
}

// open gives the tar file, decompressed.
func (u *unpacker) open() (io.ReadCloser, error) {
	f, err := os.Open(u.file)
	if err != nil {
		return nil, err
	}
	r := bufio.NewReaderSize(reader{u.ctx, f}, 64<<10)
	if magic, err := r.Peek(2); err != nil || !bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		return readCloser{r, f}, nil
	}
	z, err := gzip.NewReader(r)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return readCloser{z, f}, nil
}

// reader reads until ctx ends.
type reader struct {
	ctx context.Context
	r   io.Reader
}

func (r reader) Read(b []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.r.Read(b)
}

type readCloser struct {
	io.Reader
	io.Closer
}

// each calls do for every file in the archive.
func (u *unpacker) each(do func(name string, r io.Reader) error) error {
	in, err := u.open()
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // only read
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

// kind looks at the names of the files, and returns what reads them. What docker writes since
// version 25 is both, and read as its own kind, which keeps the names.
func (u *unpacker) kind() (read func() ([]Image, error), err error) {
	has := map[string]bool{}
	if err := u.each(func(name string, _ io.Reader) error { has[name] = true; return nil }); err != nil {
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

// write makes a blob of what fill writes.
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
	return u.write(func(w io.Writer) error { _, err := w.Write(text); return err })
}

// docker reads what `docker save` and `podman save` write. Layers lie in it
// unpacked and are compressed here, always in the same way: the same layer is the
// same blob the next time.
func (u *unpacker) docker() ([]Image, error) {
	all, err := tarball.LoadManifest(u.open)
	if err != nil {
		return nil, err
	}
	layers := map[v1.Hash]Blob{} // by what they are when unpacked; images share them
	var out []Image
	for _, d := range all {
		var tag *name.Tag
		if len(all) > 1 {
			if len(d.RepoTags) == 0 {
				return nil, errors.New("one of several images in it has no name")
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

// pack makes an image of Docker's kind, which keeps health checks.
func (u *unpacker) pack(image v1.Image, known map[v1.Hash]Blob) (out Image, err error) {
	raw, err := image.RawConfigFile()
	if err != nil {
		return out, err
	}
	config, err := v1.ParseConfigFile(bytes.NewReader(raw))
	if err != nil {
		return out, err
	}
	own := config.Platform().String()
	if u.platform != "" && !same(*config.Platform(), u.platform) {
		return out, fmt.Errorf("the image in it is for %s, not for %s", own, u.platform)
	}
	m := v1.Manifest{SchemaVersion: 2, MediaType: types.DockerManifestSchema2, Layers: []v1.Descriptor{}}
	layers, err := image.Layers()
	if err != nil {
		return out, err
	}
	if len(layers) != len(config.RootFS.DiffIDs) {
		return out, fmt.Errorf("it has %d layers, and its configuration names %d", len(layers), len(config.RootFS.DiffIDs))
	}
	for n, l := range layers {
		id := config.RootFS.DiffIDs[n]
		b, ok := known[id]
		if !ok {
			if b, err = u.compress(l); err != nil {
				return out, fmt.Errorf("compress layer %s: %w", id, err)
			}
			known[id] = b
		}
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
	out.Blobs, out.Digest, out.Platforms = append(out.Blobs, b), b.Digest, []string{own}
	return out, nil
}

func descriptor(kind types.MediaType, b Blob) v1.Descriptor {
	hash, _ := v1.NewHash(b.Digest) // made here
	return v1.Descriptor{MediaType: kind, Size: b.Size, Digest: hash}
}

func (u *unpacker) compress(l v1.Layer) (Blob, error) {
	in, err := l.Uncompressed()
	if err != nil {
		return Blob{}, err
	}
	defer func() { _ = in.Close() }() // only read
	return u.write(func(w io.Writer) error {
		z, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
		if err != nil {
			return err
		}
		if _, err = io.Copy(z, in); err != nil {
			return err
		}
		return z.Close()
	})
}

// oci reads a directory of OCI's image layout in a tar file. Blobs stay as they
// are.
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
		b, err := u.write(func(w io.Writer) error { _, err := io.Copy(w, r); return err })
		if err != nil {
			return err
		}
		if b.Digest != "sha256:"+hash {
			return fmt.Errorf("its blob %.12s is damaged", hash)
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
			// BuildKit and Skopeo write the tag alone into the second, Podman the whole name.
			if n := d.Annotations[key]; strings.ContainsAny(n, "/:") && !slices.Contains(p.out.Names, n) {
				p.out.Names = append(p.out.Names, n)
			}
		}
		out = append(out, p.out)
	}
	if len(out) == 0 {
		return nil, errors.New("there is no image in it")
	}
	return out, nil
}

// picker gathers what an image is made of.
type picker struct {
	blobs    map[string]Blob
	platform string
	out      Image
}

// addManifest takes in a manifest, or an index of them.
func (p *picker) addManifest(d v1.Descriptor, depth int) error {
	b, ok := p.blobs[d.Digest.String()]
	if !ok {
		return fmt.Errorf("its manifest %s is missing", d.Digest)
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
		return fmt.Errorf("its manifest %s: %w", d.Digest, err)
	}
	if m.Manifests != nil {
		return p.index(b, m.Manifests, depth)
	}
	var parts []v1.Descriptor
	parts = append(append(parts, m.Layers...), m.Config)
	for _, part := range parts {
		blob, ok := p.blobs[part.Digest.String()]
		if !ok {
			return fmt.Errorf("its blob %s is missing", part.Digest)
		}
		p.add(blob)
	}
	config, err := os.ReadFile(filepath.Clean(p.blobs[m.Config.Digest.String()].Path))
	if err != nil {
		return err
	}
	var platform v1.Platform
	if err := json.Unmarshal(config, &platform); err != nil {
		return fmt.Errorf("its configuration %s: %w", m.Config.Digest, err)
	}
	own := platform.String()
	if p.platform != "" && !same(platform, p.platform) {
		return fmt.Errorf("the image in it is for %s, not for %s", own, p.platform)
	}
	p.out.Platforms = append(p.out.Platforms, own)
	p.add(b)
	p.out.Digest = b.Digest
	return nil
}

func (p *picker) index(b Blob, children []v1.Descriptor, depth int) error {
	if depth > 1 {
		return errors.New("an index in an index in an index is not understood")
	}
	found := false
	for _, c := range children {
		attachment := c.Platform != nil && c.Platform.OS == "unknown" // signatures and the like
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
		return fmt.Errorf("there is no image for %s in it", p.platform)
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

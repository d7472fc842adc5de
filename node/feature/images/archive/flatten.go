package archive

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/klauspost/compress/zstd"
)

// Flat is an image whose layers have been merged into one archive.
type Flat struct {
	// Platform is the image's platform, such as "linux/arm64".
	Platform string
	// Dockerfile builds an image with the same files and settings from that archive, which it expects as RootFile.
	Dockerfile string
}

// RootFile is the name of a Flat image's archive in its build context.
const RootFile = "rootfs.tar"

// Flatten writes the files of an image to root as a tar archive. Of several platforms, it prefers the one with the
// architecture arch.
func Flatten(ctx context.Context, image Image, arch string, root io.Writer) (Flat, error) {
	m, err := image.manifest(image.Digest, arch)
	if err != nil {
		return Flat{}, err
	}
	var config v1.ConfigFile
	if err := image.decode(m.Config.Digest.String(), &config); err != nil {
		return Flat{}, err
	}
	text, err := dockerfile(config.Config)
	if err != nil {
		return Flat{}, err
	}
	var layers []string
	for _, layer := range m.Layers {
		layers = append(layers, image.file(layer.Digest.String()))
	}
	platform := v1.Platform{OS: config.OS, Architecture: config.Architecture, Variant: config.Variant}
	return Flat{Platform: platform.String(), Dockerfile: text}, merge(ctx, layers, root)
}

// file returns the path of a blob, or "" if the image lacks it.
func (i Image) file(digest string) string {
	for _, b := range i.Blobs {
		if b.Digest == digest {
			return b.Path
		}
	}
	return ""
}

func (i Image) decode(digest string, into any) error {
	text, err := os.ReadFile(i.file(digest))
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// manifest returns the manifest with a digest. If that is an index, it returns one of its entries.
func (i Image) manifest(digest, arch string) (v1.Manifest, error) {
	var m struct {
		v1.Manifest
		Manifests []v1.Descriptor `json:"manifests"`
	}
	if err := i.decode(digest, &m); err != nil || m.Manifests == nil {
		return m.Manifest, err
	}
	present := slices.DeleteFunc(m.Manifests, func(d v1.Descriptor) bool { return i.file(d.Digest.String()) == "" })
	if len(present) == 0 {
		return v1.Manifest{}, errors.New("its index has no image")
	}
	preferred := slices.IndexFunc(present, func(d v1.Descriptor) bool {
		return d.Platform != nil && d.Platform.Architecture == arch
	})
	return i.manifest(present[max(preferred, 0)].Digest.String(), arch)
}

// A layer deletes the files of earlier layers with entries of these names.
const (
	whiteoutPrefix = ".wh."
	opaqueName     = ".wh..wh..opq"
)

// position identifies an entry by its layer and its index there. Both count from 1.
type position struct{ layer, entry int }

// inode is a file of the merged layers. All names of a hard link have the same content.
type inode struct {
	// content is zero for a directory that no layer lists.
	content position
	// children is nil unless it is a directory.
	children map[string]*inode
}

// merge writes the files that remain after all layers. It reads each layer twice, because a file that a later layer
// deletes may live on under another name.
func merge(ctx context.Context, layers []string, out io.Writer) error {
	top := &inode{children: map[string]*inode{}}
	for n, file := range layers {
		if err := top.apply(ctx, n+1, file); err != nil {
			return err
		}
	}
	names := map[position][]string{}
	top.collect(".", names)

	archive := tar.NewWriter(out)
	for n, file := range layers {
		err := readLayer(ctx, file, func(entry int, h *tar.Header, content io.Reader) error {
			return writeEntry(archive, *h, content, names[position{n + 1, entry}])
		})
		if err != nil {
			return err
		}
	}
	return archive.Close()
}

// apply adds a layer to the tree whose top is i. Its deletions come first, because they affect only earlier layers.
func (i *inode) apply(ctx context.Context, layer int, file string) error {
	type addition struct {
		at         position
		name, link string
		isDir      bool
	}
	var additions []addition
	err := readLayer(ctx, file, func(entry int, h *tar.Header, _ io.Reader) error {
		name := path.Clean("/" + h.Name)
		dir, base := path.Split(name)
		deleted, isWhiteout := strings.CutPrefix(base, whiteoutPrefix)
		switch {
		case name == "/", h.Typeflag == tar.TypeXGlobalHeader:
		case base == opaqueName:
			clear(i.directory(dir).children)
		case isWhiteout:
			delete(i.directory(dir).children, deleted)
		case h.Typeflag == tar.TypeLink:
			additions = append(additions, addition{name: name, link: path.Clean("/" + h.Linkname)})
		default:
			additions = append(additions, addition{at: position{layer, entry}, name: name, isDir: h.Typeflag == tar.TypeDir})
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, a := range additions {
		if a.isDir {
			i.directory(a.name).content = a.at
			continue
		}
		if a.link != "" {
			target := i.directory(path.Dir(a.link)).children[path.Base(a.link)]
			if target == nil || target.children != nil {
				return fmt.Errorf("%.200q is a hard link to %.200q, which is not a file of the image", a.name, a.link)
			}
			a.at = target.content
		}
		i.directory(path.Dir(a.name)).children[path.Base(a.name)] = &inode{content: a.at}
	}
	return nil
}

// directory returns a directory below i. It takes the place of any other file on its path.
func (i *inode) directory(name string) *inode {
	for element := range strings.SplitSeq(name, "/") {
		if element == "" {
			continue
		}
		if child := i.children[element]; child == nil || child.children == nil {
			i.children[element] = &inode{children: map[string]*inode{}}
		}
		i = i.children[element]
	}
	return i
}

// collect adds the paths of the files below i, which is at dir, to names.
func (i *inode) collect(dir string, names map[position][]string) {
	for base, child := range i.children {
		name := path.Join(dir, base)
		names[child.content] = append(names[child.content], name)
		child.collect(name, names)
	}
}

// writeEntry writes a file under the first of its names, and hard links for the others.
func writeEntry(archive *tar.Writer, h tar.Header, content io.Reader, names []string) error {
	slices.Sort(names)
	h.Format = tar.FormatPAX
	if h.Typeflag == tar.TypeGNUSparse {
		h.Typeflag = tar.TypeReg
	}
	for n, name := range names {
		h.Name = name
		if n > 0 {
			h.Typeflag = tar.TypeLink
			h.Linkname = names[0]
			h.Size = 0
		}
		if err := archive.WriteHeader(&h); err != nil {
			return err
		}
		if _, err := io.Copy(archive, content); err != nil { // nothing is left for a link
			return err
		}
	}
	return nil
}

// readLayer calls do for each entry of a layer, which may be compressed with gzip or zstd.
func readLayer(ctx context.Context, file string, do func(entry int, h *tar.Header, content io.Reader) error) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	buffered := bufio.NewReaderSize(seekableFile{f, ctx}, 64<<10)
	magic, _ := buffered.Peek(4) // a later read fails too
	var plain io.Reader = buffered
	if bytes.HasPrefix(magic, []byte{0x1f, 0x8b}) {
		if plain, err = gzip.NewReader(buffered); err != nil {
			return err
		}
	} else if bytes.Equal(magic, []byte{0x28, 0xb5, 0x2f, 0xfd}) {
		decoder, err := zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1))
		if err != nil {
			return err
		}
		defer decoder.Close()
		plain = decoder
	}

	archive := tar.NewReader(plain)
	for entry := 1; ; entry++ {
		h, err := archive.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return fmt.Errorf("read a layer: %w", err)
		}
		if err := do(entry, h, archive); err != nil {
			return err
		}
	}
}

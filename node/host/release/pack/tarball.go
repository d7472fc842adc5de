package pack

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology"
)

// SumsFile is the name of the checksum list in sha256sum format, both inside each tarball and next to the tarballs.
const SumsFile = "SHA256SUMS"

// InfoFile names the version, architecture and commit time of the tarball that contains it.
const InfoFile = "RELEASE"

const infoFormat = "version=%s\narch=%s\ntime=%d\n"

const blockSize = 4096

// Sums returns the content of a [SumsFile] for f.
func (f Files) Sums() []byte {
	var out []byte
	for _, name := range slices.Sorted(maps.Keys(f)) {
		out = fmt.Appendf(out, "%x  %s\n", sha256.Sum256(f[name]), name)
	}
	return out
}

// Tarball writes the tarball for one architecture into dir and adds it to the manifest.
func Tarball(dir string, m *release.Manifest, arch string, files Files, level int) (err error) {
	files = maps.Clone(files)
	files[InfoFile] = fmt.Appendf(nil, infoFormat, m.Version, arch, m.Time.Unix())
	files[SumsFile] = files.Sums()
	m.Tarballs[arch], err = Archive(dir, "piccolo-"+m.Version+"-linux-"+arch, files, m.Time, level)
	return err
}

// Repack writes the unpacked tarball in from, which must contain the running binary, into dir as an unsigned release
// for one architecture. It includes only the files that SumsFile lists, and verifies them.
func Repack(from, dir string) (*release.Set, error) {
	source := os.DirFS(from)
	files := Files{}
	sums, err := fs.ReadFile(source, SumsFile)
	for line := range strings.Lines(string(sums)) {
		_, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "  ")
		if files[name], err = fs.ReadFile(source, name); err == nil && string(Files{name: files[name]}.Sums()) != line {
			err = fmt.Errorf("%s does not match %s", name, SumsFile)
		}
		if err != nil {
			break
		}
	}
	m := release.Manifest{
		Format:       topology.Format,
		OldestFormat: topology.OldestFormat,
		Tarballs:     map[string]release.Tarball{},
	}
	arch := ""
	seconds := int64(0)
	if err == nil {
		_, err = fmt.Sscanf(string(files[InfoFile]), infoFormat, &m.Version, &arch, &seconds)
	}
	if err = cmp.Or(err, release.CheckVersion(m.Version), release.CheckVersion(arch)); err != nil {
		return nil, fmt.Errorf("the release in %s is damaged: %w; unpack the tarball again", from, err)
	}
	m.Time = time.Unix(seconds, 0).UTC()
	return &release.Set{Dir: dir, Manifest: m}, Tarball(dir, &m, arch, files, gzip.DefaultCompression)
}

// Archive writes top.tar.gz into dir at the given gzip level. The files are placed in the directory top, with
// modification time at.
func Archive(dir, top string, files Files, at time.Time, level int) (release.Tarball, error) {
	var packed bytes.Buffer
	zip, err := gzip.NewWriterLevel(&packed, level)
	if err != nil {
		return release.Tarball{}, err
	}
	out := tar.NewWriter(zip)
	unpacked, err := writeTree(out, top, files, at)
	if err := errors.Join(err, out.Close(), zip.Close()); err != nil {
		return release.Tarball{}, fmt.Errorf("pack %s: %w", top, err)
	}
	t := release.Tarball{
		File:         top + ".tar.gz",
		Digest:       fmt.Sprintf("sha256:%x", sha256.Sum256(packed.Bytes())),
		Size:         int64(packed.Len()),
		UnpackedSize: unpacked,
	}
	return t, os.WriteFile(filepath.Join(dir, t.File), packed.Bytes(), 0o644)
}

// writeTree writes the files under top, each after its parent directories, and returns their unpacked size.
func writeTree(out *tar.Writer, top string, files Files, at time.Time) (size int64, err error) {
	entries := Files{}
	for name, content := range files {
		entries[top+"/"+name] = content
		for dir := path.Dir(top + "/" + name); dir != "."; dir = path.Dir(dir) {
			entries[dir+"/"] = nil
		}
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		h := &tar.Header{
			Name:     name,
			Typeflag: tar.TypeReg,
			Mode:     0o644,
			Size:     int64(len(entries[name])),
			ModTime:  at,
			Format:   tar.FormatGNU,
		}
		switch {
		case name[len(name)-1] == '/':
			h.Typeflag = tar.TypeDir
			h.Mode = 0o755
		case name == top+"/piccolo" || name == top+"/install.sh":
			h.Mode = 0o755
		}
		if err := out.WriteHeader(h); err != nil {
			return 0, err
		}
		if _, err := out.Write(entries[name]); err != nil {
			return 0, err
		}
		size += max(1, (h.Size+blockSize-1)/blockSize) * blockSize
	}
	return size, nil
}

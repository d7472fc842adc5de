package release

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// maxManifest is far more than a manifest or a signature needs.
const maxManifest = 64 << 10

// Set is a release in a directory. Nothing in it is trusted before [Verify] has accepted
// Raw and Signature.
type Set struct {
	Dir      string
	Manifest Manifest
	// Raw and Signature are the bytes of the two files. Signature is nil if its file is missing.
	Raw, Signature []byte
}

// Open reads the release at path: a directory, its manifest, or a tarball in it. The
// error is fs.ErrNotExist if there is no release.
func Open(path string) (*Set, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("no release at %s: %w", path, errors.Unwrap(err))
	}
	s := &Set{Dir: path}
	if !info.IsDir() {
		s.Dir = filepath.Dir(path)
	}
	if s.Raw, err = readSmall(filepath.Join(s.Dir, ManifestFile)); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("no release in %s: %s: %w (`make release` writes it beside the tarballs)", s.Dir, ManifestFile, fs.ErrNotExist)
	} else if err != nil {
		return nil, err
	}
	if s.Manifest, err = Parse(s.Raw); err != nil {
		return nil, fmt.Errorf("%s: %w", s.Dir, err)
	}
	if s.Signature, err = readSmall(filepath.Join(s.Dir, SignatureFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if !info.IsDir() && !s.has(filepath.Base(path)) {
		return nil, fmt.Errorf("%s is not part of the release %s, which %s beside it describes: give each release a directory of its own", path, s.Manifest.Version, ManifestFile)
	}
	return s, nil
}

func (s *Set) has(file string) bool {
	for _, t := range s.Manifest.Tarballs {
		if t.File == file {
			return true
		}
	}
	return file == ManifestFile || file == SignatureFile
}

func readSmall(path string) ([]byte, error) {
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() || info.Size() > maxManifest {
		return nil, fmt.Errorf("%s is not a file of a release: it is too large, or no regular file", path)
	}
	return os.ReadFile(path)
}

// Check returns the path of the tarball for arch, if it has the size and the digest that
// the manifest gives.
func (s *Set) Check(arch string) (string, error) {
	t, ok := s.Manifest.Tarballs[arch]
	if !ok {
		has := slices.Sorted(maps.Keys(s.Manifest.Tarballs))
		return "", fmt.Errorf("the release %s in %s has no tarball for %s, only for %s: make release ARCH=%s builds all of these",
			s.Manifest.Version, s.Dir, arch, strings.Join(has, ", "), strings.Join(append(has, arch), ","))
	}
	path := filepath.Join(s.Dir, t.File)
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%s is missing: copy it beside %s", path, ManifestFile)
	case err != nil:
		return "", err
	case info.Size() < t.Size:
		return "", fmt.Errorf("%s is cut off: it has %d of %d bytes; copy it again", path, info.Size(), t.Size)
	}
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	sum := sha256.New()
	if _, err := io.Copy(sum, io.LimitReader(f, t.Size+1)); err != nil {
		return "", err
	}
	if fmt.Sprintf("sha256:%x", sum.Sum(nil)) != t.Digest {
		return "", fmt.Errorf("%s was changed or is damaged: its digest is not the one in %s; copy it again", path, ManifestFile)
	}
	return path, nil
}

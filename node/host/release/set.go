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

// maxManifest is a generous size limit for a manifest or a signature.
const maxManifest = 64 << 10

// Set is a release in a directory. Its content is untrusted until [Verify] has accepted Raw and Signature.
type Set struct {
	Dir      string
	Manifest Manifest
	// Raw and Signature are the contents of the manifest and signature files. Signature is nil if its file is missing.
	Raw, Signature []byte
}

// Open reads the release at path, which may be its directory, its manifest or one of its tarballs. The error wraps
// fs.ErrNotExist if there is no release.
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
		return nil, fmt.Errorf("no release in %s: %s: %w (`make release` writes it next to the tarballs)",
			s.Dir, ManifestFile, fs.ErrNotExist)
	} else if err != nil {
		return nil, err
	}
	if s.Manifest, err = Parse(s.Raw); err != nil {
		return nil, fmt.Errorf("%s: %w", s.Dir, err)
	}
	s.Signature, err = readSmall(filepath.Join(s.Dir, SignatureFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if !info.IsDir() && !s.has(filepath.Base(path)) {
		return nil, fmt.Errorf("%s is not part of release %s, described by %s in the same directory: "+
			"use a separate directory for each release", path, s.Manifest.Version, ManifestFile)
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
		return nil, fmt.Errorf("%s is not a release file: too large or not a regular file", path)
	}
	return os.ReadFile(path)
}

// Check verifies the size and digest of the tarball for arch against the manifest and returns its path.
func (s *Set) Check(arch string) (string, error) {
	t, ok := s.Manifest.Tarballs[arch]
	if !ok {
		has := slices.Sorted(maps.Keys(s.Manifest.Tarballs))
		return "", fmt.Errorf("release %s in %s has no tarball for %s, only for %s: "+
			"run `make release ARCH=%s` to build them all",
			s.Manifest.Version, s.Dir, arch, strings.Join(has, ", "), strings.Join(append(has, arch), ","))
	}
	path := filepath.Join(s.Dir, t.File)
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%s is missing: copy it next to %s", path, ManifestFile)
	case err != nil:
		return "", err
	case info.Size() < t.Size:
		return "", fmt.Errorf("%s is truncated (%d of %d bytes): copy it again", path, info.Size(), t.Size)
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
		return "", fmt.Errorf("%s is modified or corrupt: its digest does not match %s; copy it again",
			path, ManifestFile)
	}
	return path, nil
}

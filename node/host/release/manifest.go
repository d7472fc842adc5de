package release

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"
)

// The files beside the tarballs.
const (
	ManifestFile  = "RELEASE.json"
	SignatureFile = "RELEASE.json.minisig"
)

// Manifest describes one release. A later release may add fields, which are ignored.
type Manifest struct {
	Version string `json:"version"`
	// Time is that of the commit. It orders releases.
	Time time.Time `json:"time"`
	// Format is the program's topology.Format.
	Format int `json:"format"`
	// OldestFormat is the lowest format from which a cluster may be upgraded to this release.
	OldestFormat int `json:"oldest_format"`
	// Store is the version of etcd, as major.minor.
	Store string `json:"store"`
	// Tarballs has the processor as its key: see [Arches].
	Tarballs map[string]Tarball `json:"tarballs"`
}

// Tarball is what one kind of board is installed from.
type Tarball struct {
	// File is a name in the manifest's directory, never a path.
	File string `json:"file"`
	// Digest is "sha256:" and 64 hexadecimal digits.
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
	// UnpackedSize is what its files need on a disk with blocks of 4 KiB.
	UnpackedSize int64 `json:"unpacked_size"`
}

// Versions and names become parts of paths and of commands.
var (
	versionPattern = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z._+-]{0,63}$`)
	namePattern    = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z._+-]{0,127}$`)
	digestPattern  = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)
	storePattern   = regexp.MustCompile(`^[0-9]{1,4}\.[0-9]{1,4}$`)
)

// CheckVersion refuses what cannot be the version of a release.
func CheckVersion(version string) error {
	if !versionPattern.MatchString(version) {
		return fmt.Errorf("bad version %q: at most 64 letters, digits and . _ + -", version)
	}
	return nil
}

// Parse validates a manifest. It checks no signature: see [Verify].
func Parse(manifest []byte) (Manifest, error) {
	var m Manifest
	err := json.Unmarshal(bytes.TrimPrefix(manifest, []byte(byteOrderMark)), &m)
	if err == nil {
		err = m.validate()
	}
	if err != nil {
		return Manifest{}, fmt.Errorf("%s is not the manifest of a release, or is damaged: %w", ManifestFile, err)
	}
	return m, nil
}

// CheckMasters refuses the release for a new board of a cluster whose masters have this version and format.
func (m Manifest) CheckMasters(version string, format int) error {
	switch {
	case m.Format < format:
		return fmt.Errorf("release %s is older than the masters' %s: name the cluster's release with --release", m.Version, version)
	case m.OldestFormat > format:
		return fmt.Errorf("release %s cannot work beside the masters' %s: upgrade the cluster first", m.Version, version)
	}
	return nil
}

func (m Manifest) validate() error {
	if err := CheckVersion(m.Version); err != nil {
		return err
	}
	switch {
	case m.Time.IsZero():
		return errors.New("it has no time")
	case m.OldestFormat < 0 || m.OldestFormat > m.Format:
		return fmt.Errorf("the oldest format %d is not between 0 and the format %d", m.OldestFormat, m.Format)
	case !storePattern.MatchString(m.Store):
		return fmt.Errorf("bad version of the store %q", m.Store)
	case len(m.Tarballs) == 0:
		return errors.New("it names no tarball")
	}
	for _, arch := range slices.Sorted(maps.Keys(m.Tarballs)) {
		switch t := m.Tarballs[arch]; {
		case !namePattern.MatchString(arch):
			return fmt.Errorf("bad processor %q", arch)
		case !namePattern.MatchString(t.File):
			return fmt.Errorf("bad name of the %s tarball %q", arch, t.File)
		case !digestPattern.MatchString(t.Digest):
			return fmt.Errorf("bad digest of the %s tarball %q", arch, t.Digest)
		case t.Size <= 0 || t.UnpackedSize <= 0:
			return fmt.Errorf("the %s tarball has no size", arch)
		}
	}
	return nil
}

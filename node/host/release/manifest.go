package release

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// Names of the files that accompany the tarballs.
const (
	ManifestFile  = "RELEASE.json"
	SignatureFile = "RELEASE.json.minisig"
)

// Manifest describes one release. A later release may add fields, which are ignored.
type Manifest struct {
	Version string `json:"version"`
	// Time is the commit time, which determines the order of releases.
	Time time.Time `json:"time"`
	// Format is the binary's topology.Format.
	Format int `json:"format"`
	// OldestFormat is the binary's topology.OldestFormat.
	OldestFormat int `json:"oldest_format"`
	// Store is the version of etcd, as major.minor.
	Store string `json:"store"`
	// Tarballs is keyed by architecture; see [Arches].
	Tarballs map[string]Tarball `json:"tarballs"`
}

// Tarball describes the archive for one architecture.
type Tarball struct {
	// File is a name in the manifest's directory, never a path.
	File string `json:"file"`
	// Digest is "sha256:" followed by 64 hexadecimal digits.
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
	// UnpackedSize is the disk space that the files need, assuming 4 KiB blocks.
	UnpackedSize int64 `json:"unpacked_size"`
}

// These patterns are strict because versions and names are used in paths and commands.
var (
	versionPattern = lean.Regexp(`^[0-9A-Za-z][0-9A-Za-z._+-]{0,63}$`)
	namePattern    = lean.Regexp(`^[0-9A-Za-z][0-9A-Za-z._+-]{0,127}$`)
	digestPattern  = lean.Regexp(`^sha256:[0-9a-f]{64}$`)
	storePattern   = lean.Regexp(`^[0-9]{1,4}\.[0-9]{1,4}$`)
)

// CheckVersion returns an error if version is not a valid release version.
func CheckVersion(version string) error {
	if !versionPattern.MatchString(version) {
		return fmt.Errorf("invalid version %q: must be at most 64 letters, digits and . _ + -", version)
	}
	return nil
}

// Parse decodes and validates a manifest. It does not check the signature; see [Verify].
func Parse(manifest []byte) (Manifest, error) {
	var m Manifest
	err := json.Unmarshal(textfile.Decode(manifest), &m)
	if err == nil {
		err = m.validate()
	}
	if err != nil {
		return Manifest{}, fmt.Errorf("%s is not a valid release manifest: %w", ManifestFile, err)
	}
	return m, nil
}

// CheckMasters returns an error if a node running this release cannot join masters of the given version and format.
func (m Manifest) CheckMasters(version string, format int) error {
	switch {
	case m.Format < format:
		return fmt.Errorf("release %s is older than the masters' version %s: "+
			"specify the cluster's release with --release", m.Version, version)
	case m.OldestFormat > format:
		return fmt.Errorf("release %s is incompatible with the masters' version %s: upgrade the cluster first",
			m.Version, version)
	}
	return nil
}

func (m Manifest) validate() error {
	if err := CheckVersion(m.Version); err != nil {
		return err
	}
	switch {
	case m.Time.IsZero():
		return errors.New("missing time")
	case m.OldestFormat < 0 || m.OldestFormat > m.Format:
		return fmt.Errorf("invalid oldest format %d: must be between 0 and %d", m.OldestFormat, m.Format)
	case !storePattern.MatchString(m.Store):
		return fmt.Errorf("invalid store version %q", m.Store)
	case len(m.Tarballs) == 0:
		return errors.New("no tarballs listed")
	}
	for _, arch := range slices.Sorted(maps.Keys(m.Tarballs)) {
		switch t := m.Tarballs[arch]; {
		case !namePattern.MatchString(arch):
			return fmt.Errorf("invalid architecture %q", arch)
		case !namePattern.MatchString(t.File):
			return fmt.Errorf("%s tarball has invalid file name %q", arch, t.File)
		case !digestPattern.MatchString(t.Digest):
			return fmt.Errorf("%s tarball has invalid digest %q", arch, t.Digest)
		case t.Size <= 0 || t.UnpackedSize <= 0:
			return fmt.Errorf("%s tarball has no size", arch)
		}
	}
	return nil
}

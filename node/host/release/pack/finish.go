package pack

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"aead.dev/minisign"

	"piccolo.io/piccolo/node/host/release"
)

// SumsSignatureFile is the signature of SumsFile. With minisign and sha256sum, users can also verify the files that the
// manifest does not list.
const SumsSignatureFile = SumsFile + ".minisig"

// Finish writes the manifest, the checksums of all files in dir, and, unless key is nil,
// the signatures of both.
func Finish(dir string, m release.Manifest, key *minisign.PrivateKey) error {
	manifest, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	manifest = append(manifest, '\n')
	if err := os.WriteFile(filepath.Join(dir, release.ManifestFile), manifest, 0o644); err != nil {
		return err
	}
	if err := writeSums(dir); err != nil || key == nil {
		return err
	}
	return errors.Join(
		sign(filepath.Join(dir, release.ManifestFile), m.Version, key),
		sign(filepath.Join(dir, SumsFile), m.Version, key),
	)
}

// sign writes a prehashed signature like minisign does, but omits the timestamp from the comment.
func sign(path, version string, key *minisign.PrivateKey) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	hashed := minisign.NewReader(bytes.NewReader(content))
	if _, err := io.Copy(io.Discard, hashed); err != nil {
		return err
	}
	signature := hashed.SignWithComments(*key, "piccolo "+version, fmt.Sprintf("signed with the key %016X", key.ID()))
	return os.WriteFile(path+".minisig", signature, 0o644)
}

// writeSums omits signatures, so that the checksum list does not depend on the private key.
func writeSums(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var sums []byte
	for _, e := range entries {
		if !e.Type().IsRegular() || e.Name() == SumsFile || filepath.Ext(e.Name()) == ".minisig" {
			continue
		}
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		sums = append(sums, Files{e.Name(): content}.Sums()...)
	}
	return os.WriteFile(filepath.Join(dir, SumsFile), sums, 0o644)
}

package pack

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"aead.dev/minisign"

	"piccolo.io/piccolo/node/release"
)

// Finish writes the manifest, the checksums of all files in dir, and, unless key is nil,
// the manifest's signature.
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
	// The reader signs a hash, as minisign itself does. Its own comment would have the time of day.
	hashed := minisign.NewReader(bytes.NewReader(manifest))
	if _, err := io.Copy(io.Discard, hashed); err != nil {
		return err
	}
	signature := hashed.SignWithComments(*key, "piccolo "+m.Version, fmt.Sprintf("signed with the key %016X", key.ID()))
	return os.WriteFile(filepath.Join(dir, release.SignatureFile), signature, 0o644)
}

// writeSums leaves the signature out, so that the list is the same without the private key.
func writeSums(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var sums []byte
	for _, e := range entries {
		if !e.Type().IsRegular() || e.Name() == SumsFile || e.Name() == release.SignatureFile {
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

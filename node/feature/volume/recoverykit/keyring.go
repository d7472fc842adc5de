package recoverykit

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/host/disk"
)

// filePrefix begins the names of a Keyring's files.
const filePrefix = "recovery-"

// Keyring is the directory in which a client keeps recovery keys and kits. The empty Keyring has none.
//
// A file may be the only copy of a key or of a target's credentials, so it is never replaced by one that lacks them.
type Keyring string

// files returns the paths of the keys and kits.
func (r Keyring) files() (paths []string) {
	entries, _ := os.ReadDir(string(r)) // a client may have saved nothing yet
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), filePrefix) {
			paths = append(paths, filepath.Join(string(r), e.Name()))
		}
	}
	return paths
}

// Find returns the key with the given public key.
func (r Keyring) Find(recipient string) (clusterbackup.Key, bool) {
	for _, file := range r.files() {
		if key, err := ReadKey(file); err == nil && key.Recipient() == recipient {
			return key, true
		}
	}
	return clusterbackup.Key{}, false
}

// Kits returns the kits that have the key with the given public key.
func (r Keyring) Kits(recipient string) (kits []Kit) {
	for _, file := range r.files() {
		if k, err := Read(file); err == nil && k.Key.Recipient() == recipient {
			kits = append(kits, k)
		}
	}
	return kits
}

// SaveKey saves a key as recovery-CLUSTER.key, or under a numbered name if that is taken, and returns the path.
func (r Keyring) SaveKey(key clusterbackup.Key) (string, error) {
	hasKey := func(file string) bool {
		saved, err := ReadKey(file)
		return err == nil && saved.Recipient() == key.Recipient()
	}
	file, exists, err := r.place(key.Cluster, ".key", hasKey)
	if err != nil || exists {
		return file, err
	}
	return file, create(file, key.Encode())
}

// SaveKit saves a kit as recovery-kit-CLUSTER-TARGET.txt, or under a numbered name if that is taken, and returns the
// path.
func (r Keyring) SaveKit(k Kit) (string, error) {
	file, _, err := r.place("kit-"+k.Key.Cluster+"-"+k.Target, ".txt", k.supersedes)
	if err != nil {
		return "", err
	}
	return file, k.Write(file)
}

// place returns the first path for a name that is free, or whose file is reusable.
func (r Keyring) place(name, extension string, reusable func(string) bool) (file string, exists bool, _ error) {
	if r == "" {
		return "", false, errors.New("HOME is not set")
	}
	if err := os.MkdirAll(string(r), 0o700); err != nil {
		return "", false, err
	}
	base := filepath.Join(string(r), filePrefix+name)
	file = base + extension
	for n := 2; ; n++ {
		_, err := os.Lstat(file)
		if errors.Is(err, fs.ErrNotExist) {
			return file, false, nil
		}
		if err != nil || reusable(file) {
			return file, true, err
		}
		file = fmt.Sprintf("%s-%d%s", base, n, extension)
	}
}

// supersedes reports whether a file is a kit for the same backups as k. It can then only have older credentials.
func (k Kit) supersedes(file string) bool {
	old, err := Read(file)
	if err != nil {
		return false
	}
	sameKey := old.Key.Recipient() == k.Key.Recipient()
	samePlace := old.Config.URL == k.Config.URL && old.Config.Endpoint == k.Config.Endpoint
	return sameKey && samePlace
}

// CheckFile returns an error if Write would refuse a file, or if its directory is missing.
func (k Kit) CheckFile(file string) error {
	if _, err := os.Stat(filepath.Dir(file)); err != nil {
		return api.Invalidf("cannot write the recovery kit: %w", err)
	}
	if _, err := os.Lstat(file); err == nil && !k.supersedes(file) {
		return api.Conflictf("refusing to overwrite %s, which is not a kit for this key and target", file).
			WithHint("choose another file name")
	}
	return nil
}

// Write writes the kit to a new file that only the user can read, or replaces a kit for the same key and target.
func (k Kit) Write(file string) error {
	if err := k.CheckFile(file); err != nil {
		return err
	}
	err := create(file, k.Encode())
	if errors.Is(err, fs.ErrExist) && k.supersedes(file) {
		return replace(file, k.Encode())
	}
	return err
}

// replace atomically replaces a file by one that only the user can read, whatever the mode of the old one was.
func replace(file string, content []byte) error {
	f, err := renameio.NewPendingFile(file,
		renameio.WithTempDir(filepath.Dir(file)), renameio.WithStaticPermissions(0o600))
	if err != nil {
		return err
	}
	defer func() { _ = f.Cleanup() }() // no-op after a successful replace
	if _, err := f.Write(content); err != nil {
		return err
	}
	return f.CloseAtomicallyReplace()
}

// create writes a new file that only the user can read, and syncs it.
func create(file string, content []byte) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close(), disk.SyncDir(filepath.Dir(file))); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	return nil
}

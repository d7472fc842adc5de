package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/pki"
)

// Switch replaces the node's keys atomically. prepare writes the new files to a directory that has only the node's key,
// and returns the new membership. Writing that membership commits the switch: after a power failure, Open discards the
// new files if it is missing, and otherwise installs the rest. installing is called before each file is installed.
func (d *Dir) Switch(prepare func(next *Dir) (Membership, error), installing func(name string)) error {
	next := &Dir{path: d.Join(stagingDir)}
	key, err := d.Read(pki.NodeKeyFile)
	if err == nil {
		err = cmp.Or(os.Mkdir(next.path, 0o700), next.Write(pki.NodeKeyFile, key), disk.SyncDir(d.path))
	}
	var m Membership
	if err == nil {
		m, err = prepare(next)
	}
	if err == nil {
		err = next.Keep(m)
	}
	return errors.Join(err, d.finishSwitch(installing))
}

// finishSwitch installs a committed switch and discards any other. Each step can be repeated.
func (d *Dir) finishSwitch(installing func(name string)) error {
	next := d.Join(stagingDir)
	entries, err := os.ReadDir(next)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Name() == MemberFile && err == nil {
			err = d.install(entries, installing)
		}
	}
	if err == nil {
		err = os.RemoveAll(next)
	}
	if err != nil {
		return fmt.Errorf("install the new keys from %s: %w", next, err)
	}
	return nil
}

// install moves the staged entries into place, node.json last.
func (d *Dir) install(entries []fs.DirEntry, installing func(name string)) error {
	next := d.Join(stagingDir)
	// The old store key decrypts these copies, the seed has the old tokens, and the old CA vouched for the saved time.
	obsolete, err := filepath.Glob(d.Join(asidePrefix + "*"))
	for _, path := range append(obsolete, d.Join(SnapshotsDir), d.Join(SeedFile), d.Join(ClockFile)) {
		err = cmp.Or(err, os.RemoveAll(path))
	}
	for _, e := range entries {
		if err != nil || e.Name() == MemberFile {
			continue
		}
		if e.IsDir() {
			err = os.RemoveAll(d.Join(e.Name()))
		}
		installing(e.Name())
		if err == nil {
			err = os.Rename(filepath.Join(next, e.Name()), d.Join(e.Name()))
		}
	}
	if err := cmp.Or(err, disk.SyncDir(d.path), disk.SyncDir(next)); err != nil {
		return err
	}
	installing(MemberFile)
	return cmp.Or(
		os.Rename(filepath.Join(next, MemberFile), d.Join(MemberFile)),
		disk.SyncDir(d.path),
		disk.SyncDir(next),
	)
}

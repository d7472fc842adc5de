package upgrade

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"piccolo.io/piccolo/node/host/disk"
)

const programPath = "usr/local/bin/piccolo"

// installed returns the paths that install.sh replaces, relative to the root. The binary comes first because it matters
// most if the disk is full.
func installed() []string {
	return []string{
		programPath,
		"etc/systemd/system/piccolo.service",
		"etc/systemd/system/piccolo.service.d/machine.conf",
		"etc/systemd/system/podman.service.d/10-piccolo.conf",
		"etc/NetworkManager/conf.d/90-piccolo.conf",
		"usr/local/share/bash-completion/completions/piccolo",
		"usr/local/share/zsh/site-functions/_piccolo",
		"usr/local/share/fish/vendor_completions.d/piccolo.fish",
		"usr/local/share/man/man1/piccolo.1",
		"usr/local/share/piccolo",
	}
}

// has reports whether the saved files still exist. Restoring from a missing directory would delete the installed files.
func (r Root) has(k Kept) bool {
	_, err := os.Stat(r.state(k.Dir))
	return k.Dir != "" && err == nil
}

func (r Root) restore(k Kept) error {
	if !r.has(k) {
		return fmt.Errorf("the saved files of %s are missing from %s", k.Version, r.path(stateDir))
	}
	return mirror(r.state(k.Dir), string(r))
}

// mirror makes the installed paths under to match those under from, and removes any that from lacks. Each file is
// replaced atomically, and all changes are durable when mirror returns.
func mirror(from, to string) error {
	changed := map[string]bool{} // directories
	for _, name := range installed() {
		if err := mirrorTree(filepath.Join(from, name), filepath.Join(to, name), changed); err != nil {
			return err
		}
	}
	for dir := range changed {
		if err := disk.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func mirrorTree(from, to string, changed map[string]bool) error {
	for dir := filepath.Dir(to); !changed[dir]; dir = filepath.Dir(dir) {
		changed[dir] = true
	}
	info, err := os.Lstat(from)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return os.RemoveAll(to)
	case err != nil:
		return err
	case !info.IsDir():
		return replaceFile(from, to)
	}
	wanted, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	have, _ := os.ReadDir(to) // usually does not exist
	for _, entry := range slices.Concat(wanted, have) {
		if err := mirrorTree(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name()), changed); err != nil {
			return err
		}
	}
	return nil
}

// replaceFile replaces to with a hard link to from, which avoids writing the data again, or else with a copy.
// install.sh never modifies a file in place, so a link keeps the old content.
func replaceFile(from, to string) error {
	source, err := os.Lstat(from)
	if err != nil {
		return err
	}
	if target, err := os.Lstat(to); err == nil && os.SameFile(source, target) {
		return nil
	}
	next := to + ".new"
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.RemoveAll(next)); err != nil {
		return err
	}
	if os.Link(from, next) != nil {
		if err := copyFile(from, next); err != nil {
			return errors.Join(fmt.Errorf("copy %s: %w", from, err), os.RemoveAll(next))
		}
	}
	return os.Rename(next, to)
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, info.Mode().Perm())
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close())
}

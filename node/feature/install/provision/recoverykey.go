package provision

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/host/disk"
)

// moveRecoveryKey moves the cluster's recovery key from a board to this machine and returns the local path, or "" if
// the board has no key. It deletes the board's copy only after the local copy is synced to disk.
func (r *run) moveRecoveryKey(ctx context.Context, b *target) (string, error) {
	there := []string{b.facts.dataDir + "/recovery.key"}
	text, err := b.shell.do(ctx, script{text: `[ ! -e "$1" ] || cat "$1"`, args: there})
	if err != nil || text == "" {
		return "", err
	}
	key, err := clusterbackup.ParseKey([]byte(text))
	if err != nil || key.ClusterID != r.identity.ClusterID {
		return "", err
	}
	path, err := saveKey(r.opts.KeyDir, "recovery-"+key.Cluster, []byte(text))
	if err != nil {
		return "", err
	}
	_, err = b.shell.do(ctx, script{text: `rm -f "$1" && sync`, args: there})
	return path, err
}

// ownIdentity returns the identity that inspect.sh would report for this machine.
func ownIdentity() string {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // macOS has neither file
	machine, _ := os.ReadFile("/etc/machine-id")
	return string(bytes.TrimSpace(boot)) + string(bytes.TrimSpace(machine))
}

// saveKey writes the key to NAME.key, or to NAME-2.key and so on. It never overwrites a file.
func saveKey(dir, name string, text []byte) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	path := filepath.Join(dir, name+".key")
	for n := 2; ; n++ {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err == nil {
			_, err = f.Write(text)
			if err = errors.Join(err, f.Sync(), f.Close(), disk.SyncDir(dir)); err != nil {
				return "", errors.Join(err, os.Remove(path))
			}
			return path, nil
		}
		if !errors.Is(err, fs.ErrExist) {
			return "", err
		}
		if have, err := os.ReadFile(path); err == nil && bytes.Equal(have, text) {
			return path, nil
		}
		path = filepath.Join(dir, fmt.Sprintf("%s-%d.key", name, n))
	}
}

package provision

import (
	"bytes"
	"context"
	"os"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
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
	path, err := recoverykit.Keyring(r.opts.KeyDir).SaveKey(key)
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

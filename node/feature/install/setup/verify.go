package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Verified is the result of verifying a backup.
type Verified struct {
	clusterbackup.Info
	// Opened is set if the backup was decrypted and its content is valid. Otherwise only the outer checksum was
	// verified.
	Opened bool
	// Records is the number of store records in the backup, or 0 if it was not decrypted.
	Records int
	// Nodes lists the cluster's nodes at the time of the backup, if it was decrypted.
	Nodes []topology.Node
}

// VerifyBackup reads and verifies a whole backup. With a key it decrypts everything, including the store's records, and
// temporarily writes the snapshot to $TMPDIR or /var/tmp. With a nil key it runs only the checks that need no
// decryption. It returns the same errors as clusterbackup.Open.
func VerifyBackup(ctx context.Context, r io.Reader, key *clusterbackup.Key) (v Verified, err error) {
	r = &endingReader{ctx, r}
	if key == nil {
		v.Info, err = clusterbackup.Check(r)
		return v, err
	}
	// mode 0700; /tmp may be in RAM
	dir, err := os.MkdirTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "piccolo-verify-")
	if err != nil {
		return v, fmt.Errorf("verify backup: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var parts clusterbackup.Parts
	v.Info, err = clusterbackup.Open(r, *key, func(_ clusterbackup.Manifest, name string, part io.Reader) (err error) {
		switch name {
		case clusterbackup.SnapshotName:
			return writeSnapshot(ctx, filepath.Join(dir, name), part)
		case clusterbackup.CACertName:
			parts.CACert, err = io.ReadAll(part)
		case clusterbackup.CAKeyName:
			parts.CAKey, err = io.ReadAll(part)
		case clusterbackup.StoreKeyName:
			parts.StoreKey, err = io.ReadAll(part)
		}
		return err
	})
	if err != nil {
		return v, err
	}
	keyFiles := map[string][]byte{
		pki.CACrtFile:        parts.CACert,
		pki.CAKeyFile:        parts.CAKey,
		datadir.StoreKeyFile: parts.StoreKey,
	}
	for name, b := range keyFiles {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			return v, fmt.Errorf("verify backup: %w", err)
		}
	}
	if err := v.inside(ctx, dir); err != nil {
		return v, fmt.Errorf("verify backup: %w", err)
	}
	return v, nil
}

// loadBackupCA loads the CA that was unpacked in dir and checks it against the backup's fingerprint.
func loadBackupCA(dir string, clock *pki.Clock, fingerprint string) (*pki.CA, error) {
	ca, err := pki.LoadCA(dir, clock)
	if err == nil && ca.Fingerprint() != fingerprint {
		return nil, fmt.Errorf("%w: its certificate authority does not match its cluster", clusterbackup.ErrDamaged)
	}
	return ca, err
}

// inside verifies the files unpacked in dir.
func (v *Verified) inside(ctx context.Context, dir string) error {
	clock, err := pki.NewClock(pki.ClockOptions{})
	if err != nil {
		return err
	}
	if _, err := loadBackupCA(dir, clock, v.Fingerprint); err != nil {
		return err
	}
	sealer, err := store.LoadKeyFile(filepath.Join(dir, datadir.StoreKeyFile))
	if err != nil {
		return err
	}
	snapshot := filepath.Join(dir, clusterbackup.SnapshotName)
	info, err := store.VerifySnapshot(ctx, snapshot, sealer)
	switch {
	case err != nil:
		return err
	case info.Foreign > 0:
		return fmt.Errorf("%w: its store key cannot decrypt %d of its %d records",
			clusterbackup.ErrDamaged, info.Foreign, info.Records)
	case info.Revision != v.Revision:
		return fmt.Errorf("%w: its store is at revision %d, not %d", clusterbackup.ErrDamaged, info.Revision, v.Revision)
	}
	v.Opened = true
	v.Records = info.Records
	v.Nodes, err = store.ReadSnapshot[topology.Node](ctx, snapshot, sealer, "nodes", "node")
	return err
}

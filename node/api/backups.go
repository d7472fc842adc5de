package api

import (
	"context"
	"io"

	"piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// Backups manages backups of the cluster data. List works on every node, the other methods only on masters.
type Backups interface {
	List(ctx context.Context) (workload.Backups, error)
	// Prepare takes a snapshot for a new bundle, encrypted with the recovery key.
	Prepare(ctx context.Context) (Bundle, error)
	// SetKey sets the public recovery key to recipient. Overwriting a different key requires replace.
	SetKey(ctx context.Context, recipient string, replace bool) (workload.RecoveryKey, error)
}

// Bundle is a prepared backup. It can be written only once.
type Bundle interface {
	Write(w io.Writer) (backup.Info, error)
	Close() error
}

// HeldBundles provides backups to the subs that hold copies. It is available only on masters.
type HeldBundles interface {
	// HeldBundle returns the backup that the node was asked to hold. The call must use the connection of the node's
	// session.
	HeldBundle(ctx context.Context, connection, node string) (Bundle, error)
}

// RecoveryKeyRequest is a request to set the recovery key.
type RecoveryKeyRequest struct {
	Recipient string `json:"recipient"`
	// Replace allows overwriting the current key. Existing backups remain encrypted with the old key.
	Replace bool `json:"replace"`
}

// ListBackups lists the backups known to this node.
func (s *Service) ListBackups(ctx context.Context, p auth.Principal) (workload.Backups, error) {
	if err := auth.Authorize(p, auth.BackupsRead, auth.Cluster()); err != nil {
		return workload.Backups{}, Classify(err)
	}
	if s.Backups == nil {
		return workload.Backups{}, s.notAMaster()
	}
	list, err := s.Backups.List(ctx)
	return list, classified(err)
}

// SaveBackup prepares a backup of the whole cluster. The backup grants full control of the cluster, so it is encrypted
// with the recovery key and restricted to administrators. The caller writes and closes it.
func (s *Service) SaveBackup(ctx context.Context, p auth.Principal) (_ Bundle, err error) {
	ctx, record := s.audit(ctx, p, auth.BackupsWrite, "save backup", "save")
	defer record(&err)
	if err := s.authorizeChange(p, auth.BackupsWrite); err != nil {
		return nil, err
	}
	b, err := s.Backups.Prepare(ctx)
	return b, classified(err)
}

// SetRecoveryKey sets the key that encrypts future backups.
func (s *Service) SetRecoveryKey(ctx context.Context, p auth.Principal, r RecoveryKeyRequest) (key workload.RecoveryKey, err error) {
	ctx, record := s.audit(ctx, p, auth.BackupsWrite, "set recovery key", "key")
	defer record(&err)
	if err := s.authorizeChange(p, auth.BackupsWrite); err != nil {
		return key, err
	}
	if err := backup.ValidateRecipient(r.Recipient); err != nil {
		return key, Invalidf("set the recovery key: %w", err)
	}
	key, err = s.Backups.SetKey(ctx, r.Recipient, r.Replace)
	return key, classified(err)
}

// HoldBackup returns the backup that a sub was asked to hold. The caller writes and closes it.
func (s *Service) HoldBackup(ctx context.Context, c Caller, node string) (Bundle, error) {
	if err := auth.Authorize(c.Principal, auth.SelfRead, auth.OwnedBy(node)); err != nil {
		return nil, Classify(err)
	}
	if s.HeldBundles == nil {
		return nil, s.notAMaster()
	}
	b, err := s.HeldBundles.HeldBundle(ctx, c.Connection, node)
	return b, classified(err)
}

package api

import (
	"context"
	"io"

	"piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// Backups keeps copies of the cluster's data. List works on every node, the
// rest on masters only.
type Backups interface {
	List(ctx context.Context) (workload.Backups, error)
	// Prepare takes a snapshot for a new bundle, sealed to the recovery key.
	Prepare(ctx context.Context) (Bundle, error)
	// SetKey makes recipient the public half of the recovery key. Where there is
	// another one it takes replace.
	SetKey(ctx context.Context, recipient string, replace bool) (workload.RecoveryKey, error)
}

// Bundle is a backup that is ready to be written, once.
type Bundle interface {
	Write(w io.Writer) (backup.Info, error)
	Close() error
}

// HeldBundles hands backups to the subs that are to hold them. Only masters
// have it.
type HeldBundles interface {
	// HeldBundle is the backup that the node was asked to hold, over the
	// connection of its session.
	HeldBundle(ctx context.Context, connection, node string) (Bundle, error)
}

// RecoveryKeyRequest names a new recovery key.
type RecoveryKeyRequest struct {
	Recipient string `json:"recipient"`
	// Replace the one that there is. What is sealed to that one stays so.
	Replace bool `json:"replace"`
}

// ListBackups tells what this node knows of the copies of the cluster's data.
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

// SaveBackup prepares a backup of the whole cluster. Whoever can open it has
// the cluster: it is sealed to the recovery key, and for administrators only.
// The caller writes and closes it.
func (s *Service) SaveBackup(ctx context.Context, p auth.Principal) (_ Bundle, err error) {
	ctx, record := s.audit(ctx, p, auth.BackupsWrite, "save backup", "save")
	defer record(&err)
	if err := s.authorizeChange(p, auth.BackupsWrite); err != nil {
		return nil, err
	}
	b, err := s.Backups.Prepare(ctx)
	return b, classified(err)
}

// SetRecoveryKey names the key that backups are sealed to from now on.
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

// HoldBackup hands a sub the backup that it was asked to hold. The caller
// writes and closes it.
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

package api

import (
	"context"
	"io"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

// Backups manages backups of the cluster data. List works on every node, the other methods only on masters.
type Backups interface {
	List(ctx context.Context) (backuprecord.Backups, error)
	// Prepare takes a snapshot for a new bundle, encrypted with the recovery key.
	Prepare(ctx context.Context) (Bundle, error)
	// SetKey sets the public recovery key to recipient. Overwriting a different key requires replace.
	SetKey(ctx context.Context, recipient string, replace bool) (backuprecord.RecoveryKey, error)
}

// Bundle is a prepared backup. It can be written only once.
type Bundle interface {
	Write(w io.Writer) (clusterbackup.Info, error)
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

// ListBackups lists the snapshots on the responding master and the backups that subs hold. A sub lists only its own
// copy.
var ListBackups = op.Op[op.None, backuprecord.Backups]{
	ID: "listBackups", Route: "GET /api/v1/backups", Summary: "list the backups",
	Needs: auth.BackupsRead, ServedBy: op.AnyNode, Flags: op.NoWait,
}

func (s *Service) listBackups(ctx context.Context, _ auth.Principal, _ op.None) (backuprecord.Backups, error) {
	if s.Backups == nil {
		return backuprecord.Backups{}, s.notAMaster()
	}
	return s.Backups.List(ctx)
}

// SaveBackup creates a backup of the whole cluster, encrypted with the recovery key because it grants full control. The
// last 32 bytes are the SHA-256 of the rest; an interrupted download lacks them.
var SaveBackup = op.Op[op.None, Bundle]{
	ID: "saveBackup", Route: "POST /api/v1/backups", Summary: "create a backup",
	Needs: auth.BackupsWrite, Flags: op.NoWait, Audit: func(op.None) (string, string) { return "save backup", "save" },
}

func (s *Service) saveBackup(ctx context.Context, _ auth.Principal, _ op.None) (Bundle, error) {
	return s.Backups.Prepare(ctx)
}

// SetRecoveryKey sets the key that encrypts future backups.
var SetRecoveryKey = op.Op[RecoveryKeyRequest, backuprecord.RecoveryKey]{
	ID: "setRecoveryKey", Route: "PUT /api/v1/backups/key", Summary: "set the recovery key",
	Needs: auth.BackupsWrite,
	Audit: func(RecoveryKeyRequest) (string, string) { return "set recovery key", "key" },
}

func (s *Service) setRecoveryKey(
	ctx context.Context,
	_ auth.Principal,
	r RecoveryKeyRequest,
) (key backuprecord.RecoveryKey, err error) {
	if err := clusterbackup.ValidateRecipient(r.Recipient); err != nil {
		return key, Invalidf("set the recovery key: %w", err)
	}
	return s.Backups.SetKey(ctx, r.Recipient, r.Replace)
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

func (s *Service) serveBackups() {
	op.Handle(s.Router, ListBackups, s.listBackups)
	op.Handle(s.Router, SaveBackup, s.saveBackup)
	op.Handle(s.Router, SetRecoveryKey, s.setRecoveryKey)
}

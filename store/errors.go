package store

import (
	"errors"

	"piccolo.io/piccolo/store/storeerr"
)

// Errors from record operations and other calls. Every error returned by this package wraps one of its sentinel errors
// or the caller's context error; test with errors.Is.
var (
	// ErrNotFound means that the record or lease does not exist.
	ErrNotFound = storeerr.ErrNotFound
	// ErrExists means that Create found a record with the same key.
	ErrExists = storeerr.ErrExists
	// ErrConflict means that the record changed after the caller read it. Read it again and retry.
	ErrConflict = storeerr.ErrConflict
	// ErrNoQuorum means that a majority of the members (or the disk of a single member) did not respond before the
	// deadline. A write may or may not have been applied; read the record to find out.
	ErrNoQuorum = storeerr.ErrNoQuorum
	// ErrClosed means that the member has stopped, or is about to stop because etcd failed.
	ErrClosed = storeerr.ErrClosed
	// ErrInvalid means that a key, an option or a combination of operations is not allowed. Nothing was sent.
	ErrInvalid = storeerr.ErrInvalid
	// ErrTooLarge means that a value exceeds MaxValueBytes or a transaction exceeds MaxTxnBytes.
	ErrTooLarge = storeerr.ErrTooLarge
	// ErrFull means that the database has reached Options.MaxBytes. Only deletes are accepted.
	ErrFull = storeerr.ErrFull
	// ErrDeposed means that the write was fenced with a leader term that has ended. Nothing was written.
	ErrDeposed = storeerr.ErrDeposed
	// ErrUnreadable means that a record exists but cannot be decoded: it is damaged, sealed with a key that is not in
	// the key file, of a different kind, or written by a newer version.
	ErrUnreadable = storeerr.ErrUnreadable
)

// Errors that reject a membership change. The membership is left unchanged.
var (
	// ErrNotLeader means that the change must be requested on the leader. The wrapping error names the leader.
	ErrNotLeader = storeerr.ErrNotLeader
	// ErrChangePending means that another change is in progress, or that an added member has not started yet.
	ErrChangePending = storeerr.ErrChangePending
	// ErrQuorumAtRisk means that there is no quorum, or that one more failure would lose it.
	ErrQuorumAtRisk = storeerr.ErrQuorumAtRisk
	// ErrNotCaughtUp means that the learner has not started, is unreachable, or is too far behind the log.
	ErrNotCaughtUp = storeerr.ErrNotCaughtUp
)

// Errors about the data directory or the key file when a member starts.
var (
	// ErrDamaged means that files in the data directory are corrupt or missing. Nothing was changed.
	ErrDamaged = storeerr.ErrDamaged
	// ErrInUse means that another process or Member has the data directory open.
	ErrInUse = storeerr.ErrInUse
	// ErrDiskFull means that the file system of the data directory is full.
	ErrDiskFull = storeerr.ErrDiskFull
	// ErrAccess means that this process cannot read or write the data directory.
	ErrAccess = storeerr.ErrAccess
	// ErrRemoved means that this member was removed from the cluster. Its directory can no longer be used: move it
	// aside and add the node again as a new member.
	ErrRemoved = errors.New("removed from the cluster")
	// ErrNotJoined means that the cluster expects the joining member at a different address. Remove the member and add
	// it again.
	ErrNotJoined = errors.New("cannot join the cluster")
	// ErrKeyFile means that the key file is missing, malformed, or readable by other users.
	ErrKeyFile = errors.New("key file cannot be used")
)

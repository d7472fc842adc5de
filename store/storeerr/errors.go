package storeerr

import "errors"

// Package store exports and documents these errors under the same names.
var (
	ErrNotFound      = errors.New("not found")
	ErrExists        = errors.New("already exists")
	ErrConflict      = errors.New("modified concurrently")
	ErrNoQuorum      = errors.New("timed out waiting for quorum")
	ErrClosed        = errors.New("store is closed")
	ErrInvalid       = errors.New("invalid")
	ErrTooLarge      = errors.New("too large")
	ErrFull          = errors.New("store is full")
	ErrDeposed       = errors.New("no longer the leader")
	ErrUnreadable    = errors.New("record cannot be read")
	ErrNotLeader     = errors.New("not the leader")
	ErrChangePending = errors.New("another membership change is in progress")
	ErrQuorumAtRisk  = errors.New("quorum would be at risk")
	ErrNotCaughtUp   = errors.New("the learner has not caught up")
	ErrDamaged       = errors.New("data directory is damaged")
	ErrInUse         = errors.New("data directory is in use")
	ErrDiskFull      = errors.New("disk is full")
	ErrAccess        = errors.New("no access to the data directory")
	ErrBadSnapshot   = errors.New("snapshot cannot be used")
)

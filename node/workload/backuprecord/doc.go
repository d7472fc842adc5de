// Package backuprecord describes the cluster's backups, snapshots and recovery key, and selects the subs that store a
// backup. It does not cover backups of volumes.
package backuprecord

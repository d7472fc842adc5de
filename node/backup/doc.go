// Package backup is the former import path of the types that node.VerifyBackup takes and returns.
//
// Deprecated: Use piccolo.io/piccolo/node/api/backup.
package backup

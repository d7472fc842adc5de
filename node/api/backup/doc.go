// Package backup is a former import path of the types that node.VerifyBackup takes and returns.
//
// Deprecated: Use piccolo.io/piccolo/node/api/clusterbackup.
package backup

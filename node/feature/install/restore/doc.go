// Package restore brings a cluster back on blank boards from its recovery kit, for `piccolo restore`. It runs on the
// user's machine, and only combines what other commands do too.
//
// Run first checks everything and changes nothing: it logs in to the boards, verifies the cluster's backup (backup.go),
// makes sure that no master is left, and decides which board replaces which node (plan.go). It then restores the backup
// on one board, replaces the other nodes (nodes.go), restores the volumes, and lists what is missing (missing.go).
//
// It stores no state. If one of the boards is a master of the cluster, Run continues with that cluster. Every later
// step acts only on what is dead or missing, so a repeated run never replaces data.
package restore

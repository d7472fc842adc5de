// Package backupreplica keeps the newest backup of the cluster on a sub, for the day on which
// all masters are lost.
package backupreplica

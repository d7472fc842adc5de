// Package packs stores the backups of a plain volume so that each costs only what has changed.
//
// A [Writer] turns a tar stream into packs of new content and an index, and an [Index] turns those into a tar stream
// again. The caller encrypts, signs, names and expires the indexes. DESIGN.md has the format, and the reason why
// [Repository.Sweep] never deletes what a backup needs.
package packs

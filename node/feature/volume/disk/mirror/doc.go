// Package mirror keeps one mirrored disk on one node, as its writer or as a copy, and implements the protocol between
// the two. Package state decides who may write; docs/dev/disks.md describes the protocol.
//
// The writer numbers its writes, sends them to the copies, and notes the last number of each 64 KiB chunk in a table.
// The numbers belong to a run, which ends when the table is lost. A copy that returns within a run receives the chunks
// that were written since it left. Any other copy compares digests.
//
// A copy appends the writes to its log, and applies the synced log to its image. Both nodes keep a checksum of every
// block, and repair a damaged block from the other.
package mirror

// Package chain stores the log of a mirrored disk. The log updates a copy's image, repairs it after a power cut, and is
// the disk's history and its backup.
//
// The log is a sequence of checksummed frames, stored in segment files. A chain is a base, which is a compressed image,
// and the frames that follow it. Epochs, sequence numbers and positions order the log; times are only labels.
//
// During a bulk write, an image may leave blocks in the log for a while. The backlog lists them.
//
// One goroutine may append while a second applies, a third writes a base and others read.
package chain

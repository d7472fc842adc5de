// Package scratch holds temporary data that may be too large for a board's memory. It moves such data into files without
// names, of which nothing is left after a crash. If the disk has no room, the data stays in memory.
package scratch

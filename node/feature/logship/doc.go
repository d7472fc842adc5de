// Package logship sends what a node's containers write to Loki, a syslog server or a file. It needs no master, but to
// get a target's secrets.
//
// A reader for each container feeds a small queue for each target. The containers' own logs are the buffer: if a queue
// stays full, its readers stop, and go on later from their cursors. A cursor moves only when the target has taken the
// lines, so that a line may arrive twice and never not at all; if a log no longer has the lines behind its cursor, a gap
// record says so.
package logship

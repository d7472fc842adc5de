// Package logship sends the logs of a node's containers to Loki, a syslog server or a file. It needs a master only to
// fetch a target's secrets.
//
// One reader per container feeds a small queue per target. The containers' own logs act as the buffer: if a queue stays
// full, its readers stop and later resume from their cursors. A cursor advances only after the target has accepted the
// lines, so delivery is at least once. If a log no longer has the lines that follow its cursor, a gap record is sent
// instead.
package logship

// Package target stores named objects in an S3 bucket, on an SFTP server or in a directory.
//
// Objects are streamed, and appear only when they are complete. A target is not trusted: its responses are bounded in
// size and time, and callers must verify what they read.
package target

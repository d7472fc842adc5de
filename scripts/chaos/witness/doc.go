// Package witness follows what stand-in services write to their data, and judges whether a cluster has kept it. It imports
// nothing of Piccolo, so its verdict does not depend on what Piccolo believes.
//
// A Witness follows one piece of data, such as a volume. Each run of a container is a writer. It appends lines to the file
// FileName in the data, and reports to the witness:
//
//  1. It calls Begin, which gives it a name that no other writer has.
//  2. It appends "NAME start", and passes the whole file to Started.
//  3. It appends "NAME 1", "NAME 2" and so on, and calls Acknowledge once a record is on the disk.
//  4. It appends "NAME stop" when it is asked to stop, as a database writes its last checkpoint.
//
// The user's side reports what the user has allowed, with Share, GiveUp and DeleteGivenUp. There are three checks:
//
//	ErrTwoWriters      a file has a line of one writer between two lines of another
//	ErrStartedWithout  a writer has started on a file that lacks an acknowledged record
//	ErrUnlisted        an acknowledged record is in none of the versions that the user can see
package witness

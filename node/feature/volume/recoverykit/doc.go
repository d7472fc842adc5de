// Package recoverykit reads and writes recovery kits, and keeps the recovery keys and kits of a client.
//
// A kit has everything that a restore needs after all boards are lost: the recovery key, and the address and the
// credentials of one backup target. It is a recovery key's file with more comments, so it works wherever that file
// does, also with the age command. It is plain ASCII, which survives any editor and any encoding.
package recoverykit

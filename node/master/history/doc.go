// Package history stores the events of the nodes and the leader ([History]) and the audit log ([Audit]).
//
// A write causes about the same flash wear on every master regardless of its size. Events are therefore published to
// watchers immediately and written to the store in batches. Entries that a node sends twice are deduplicated.
package history

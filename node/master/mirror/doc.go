// Package mirror caches the store's records in each master's memory and reports each change once.
//
// A mirror can lag, typically by a millisecond but indefinitely on a partitioned master. Use [Table.Wait] to read your
// own write, and [Freshness.Pass] to read all writes that any master has acknowledged.
package mirror

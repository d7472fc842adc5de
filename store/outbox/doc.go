// Package outbox stores a node's events, alerts and audit entries on disk until a master has acknowledged them, and for
// a while afterward.
//
// An [Outbox] is one directory. Each entry gets a sequence number that is never reused, and is published only once it
// is durable: see [Outbox.Append] and [Options.OnDurable]. The outbox is limited by size and age, and evicted entries
// are replaced by a [KindGap] entry. A power loss never loses a durable entry, and corruption loses only the affected
// entries.
//
// The package does no networking. DESIGN.md explains why it has its own file format.
package outbox

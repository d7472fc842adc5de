// Package failover decides whether a master may use its store and lead, which data it uses, and how it recovers
// otherwise. The decision is a pure function, [Facts.Decide]. The [Controller] gathers the facts, carries out the
// decision and reports the status.
package failover
